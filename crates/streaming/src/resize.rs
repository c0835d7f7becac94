//! The sizes of a terminal, as clients send them.

use serde::Deserialize;

/// Maximum number of bytes that are kept of an incomplete size; a size has about 30.
const BYTES_MAX: usize = 1 << 10;

/// The size of a terminal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
pub struct Size {
    /// The number of columns.
    #[serde(rename = "Width")]
    pub width: u16,
    /// The number of rows.
    #[serde(rename = "Height")]
    pub height: u16,
}

/// Reads sizes from a stream of JSON documents that may be split at any point.
#[derive(Debug, Default)]
pub struct Sizes {
    rest: Vec<u8>,
}

impl Sizes {
    /// Takes bytes; returns the newest complete size in them, because only the newest matters.
    /// Invalid bytes are skipped: a terminal with the wrong size is better than an aborted command.
    pub fn receive(&mut self, bytes: &[u8]) -> Option<Size> {
        self.rest.extend_from_slice(bytes);
        let mut newest = None;
        while let Some(end) = self.rest.iter().position(|byte| *byte == b'}') {
            let document: Vec<u8> = self.rest.drain(..=end).collect();
            newest = serde_json::from_slice(&document).ok().or(newest);
        }
        if self.rest.len() > BYTES_MAX {
            self.rest.clear();
        }
        newest
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn resize_messages_are_parsed_whole_or_fragmented() {
        let mut sizes = Sizes::default();
        let size = |width, height| Some(Size { width, height });
        assert_eq!(sizes.receive(b"{\"Width\":80,\"Height\":24}\n"), size(80, 24));
        assert_eq!(sizes.receive(b"{\"Width\":1"), None);
        assert_eq!(sizes.receive(b"20,\"Height\":50}{\"Width\":1,\"Height\":2}"), size(1, 2));
        assert_eq!(sizes.receive(b"nonsense}"), None);
        assert_eq!(sizes.receive(b"{\"Width\":70000,\"Height\":2}"), None, "not of this world");
        assert_eq!(sizes.receive(b"{\"Width\":3,\"Height\":4}"), size(3, 4));
    }

    proptest! {
        #[test]
        fn arbitrary_bytes_do_not_panic_and_the_buffer_is_bounded(parts: Vec<Vec<u8>>) {
            let mut sizes = Sizes::default();
            for part in parts {
                sizes.receive(&part);
                prop_assert!(sizes.rest.len() <= BYTES_MAX);
            }
        }
    }
}
