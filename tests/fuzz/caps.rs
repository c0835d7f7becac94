//! The engine notices each kind of failure, and reports the input.

use std::{hint::black_box, panic, time::Duration};

use crate::engine::{Caps, feed_text, texts};

/// Asserts that a target with this fault fails with this message.
fn assert_fails(message: &str, fault: fn()) {
    let caps = Caps { time: Duration::from_millis(300), memory_bytes: 128 << 20 };
    let decode = |input: &[u8]| {
        if input == b"bad" {
            fault();
        }
        true
    };
    let result = panic::catch_unwind(|| feed_text("fault", caps, &texts(&["a", "bad"]), decode));
    let report = result.unwrap_err().downcast::<String>().unwrap();
    for part in [message, "with the seed", "input of 3 bytes: bad\n"] {
        assert!(report.contains(part), "{report}");
    }
    let path = report.rsplit_once("MAINSTAY_FUZZ_INPUT=").unwrap().1;
    assert_eq!(std::fs::read(path).unwrap(), b"bad");
    std::fs::remove_file(path).unwrap();
}

#[test]
fn a_panic_fails() {
    assert_fails("planted fault", || panic!("planted fault"));
}

#[test]
fn an_endless_loop_fails() {
    assert_fails("of processor time", || while black_box(true) {});
}

#[test]
fn memory_fails_although_it_is_freed_at_once() {
    assert_fails("MiB of memory", || drop(black_box(vec![0_u8; 256 << 20])));
}

#[test]
fn a_process_that_ends_without_a_panic_fails() {
    assert_fails("exit status: 0", || std::process::exit(0));
}
