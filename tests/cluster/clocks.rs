//! A wall clock of its own for the programs of each node.

use std::{fs, os::unix::fs::FileExt, process::Command};

use super::world::{World, run};

/// Makes the clock of a node this many seconds fast.
pub(super) fn set_clock(w: &World, node: u8, seconds: i64) {
    let mut options = fs::File::options();
    let file = options.write(true).create(true).open(w.path(&format!("clock{node}"))).unwrap();
    file.write_all_at(&seconds.to_ne_bytes(), 0).unwrap();
}

/// Gives the programs of each node a clock that [`set_clock`] sets.
pub(super) fn own_clocks(w: &World, nodes: &[u8]) {
    let source = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cluster/clock.c");
    let library = w.path("clock.so");
    run(Command::new("cc").args(["-shared", "-fPIC", source, "-o"]).arg(&library));
    for &node in nodes {
        set_clock(w, node, 0);
        let file = w.path(&format!("clock{node}"));
        w.set_environment(node, &format!("LD_PRELOAD={library:?} CLOCK_FILE={file:?}"));
    }
}
