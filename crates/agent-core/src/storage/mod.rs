//! The content of volumes, and the trash for the data of deleted claims.

pub mod trash;
pub mod volumes;
