//! Volumes on the disk of a node, and the data of PersistentVolumeClaims.

pub(crate) mod archive;
pub mod claim_directories;
pub(crate) mod descriptor;
pub mod disk;
pub(crate) mod inventory;
pub(crate) mod nfs;
pub(crate) mod size_limit;
pub(crate) mod sub_path;
pub(crate) mod volume_limits;
