//! The migration of the hooks example: logs its progress, and fails on request.

use std::{env, process, thread, time::Duration};

/// How long the simulated migration takes.
const WORK: Duration = Duration::from_secs(1);

fn main() {
    let to = env::var("SCHEMA").unwrap_or_default();
    println!("migrating to schema {to}");
    thread::sleep(WORK);
    if env::var("FAILS").is_ok_and(|fails| fails == "1") {
        println!("column \"colour\" exists already");
        process::exit(3);
    }
    println!("schema {to} is there");
}
