//! A push that the mirror reads before any branch points to it.

use super::{WITHIN, World};
use crate::{Error, pack_push};

#[test]
fn pushed_pack_is_readable_before_the_ref_is_updated() {
    let world = World::new();
    let first = world.commit(&[("a.yaml", "a: 1\n"), ("b.yaml", "b: 1\n")], "first");
    let mirror = world.mirror("mirror");
    mirror.fetch(WITHIN).unwrap();
    let second = world.commit(&[("a.yaml", "a: 2\n")], "second");
    let third = world.commit(&[("c.yaml", "c: 1\n")], "third");
    assert!(!mirror.has(&third).unwrap());
    let pack = pack_push(&world.origin(), None, Some(&first), &third).unwrap();
    mirror.take_pack(&pack).unwrap();
    let reader = mirror.reader().unwrap();
    let file = |path: &str| reader.read_path(&third, path).unwrap().unwrap();
    assert_eq!((file("a.yaml"), file("b.yaml")), (b"a: 2\n".to_vec(), b"b: 1\n".to_vec()));
    assert!(mirror.has(&second).unwrap());
    assert_eq!(mirror.tip().unwrap(), Some(first.clone()), "it is not what was fetched");

    // The first push of a branch: all objects, into an empty mirror.
    let other = world.mirror("other");
    other.take_pack(&pack_push(&world.origin(), None, None, &third).unwrap()).unwrap();
    assert!(other.has(&first).unwrap());
    // Bytes that are not a pack, and a truncated pack, change nothing.
    let fresh = world.mirror("fresh");
    for bytes in [b"no pack".as_slice(), &pack[..pack.len() / 2], b""] {
        let refused = fresh.take_pack(bytes).unwrap_err();
        assert!(matches!(refused, Error::Argument { .. }), "{refused:?}");
    }
    assert!(!fresh.has(&third).unwrap());
    let unknown = pack_push(&world.origin(), None, None, &super::id(&"7".repeat(40)));
    assert!(matches!(unknown, Err(Error::Unknown { .. })), "{unknown:?}");
}
