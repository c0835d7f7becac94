//! The state machine of an agent, between its session, its pods and its network.
//!
//! [`NodeManager::apply`] takes an [`Event`] and the time, and returns [`Effect`]s. It decides how
//! a new desired state is applied, and what is reported to the leader and when. The agent and the
//! simulator both run it, and differ only in how they perform the effects.

mod events;
mod manager;
mod network;
mod status;
#[cfg(test)]
mod tests;

pub use self::{
    events::{Effect, Event},
    manager::{NodeConfig, NodeManager},
    network::{NetworkRanges, PodRules, ProxyStatus},
    status::ConditionState,
};
