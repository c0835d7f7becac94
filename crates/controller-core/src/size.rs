//! Estimates the size of operations, so that no step of a controller outgrows a log entry.

use model::Key;
use state::{Command, ENTRY_BYTES_MAX, Expect, Op};

/// The size at which a step accepts no more objects. The rest of the entry is reserved for the
/// object that crosses the limit, the owner's status, default values, and webhook mutations.
pub const STEP_BYTES_MAX: usize = ENTRY_BYTES_MAX / 4;

/// The bytes of an operation besides its object, key or message.
const OP_BYTES: usize = 128;

/// The bytes of a stored event besides its key and message.
const EVENT_BYTES: usize = 512;

/// The approximate size of a key in a log entry.
pub fn key_bytes(key: &Key) -> usize {
    key.kind.group.len() + key.kind.kind.len() + key.namespace.len() + key.name.len() + OP_BYTES
}

/// The approximate size of an operation in a log entry.
pub fn op_bytes(op: &Op) -> usize {
    match op {
        Op::Put { object, .. } => object.bytes().len() + OP_BYTES,
        Op::Delete { key, .. } => key_bytes(key),
        Op::Event(event) => key_bytes(&event.regarding) + event.message.len() + OP_BYTES,
        Op::Refuse(_) => OP_BYTES,
    }
}

/// The approximate size of the objects and events that an operation adds to State.
pub fn added_bytes(op: &Op) -> usize {
    match op {
        Op::Put { expect: Expect::Absent, .. } => op_bytes(op),
        Op::Event(_) => op_bytes(op) + EVENT_BYTES,
        Op::Put { .. } | Op::Delete { .. } | Op::Refuse(_) => 0,
    }
}

/// The operations of commands.
pub fn ops_of(commands: &[Command]) -> impl Iterator<Item = &Op> {
    commands.iter().flat_map(|command| match command {
        Command::Write(ops) => ops.as_slice(),
        _ => &[],
    })
}

/// Splits items into groups of at most `bytes_max`, in order. A larger item is a group of its own.
/// Items are read one group ahead, not all at once.
pub fn chunks_by_bytes<T>(
    items: impl IntoIterator<Item = T>,
    bytes_max: usize,
    bytes_of: impl Fn(&T) -> usize,
) -> impl Iterator<Item = Vec<T>> {
    let mut sized = items.into_iter().map(move |item| (bytes_of(&item), item)).peekable();
    std::iter::from_fn(move || {
        let (mut sum, first) = sized.next()?;
        let mut chunk = vec![first];
        while let Some((bytes, item)) = sized.next_if(|(bytes, _)| sum + bytes <= bytes_max) {
            sum += bytes;
            chunk.push(item);
        }
        Some(chunk)
    })
}

/// Splits independent operations into steps.
pub fn steps(ops: impl IntoIterator<Item = Op>) -> impl Iterator<Item = Vec<Op>> {
    chunks_by_bytes(ops, STEP_BYTES_MAX, op_bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunks_keep_the_order_and_isolate_large_items() {
        let chunks = |sizes: &[usize]| -> Vec<Vec<usize>> {
            chunks_by_bytes(sizes.iter().copied(), 10, |size| *size).collect()
        };
        assert_eq!(chunks(&[4, 6, 1, 30, 0, 2]), [vec![4, 6], vec![1], vec![30], vec![0, 2]]);
        assert!(chunks(&[]).is_empty());
    }
}
