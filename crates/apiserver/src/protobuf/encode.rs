//! Writes objects, lists and watch events in protobuf, for clients that accept nothing else.

use base64::{Engine, engine::general_purpose::STANDARD};
use kinds::codec::types::{self, Type};
use serde_json::{Value, json};

use super::MAGIC;

/// An object or a list in its envelope; `None` for a kind without a protobuf form.
pub(crate) fn encode(value: &Value) -> Option<Vec<u8>> {
    let (api_version, kind) = (value["apiVersion"].as_str()?, value["kind"].as_str()?);
    let body = match types::of_kind(api_version, kind) {
        Some(name) => message(name, value)?,
        None if kind == "Status" => message("meta.v1.Status", value)?,
        None => {
            let item = Type::Message(types::of_kind(api_version, kind.strip_suffix("List")?)?);
            [
                bytes(1, message("meta.v1.ListMeta", &value["metadata"])?),
                repeated(2, &item, &value["items"])?,
            ]
            .concat()
        }
    };
    Some(
        [MAGIC, &bytes(1, [bytes(1, api_version), bytes(2, kind)].concat()), &bytes(2, body)]
            .concat(),
    )
}

/// The frames for lines of JSON watch events: each has its length in four bytes, then the event.
pub(crate) fn watch_frames(lines: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    for event in serde_json::Deserializer::from_slice(lines).into_iter::<Value>() {
        let event = event.ok()?;
        let frame =
            [bytes(1, event["type"].as_str()?), bytes(2, bytes(1, encode(&event["object"])?))]
                .concat();
        out.extend(u32::try_from(frame.len()).ok()?.to_be_bytes());
        out.extend(frame);
    }
    Some(out)
}

fn message(name: &str, object: &Value) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    for one in types::message(name)?.numbered() {
        let value = if one.inline { object } else { &object[one.name] };
        if !value.is_null() {
            out.extend(field(one.number, &one.typ, value)?);
        }
    }
    Some(out)
}

fn repeated(number: u32, item: &Type, list: &Value) -> Option<Vec<u8>> {
    let items: Option<Vec<_>> =
        list.as_array()?.iter().map(|one| field(number, item, one)).collect();
    Some(items?.concat())
}

fn field(number: u32, typ: &Type, value: &Value) -> Option<Vec<u8>> {
    let content = match typ {
        Type::Bool => return Some(integer(number, value.as_bool()?.into())),
        Type::Int => return Some(integer(number, value.as_i64()?)),
        Type::Double => {
            return Some([tag(number, 1), value.as_f64()?.to_le_bytes().into()].concat());
        }
        Type::List(item) => return repeated(number, item, value),
        Type::Map(item) => {
            let entries = value.as_object()?.iter().map(|(key, value)| {
                Some(bytes(number, [bytes(1, key), field(2, item, value)?].concat()))
            });
            return Some(entries.collect::<Option<Vec<_>>>()?.concat());
        }
        Type::String => value.as_str()?.into(),
        Type::Bytes => STANDARD.decode(value.as_str()?).ok()?,
        Type::Time | Type::MicroTime => {
            let time: jiff::Timestamp = value.as_str()?.parse().ok()?;
            [integer(1, time.as_second()), integer(2, time.subsec_nanosecond().into())].concat()
        }
        Type::Duration => {
            integer(1, kinds::parse_duration(value.as_str()?).ok()?.as_nanos().try_into().ok()?)
        }
        Type::Quantity => bytes(1, value.as_str()?),
        Type::IntOrString if value.is_string() => {
            [integer(1, 1), bytes(3, value.as_str()?)].concat()
        }
        Type::IntOrString => integer(2, value.as_i64()?),
        Type::Raw | Type::Json | Type::Fields => bytes(1, value.to_string()),
        Type::Wrapped => repeated(1, &Type::String, value)?,
        Type::Message(name) => message(name, value)?,
        // Each of these messages has two of the alternatives.
        Type::OneOf(name) => message(
            name,
            &match value {
                Value::Bool(_) => json!({ "allows": value }),
                Value::Array(_) => json!({ "jSONSchemas": value, "property": value }),
                _ => json!({ "allows": true, "schema": value }),
            },
        )?,
    };
    Some(bytes(number, content))
}

fn integer(number: u32, value: i64) -> Vec<u8> {
    [tag(number, 0), varint(value.cast_unsigned())].concat()
}

fn bytes(number: u32, content: impl AsRef<[u8]>) -> Vec<u8> {
    let content = content.as_ref();
    [&tag(number, 2)[..], &varint(content.len() as u64), content].concat()
}

fn tag(number: u32, wire_type: u32) -> Vec<u8> {
    varint((number << 3 | wire_type).into())
}

fn varint(mut value: u64) -> Vec<u8> {
    let mut out = Vec::new();
    while value >= 0x80 {
        out.push(value as u8 | 0x80);
        value >>= 7;
    }
    out.push(value as u8);
    out
}
