//! Element changes in the kernel's binary format, which bypasses `nft`: it takes three times as
//! long to parse them as the kernel takes to store them.

use std::net::IpAddr;

use imbl::ordmap::DiffItem;

use super::contents::{Collection, Contents};

/// The changes of one map or set.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ElementChanges {
    /// The name of the map or set.
    pub name: String,
    /// The keys of the elements that are removed or changed.
    pub deleted: Vec<Vec<u8>>,
    /// The keys and data of the elements to add, after the deletions.
    pub added: Vec<(Vec<u8>, Data)>,
}

/// The data of an element.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Data {
    /// The element of a set.
    None,
    /// An address and a port.
    Target(Vec<u8>),
    /// The packet continues in this chain.
    Goto(String),
    /// The packet leaves the table.
    Accept,
    /// The packet is dropped.
    Drop,
}

/// A part of a key, or of a target.
#[derive(Clone, Copy)]
enum Field {
    Address,
    Protocol,
    Port,
    /// The output of `numgen`.
    Number,
}

/// The changes from `old` to `new`; `None` when they need `nft`, since chains, ranges or the maps
/// and sets themselves differ.
pub fn element_changes(old: &Contents, new: &Contents) -> Option<Vec<ElementChanges>> {
    if old.chains.diff(&new.chains).next().is_some() {
        return None;
    }
    let changes = old.collections.diff(&new.collections).map(|change| match change {
        DiffItem::Update { old: (_, old), new: (name, new) } => changes_of(name, old, new),
        DiffItem::Add(..) | DiffItem::Remove(..) => None,
    });
    changes.collect()
}

impl Contents {
    /// The contents without the elements that [`element_changes`] can add. On their own they modify
    /// no packet, except one that is marked for masquerading.
    #[must_use]
    pub fn frame(&self) -> Self {
        let mut frame = self.clone();
        for (name, collection) in self.collections.iter().filter(|(_, c)| fields(c).is_some()) {
            let empty = Collection { elements: Default::default(), ..collection.clone() };
            frame.collections.insert(name.clone(), empty);
        }
        frame
    }
}

fn changes_of(name: &str, old: &Collection, new: &Collection) -> Option<ElementChanges> {
    let fields = fields(new)?;
    let mut changes = ElementChanges { name: name.to_owned(), ..ElementChanges::default() };
    for change in old.elements.diff(&new.elements) {
        if let DiffItem::Remove(key, _) | DiffItem::Update { old: (key, _), .. } = change {
            changes.deleted.push(bytes(key, &fields)?);
        }
        if let DiffItem::Add(key, text) | DiffItem::Update { new: (key, text), .. } = change {
            changes.added.push((bytes(key, &fields)?, data(text)?));
        }
    }
    Some(changes)
}

/// The parts of a collection's keys; `None` with flags, which give elements another form.
fn fields(collection: &Collection) -> Option<Vec<Field>> {
    let key = collection.definition.split(" : ").next()?;
    let field = |words: &str| match words.rsplit(' ').next()? {
        "ipv4_addr" | "ipv6_addr" | "daddr" => Some(Field::Address),
        "inet_proto" => Some(Field::Protocol),
        "inet_service" | "dport" => Some(Field::Port),
        _ => words.starts_with("numgen").then_some(Field::Number),
    };
    key.split(" . ").map(field).collect()
}

fn data(text: &str) -> Option<Data> {
    Some(match (text, text.strip_prefix("goto ")) {
        (_, Some(chain)) => Data::Goto(chain.to_owned()),
        ("", _) => Data::None,
        ("accept", _) => Data::Accept,
        ("drop", _) => Data::Drop,
        _ => Data::Target(bytes(text, &[Field::Address, Field::Port])?),
    })
}

/// Each field is padded to four-byte registers. Packet fields are in network byte order, and
/// numbers in host byte order.
fn bytes(text: &str, fields: &[Field]) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    for (word, field) in text.split(" . ").zip(fields) {
        match field {
            Field::Address => match word.parse().ok()? {
                IpAddr::V4(address) => bytes.extend(address.octets()),
                IpAddr::V6(address) => bytes.extend(address.octets()),
            },
            Field::Protocol => bytes.push(word.parse().ok()?),
            Field::Port => bytes.extend(word.parse::<u16>().ok()?.to_be_bytes()),
            Field::Number => bytes.extend(word.parse::<u32>().ok()?.to_ne_bytes()),
        }
        bytes.resize(bytes.len().next_multiple_of(4), 0);
    }
    Some(bytes)
}
