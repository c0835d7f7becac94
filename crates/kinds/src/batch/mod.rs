//! The API group `batch`: Jobs and CronJobs.

pub(crate) mod cron;
pub(crate) mod cron_job;
pub(crate) mod job;
pub(crate) mod job_policy;
pub(crate) mod job_selector;
