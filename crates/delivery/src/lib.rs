//! The lifecycle of a commit: it is accepted or rejected as a whole, tracked until it is healthy,
//! and reverted if it fails.
//!
//! In: a rendered commit or a source's Git metadata, and a View. Out: the commands that make a
//! commit the head, the state of each [`Commit`], and the notes and notifications to send. Called
//! by the loops of `server`; the work queue of `controllers` calls the controllers. Not here:
//! reading Git, running pods.

pub mod admit;
mod affected_commits;
pub mod approval;
pub mod blocked;
pub mod canaries;
pub mod candidate;
pub mod commit;
mod commit_conditions;
pub mod commit_policy;
mod commit_timings;
mod configuration_use;
mod data_use;
mod deadline;
pub mod deferred_deletion;
mod deletion;
mod desired;
pub mod destination;
pub mod disown;
pub mod drift;
mod dropped;
mod earlier_faults;
pub mod early_failure;
mod evaluation;
mod evidence;
pub mod failure;
mod fault;
pub mod freeze;
mod handover;
mod health;
pub mod health_rules;
pub mod hook;
mod hook_selection;
mod host_fault;
mod ingress_class;
mod message_trailers;
pub mod moves;
mod network_plugin;
pub mod new_commits;
pub mod notices;
pub mod order;
mod owners;
pub mod purpose;
pub mod rebuild;
pub mod recovery;
pub mod release_hooks;
mod removal_parts;
mod replay;
mod replicated;
pub mod repository;
mod restart;
mod revert_hooks;
pub mod rollback;
pub mod rollout;
mod rollout_status;
pub mod runtime_fields;
mod service_cidr;
pub mod siblings;
pub mod side_effects;
pub mod signatures;
mod source_account;
pub mod source_order;
pub mod source_policy;
pub mod status_push;
mod stopped;
pub mod storage;
mod template;
pub mod trailers;
pub mod unit_removal;
pub mod unit_settings;
mod unit_tip;
pub mod units;
pub mod unpushed;
pub mod unused_config;
pub mod waiting;
pub mod webhook_review;

use kinds::Commit;
use model::{CommitName, Key};

/// The key of a commit's object.
fn key_of(name: &CommitName) -> Key {
    Key::of::<Commit>("", &name.to_string())
}

/// The option with which a command names a source.
fn source_option(source: &str) -> String {
    if source == state::MAIN_SOURCE { String::new() } else { format!(" --source {source}") }
}
