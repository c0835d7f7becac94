//! Real kubectl against real servers: commands and their output. Needs kubectl and git; without
//! them the tests are skipped. Every `kubectl.VERSION` beside the first kubectl in the path is
//! tested as well.

mod applications;
mod bootstrap;
mod branches;
mod certificates;
mod cold;
mod commits;
mod contention;
mod disaster;
mod drift;
mod everyday;
mod finalizers;
mod freezes;
mod helm;
mod identity;
mod independence;
mod joins;
mod kubeconfig_user;
mod kustomizations;
pub(crate) mod notices;
mod operators;
mod options;
mod owners;
mod proxy;
mod pushes;
mod reverts;
mod rollback_rule;
mod rollbacks;
mod rollouts;
mod runs;
mod runtime_state;
mod scaling;
mod script;
mod sealed;
mod secrets;
mod servers;
mod serverside;
mod service_cidrs;
mod settings;
mod shared;
mod silent_changes;
mod sources;
mod strangers;
mod supervision;
mod teams;
mod traces;
mod trust;
mod units;
mod verbs;
mod webhooks;
pub(crate) mod world;

use crate::{git_server, ssh_server};
