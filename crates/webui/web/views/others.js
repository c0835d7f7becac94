// The views that are loaded after the first one.

import { branches } from './branches.js';
import { events } from './events.js';
import { logs } from './logs.js';
import { object } from './object.js';
import { terminal } from './terminal.js';
import { tree } from './tree.js';
import { workloads } from './workloads.js';

export const VIEWS = {
  workloads: [workloads],
  objects: [workloads, object],
  tree: [tree],
  branches: [branches],
  events: [events],
  logs: [logs],
  terminal: [terminal],
};
