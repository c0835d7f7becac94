//! Spreads the packets that arrive on a device over all CPUs (receive packet steering).
//!
//! A tunneled packet passes through the kernel's network stack twice, both times on the CPU that
//! received it from the link. With steering, the second pass runs on a CPU that is selected by its
//! connection.

use std::{fs, io};

/// The number of CPUs in one comma-separated word of a mask.
const WORD_BITS: usize = 32;

/// Turns steering on. `/sys` must be that of the device's network namespace.
pub(crate) fn turn_on(device: &str) -> io::Result<()> {
    let online = fs::read_to_string("/sys/devices/system/cpu/online")?;
    let mask = mask(&online)
        .ok_or_else(|| io::Error::other(format!("cannot parse the CPU list {online:?}")))?;
    fs::write(format!("/sys/class/net/{device}/queues/rx-0/rps_cpus"), mask)
}

/// The mask of all CPUs up to the last one of a list such as `0-3,8`. The kernel leaves out those
/// that are offline or isolated.
fn mask(list: &str) -> Option<String> {
    let count = list.trim().rsplit(['-', ',']).next()?.parse::<usize>().ok()? + 1;
    let word = |first: usize| u32::MAX >> (first + WORD_BITS).saturating_sub(count);
    let words = (0..count).step_by(WORD_BITS).rev().map(|first| format!("{:08x}", word(first)));
    Some(words.collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_mask_ends_at_the_highest_cpu() {
        for (list, wanted) in [
            ("0\n", "00000001"),
            ("0-3,8\n", "000001ff"),
            ("0-31\n", "ffffffff"),
            ("0-15,32-47\n", "0000ffff,ffffffff"),
        ] {
            assert_eq!(mask(list).as_deref(), Some(wanted), "{list}");
        }
        assert_eq!(mask(""), None);
    }
}
