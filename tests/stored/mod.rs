//! This build opens the stored data of earlier releases, and keeps their promises.
//!
//! Each release has a folder here, named by its version or commit: its stored data as archives, and
//! lists of the names that programs rely on. No folder is ever changed; a release adds its own.

mod nodes;
mod promises;
mod record;
mod routes;
mod servers;
mod upgrade;

use crate::cluster::world;
