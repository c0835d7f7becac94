//! The API group `admissionregistration.k8s.io`: admission policies and webhooks.

pub(crate) mod admission_policy;
pub(crate) mod mutation_rules;
pub(crate) mod policy_rules;
pub(crate) mod type_checking;
pub(crate) mod webhook;
