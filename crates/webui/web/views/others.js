// The views that are loaded after the first one, so that they open even if the server goes down.

import { application } from './application.js';
import { applications } from './applications.js';
import { branches } from './branches.js';
import { events } from './events.js';
import { node, nodes } from './nodes.js';
import { tree } from './tree.js';
import { workloads } from './workloads.js';

export const VIEWS = {
  applications: [applications, application],
  workloads: [workloads],
  tree: [tree],
  nodes: [nodes, node],
  branches: [branches],
  events: [events],
};
