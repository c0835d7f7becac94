// The newest overview of the cluster, and the connection that says when there is a newer one.

import { reportPath, updateScope } from './scope.js';
import { Refusal, get, lines, send } from './server.js';
import { stateWord } from './text.js';

/** Milliseconds between two requests for the overview, however often the cluster changes. */
const PAUSE_MS = 400;
/** Milliseconds before the first attempt to connect again, and most milliseconds between two. */
const RETRY_MS = 500;
const RETRY_MS_MAX = 10_000;
/** Milliseconds without a word from the server, which speaks every 30 seconds. */
const SILENCE_MS = 75_000;

/** What the page knows. `overview` stays when the server dies. */
export const cluster = {
  overview: null,
  /** When the overview came, by this machine's clock. */
  receivedAt: 0,
  /** Since when no server has answered; 0 while one does. */
  lostAt: 0,
  /** The refusal of this user, if there is one. */
  refusal: null,
};

/** The server's time. */
export function now() {
  if (!cluster.overview) return Date.now();
  return Date.parse(cluster.overview.at) + (Date.now() - cluster.receivedAt);
}

let changed = () => {};
let connection = null;
/** The newest revision that the server has named, and that of the overview. */
let wanted = 0;
let seen = -1;
let asking = false;
/** The first overview is requested while the other modules load: index.html runs this one early. */
let prefetched = get(reportPath('overview')).catch(() => null);

/** Follows the cluster, and calls `listener` after each change. */
export function follow(listener) {
  changed = listener;
  document.addEventListener('visibilitychange', () => (document.hidden ? disconnect() : connect()));
  addEventListener('online', reconnect);
  connect();
  refresh();
}

/** Connects again at once, as after a login. */
export function reconnect() {
  disconnect();
  connect();
  refresh();
}

/** A page that nobody sees asks for nothing. */
function disconnect() {
  connection?.abort();
  connection = null;
}

async function connect() {
  if (connection || document.hidden) return;
  const mine = new AbortController();
  connection = mine;
  let pause = RETRY_MS;
  while (!mine.signal.aborted) {
    try {
      await listen(mine.signal, () => (pause = RETRY_MS));
    } catch (error) {
      if (mine.signal.aborted) return;
      if (isRefusal(error)) {
        disconnect();
        report({ refusal: error });
        return;
      }
    }
    if (mine.signal.aborted) return;
    report({ lostAt: cluster.lostAt || Date.now() });
    await sleep(pause * (0.5 + Math.random() / 2));
    pause = Math.min(pause * 2, RETRY_MS_MAX);
  }
}

/** Reads the stream of changes until it ends, or the server is silent for too long. */
async function listen(signal, heard) {
  const silence = new AbortController();
  const either = AbortSignal.any([signal, silence.signal]);
  let timer;
  const wait = () => {
    clearTimeout(timer);
    timer = setTimeout(() => silence.abort(), SILENCE_MS);
  };
  wait();
  try {
    const answer = await send(reportPath('changes'), { signal: either });
    let isFirst = true;
    for await (const group of lines(answer)) {
      wait();
      heard();
      const events = group.filter((line) => line.startsWith('data:'));
      if (!events.length) continue;
      const { revision } = JSON.parse(events.at(-1).slice('data:'.length));
      // Another server may lead another cluster, whose revisions begin again.
      if (isFirst && revision < seen) seen = -1;
      isFirst = false;
      wanted = revision;
      if (seen < wanted || cluster.lostAt) refresh();
    }
  } finally {
    clearTimeout(timer);
  }
}

/** Asks for the overview until it is as new as the server's last word. */
async function refresh() {
  if (asking) return;
  asking = true;
  do {
    let pause = PAUSE_MS;
    try {
      const overview = (await prefetched) ?? (await get(reportPath('overview')));
      prefetched = null;
      updateScope(overview);
      for (const line of overview.workloads) line.state = stateWord(line.kind, line.state);
      seen = overview.status.revision;
      cluster.receivedAt = Date.now();
      report({ overview, lostAt: 0, refusal: null });
    } catch (error) {
      if (isRefusal(error)) {
        asking = false;
        report({ refusal: error });
        return;
      }
      pause = RETRY_MS_MAX / 4;
      report({ lostAt: cluster.lostAt || Date.now() });
    }
    await sleep(pause);
  } while (seen < wanted && connection);
  asking = false;
}

const isRefusal = (error) => error instanceof Refusal && [401, 403].includes(error.status);

const sleep = (milliseconds) => new Promise((wake) => setTimeout(wake, milliseconds));

function report(news) {
  Object.assign(cluster, news);
  changed();
}
