//! The content of volumes, and the trash for the data of deleted PVCs.

pub mod trash;
pub mod volumes;
