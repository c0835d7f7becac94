//! The background tasks that drive controllers and agents. The crate `leader` has their decisions.

pub(crate) mod acme;
pub(crate) mod acme_timing;
pub(crate) mod aggregation;
pub(crate) mod autoscale;
pub(crate) mod canaries;
pub(crate) mod controller_manager;
pub(crate) mod dispatch;
pub(crate) mod ipv6;
pub(crate) mod presence;
pub(crate) mod reviews;
