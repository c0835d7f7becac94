//! This build opens the stored data of earlier releases and keeps their compatibility guarantees.
//!
//! Each release has a directory here, named by its version or commit, with its stored data as
//! archives and lists of the names that clients rely on. Existing directories never change; each
//! release adds its own.

mod features;
mod nodes;
mod promises;
mod record;
mod routes;
mod servers;
mod upgrade;

use crate::cluster::world;
