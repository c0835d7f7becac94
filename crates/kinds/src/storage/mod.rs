//! The API groups `storage.k8s.io` and `storagemigration.k8s.io`.

pub(crate) mod csi;
pub(crate) mod storage_class;
pub(crate) mod storage_version_migration;
