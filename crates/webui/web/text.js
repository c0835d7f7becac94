// Numbers, times and names as people read them.

const UNITS = [
  ['d', 86_400],
  ['h', 3_600],
  ['min', 60],
  ['s', 1],
];

/** A length of time in its largest unit: `3 min`, `12 s`, `0.4 s`, `20 ms`. */
export function span(milliseconds) {
  if (milliseconds < 100) return `${Math.max(0, Math.round(milliseconds))} ms`;
  const seconds = Math.max(0, milliseconds / 1000);
  if (seconds < 9.95) return `${seconds.toFixed(1)} s`;
  const [unit, size] = UNITS.find(([, size]) => seconds >= size);
  return `${Math.floor(seconds / size)} ${unit}`;
}

/** How long ago a time was: `3 min ago`. */
export function ago(at, now) {
  const passed = now - Date.parse(at);
  if (!at || Number.isNaN(passed)) return '';
  return passed < 10_000 ? 'now' : `${span(passed)} ago`;
}

/** A time as the reader's clock shows it, with the day unless it is today. */
export function clock(at) {
  const time = new Date(at);
  const [day, hour] = [time.toDateString(), time.toTimeString().slice(0, 8)];
  return day === new Date().toDateString() ? hour : `${day} ${hour}`;
}

/** A number with a comma at each thousand. `toLocaleString` would cost the first view a tenth of its time. */
export const grouped = (number) => String(number).replace(/\B(?=(\d{3})+$)/g, ',');

/** The first seven digits of a commit, as Git prints them. */
export const short = (commit) => commit.slice(0, 7);

/** `1 pod`, `3 pods` */
export const count = (number, noun) => `${grouped(number)} ${noun}${number === 1 ? '' : 's'}`;

/** Thousandths of a core as cores: `0.25`, `12`. */
export const cores = (milli) =>
  String(Math.round(milli / (milli < 10_000 ? 10 : 1000)) / (milli < 10_000 ? 100 : 1));

/** Bytes in the largest binary unit: `3.2 GiB`. */
export function bytes(number) {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let at = 0;
  while (Math.abs(number) >= 1024 && at < units.length - 1) {
    number /= 1024;
    at += 1;
  }
  return `${number < 10 && at > 0 ? number.toFixed(1) : Math.round(number)} ${units[at]}`;
}

/** The parts of an object's name as reports print it: `Deployment shop/web`. */
export function parseObject(text) {
  const [kind, path = ''] = text.split(' ');
  const [first, second] = path.split('/');
  return second === undefined
    ? { kind, namespace: '', name: first }
    : { kind, namespace: first, name: second };
}

/**
 * A state of a report in Kubernetes' terms, where only a Job is `Complete` and only workloads have replicas.
 * The reports keep their values, because scripts read them.
 */
export function stateWord(kind, state) {
  if (state === 'Complete' && /^(Deployment|\w+Set|ReplicationController)$/.test(kind)) return 'Available';
  return { Stored: 'Applied', Answers: 'Ready' }[state] ?? state;
}

/**
 * The description of an object in a report, with its `state` in the terms of `stateWord`.
 * @param {string} kind
 * @param {{ state?: string, says: string }} line
 */
export function description(kind, { state, says }) {
  if (!state) return says;
  // Such an object has no parts to count.
  return state === 'Stored' ? stateWord(kind, state) : says.replace(state, () => stateWord(kind, state));
}

/** Whether every word of a search is in one of the texts. */
export function matches(search, ...texts) {
  const all = texts.join(' ').toLowerCase();
  return search
    .toLowerCase()
    .split(/\s+/)
    .every((word) => all.includes(word));
}
