//! The API group `apiextensions.k8s.io`: CustomResourceDefinitions and custom resources.

pub(crate) mod custom;
pub(crate) mod custom_resource_definition;
pub(crate) mod definition_errors;
pub(crate) mod embedded;
pub(crate) mod structural;
