//! Programs built on the usual client libraries, against real servers: what works on Kubernetes
//! works here. Each test needs its language's tools and git; without them it is skipped.

pub(crate) mod environment;
mod go;
mod helm;
mod python;
mod rust;

use crate::kubectl::world as servers;
