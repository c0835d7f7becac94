//! Decides which Raft log entries this binary can read, and which unreadable entries it must not
//! skip.

use serde::Deserialize;

use super::command::{Entry, LOG_VERSION};

/// The beginning of serde's message for an unknown variant.
const UNKNOWN: &str = "unknown variant";

/// The reason why this binary cannot read stored bytes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    /// A later release wrote the bytes, and other servers have applied them. A server that skips
    /// them has a different State from then on, and all servers lose them when it leads.
    #[error("written by a newer mainstay release; upgrade this server; no data is lost ({0})")]
    Newer(String),
    /// No release can read the bytes (for example, an object is nested too deeply). All servers
    /// skip them, and their States stay equal.
    #[error("{0}")]
    Malformed(String),
}

#[derive(Deserialize)]
struct Version {
    version: u16,
}

impl Entry {
    /// Parses an entry of the log.
    pub fn read(bytes: &[u8]) -> Result<Self, Unreadable> {
        read(bytes)
    }
}

/// Parses a value that contains the version of its writer.
pub(super) fn read<'a, T: Deserialize<'a>>(bytes: &'a [u8]) -> Result<T, Unreadable> {
    let anywhere = || serde_json::from_slice(bytes).map_or(0, |Version { version }| version);
    let version = leading_version(bytes).unwrap_or_else(anywhere);
    if version > LOG_VERSION {
        let text = format!("it has version {version}, but this server reads up to {LOG_VERSION}");
        return Err(Unreadable::Newer(text));
    }
    serde_json::from_slice(bytes).map_err(|error| match error.to_string() {
        // Only a later release that forgot to raise the version writes variants that this release
        // does not know.
        text if text.starts_with(UNKNOWN) => Unreadable::Newer(text),
        text => Unreadable::Malformed(text),
    })
}

/// The version in the place where all releases write it, which spares a pass over all bytes.
fn leading_version(bytes: &[u8]) -> Option<u16> {
    let digits = bytes.strip_prefix(br#"{"version":"#)?.split(|byte| *byte == b',').next()?;
    str::from_utf8(digits).ok()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use model::{RequestId, Timestamp};
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::{Command, Expect, Op, OutboxItem, Part, Refusal};

    fn entry(commands: &Value) -> Value {
        let plain = Entry::new(RequestId(1), Timestamp(5), vec![]);
        let mut entry = serde_json::to_value(plain).unwrap();
        entry["commands"] = commands.clone();
        entry
    }

    fn refused(entry: &Value) -> Unreadable {
        Entry::read(entry.to_string().as_bytes()).unwrap_err()
    }

    /// A server must not skip entries that other servers have applied.
    #[test]
    fn entries_of_a_newer_release_are_distinguished_from_malformed_ones() {
        Entry::read(entry(&json!([{ "done": 7 }])).to_string().as_bytes()).unwrap();
        let mut later = entry(&json!([{ "done": { "by": "somebody" } }]));
        later["version"] = (LOG_VERSION + 1).into();
        let newer = [
            later,
            entry(&json!([{ "done": 7 }, { "mend": { "a": 1 } }])),
            entry(&json!([{ "write": [{ "rename": {} }] }])),
        ];
        for newer in newer {
            let why = refused(&newer);
            assert!(matches!(why, Unreadable::Newer(_)), "{why}");
            assert!(why.to_string().contains("upgrade this server; no data is lost"), "{why}");
        }
        let leading = format!(r#"{{"version":{},"commands":7}}"#, LOG_VERSION + 1);
        assert!(matches!(Entry::read(leading.as_bytes()), Err(Unreadable::Newer(_))));
        for (nobodys, why) in [(json!([{ "done": "x" }]), "invalid type"), (json!(7), "sequence")] {
            let found = refused(&entry(&nobodys));
            assert!(matches!(&found, Unreadable::Malformed(t) if t.contains(why)), "{found}");
        }
        let deep = format!("{}1{}", "[".repeat(200), "]".repeat(200));
        let deep = entry(&json!(["deep"])).to_string().replace("\"deep\"", &deep);
        let found = Entry::read(deep.as_bytes()).unwrap_err();
        assert!(matches!(found, Unreadable::Malformed(_)), "{found}");
    }

    /// During an update, servers of two releases run side by side. The older release does not know
    /// a new variant in this list, so [`LOG_VERSION`] must be raised with it.
    #[test]
    fn enum_variants_are_pinned_to_the_log_version() {
        fn words<T: DeserializeOwned>() -> String {
            let error = serde_json::from_value::<T>(json!({ "?": null })).err().unwrap();
            error.to_string().replace("unknown variant `?`, expected one of ", "")
        }
        let all = [
            words::<Command>(),
            words::<Op>(),
            words::<Part>(),
            words::<Expect>(),
            words::<OutboxItem>(),
            words::<Refusal>(),
        ];
        let all = format!("version {LOG_VERSION}\n{}\n", all.join("\n"));
        expect![[r#"
            version 7
            `configure`, `adopt`, `write`, `bind`, `keep`, `observe`, `observeNode`, `enqueue`, `done`, `exported`
            `put`, `delete`, `event`, `refuse`
            `main`, `status`, `whole`, `merged`
            `absent`, `at`, `any`
            `note`, `revert`, `notice`
            `alreadyExists`, `notFound`, `conflict`, `invalid`, `outdated`, `headMoved`, `exhausted`, `misplaced`
        "#]].assert_eq(&all);
    }
}
