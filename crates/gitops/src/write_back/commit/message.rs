//! The message and the author of a commit that carries out writes.

use apiserver::WriteRequest;
use controllers::storage::takes_claims;
use delivery::{
    disown::CALLER_TRAILER,
    failure::ON_FAILURE_TRAILER,
    purpose::{OPERATION_TRAILER, Operation, VIA_TRAILER},
};
use git::{Message, Person};
use kinds::ownership::committing_accounts::USER_PREFIX;
use model::{Key, Timestamp};
use render::edit;

use super::class;

/// Maximum number of characters in the first line of a commit's message, so that `git log
/// --oneline` shows the whole line.
const SUBJECT_CHARS_MAX: usize = 72;

/// The line of one write in the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Line {
    verb: &'static str,
    key: Key,
    /// The text of the line: `Change Deployment shop/web: spec.replicas`.
    text: String,
    via: String,
    deletes: bool,
    /// Whether the write removes pods of a StatefulSet with their data.
    takes_claims: bool,
    operation: Option<Operation>,
    is_from_helm: bool,
    is_from_service_account: bool,
}

impl Line {
    /// The line for a write.
    pub(super) fn of(request: &WriteRequest, change: &edit::Edit) -> Self {
        let verb = match change {
            edit::Edit::Create(_) => "Create",
            edit::Edit::Adopt(_) => "Adopt",
            edit::Edit::Change(_) if request.adopt => "Adopt",
            edit::Edit::Change(_) => "Change",
            edit::Edit::Delete => "Delete",
        };
        let fields = match change {
            edit::Edit::Change(delta) => format!(": {}", delta.fields().join(", ")),
            _ => String::new(),
        };
        let text = one_line(&format!("{verb} {}{fields}", request.key));
        let deletes = matches!(change, edit::Edit::Delete);
        let values = request.before.as_ref().zip(request.after.as_ref());
        let takes_claims = values.is_some_and(|(before, after)| takes_claims(before, after));
        let (key, via) = (request.key.clone(), request.via.clone());
        let (operation, is_from_helm) = (class::operation(request), class::is_from_helm(request));
        let is_from_service_account = request.author.starts_with(USER_PREFIX);
        Self {
            verb,
            key,
            text,
            via,
            deletes,
            takes_claims,
            operation,
            is_from_helm,
            is_from_service_account,
        }
    }
}

/// The message of a commit for these writes. When the commit leaves no objects, the message names
/// each deleted object; without the names, the deletion would count as an accident.
pub(super) fn message(lines: &[Line], leaves_nothing: bool) -> Message {
    let mut trailers: Vec<(String, String)> = Vec::new();
    for line in lines {
        let via = (VIA_TRAILER.to_owned(), line.via.clone());
        if !trailers.contains(&via) {
            trailers.push(via);
        }
    }
    let operations = lines.iter().map(|line| line.operation.map(Operation::as_str));
    if let Some(operations) = operations.collect::<Option<std::collections::BTreeSet<&str>>>() {
        trailers.extend(operations.iter().map(|o| (OPERATION_TRAILER.to_owned(), (*o).to_owned())));
    }
    if lines.iter().any(|line| line.is_from_service_account) {
        trailers.push((CALLER_TRAILER.to_owned(), "ServiceAccount".to_owned()));
    }
    if lines.iter().any(|line| line.is_from_helm) {
        trailers.push((ON_FAILURE_TRAILER.to_owned(), "ignore".to_owned()));
    }
    if lines.iter().any(|line| line.deletes || line.takes_claims) {
        // The user named the objects to delete, or the number of pods that keep their data, and
        // `render::edit` has proven that the commit deletes no others.
        trailers.push((render::TRAILER.to_owned(), "yes".to_owned()));
        let named = lines.iter().filter(|line| line.deletes && leaves_nothing);
        trailers.extend(named.map(|l| (render::NAMING_TRAILER.to_owned(), l.key.to_path())));
    }
    let texts: Vec<&str> = lines.iter().map(|line| line.text.as_str()).collect();
    let (subject, body) = (subject(lines), texts.join("\n"));
    let is_whole = subject.chars().count() <= SUBJECT_CHARS_MAX;
    let body = if is_whole && lines.len() < 2 { String::new() } else { body };
    let subject = match lines {
        _ if is_whole => subject,
        [_] => cut_path(&subject).unwrap_or_else(|| cut(&subject)),
        _ => cut(&subject),
    };
    Message { subject, body, trailers }
}

fn subject(lines: &[Line]) -> String {
    let [first, rest @ ..] = lines else { return String::new() };
    if rest.is_empty() {
        return first.text.clone();
    }
    let same = rest.iter().all(|line| line.verb == first.verb);
    let verb = if same { first.verb } else { "Change" };
    let keys: std::collections::BTreeSet<&Key> = lines.iter().map(|line| &line.key).collect();
    if keys.len() == 1 {
        return one_line(&format!("{verb} {}", first.key));
    }
    let named: Vec<String> = keys.iter().map(ToString::to_string).collect();
    one_line(&format!("{verb} {} objects: {}", keys.len(), named.join(", ")))
}

/// Replaces line breaks, which names in an object may contain, because the text must be one line.
fn one_line(text: &str) -> String {
    text.split_whitespace().collect::<Vec<_>>().join(" ")
}

/// Shortens the path of a single field at its start, because its end says what has changed.
fn cut_path(text: &str) -> Option<String> {
    let (object, path) = text.split_once(": ").filter(|(_, path)| !path.contains(", "))?;
    let ends = path.match_indices('.').map(|(at, _)| &path[at + 1..]);
    ends.filter(|end| end.matches('[').count() == end.matches(']').count())
        .map(|end| format!("{object}: …{end}"))
        .find(|subject| subject.chars().count() <= SUBJECT_CHARS_MAX)
}

fn cut(text: &str) -> String {
    let short: String = text.chars().take(SUBJECT_CHARS_MAX - 1).collect();
    format!("{short}…")
}

/// A user as an author, without characters that end a name in Git.
pub(crate) fn author(user: &str, at: Timestamp) -> Person {
    let safe = |c: &char| !c.is_control() && !"<>".contains(*c);
    let name: String = user.chars().filter(safe).collect();
    let name = if name.trim().is_empty() { "unknown".to_owned() } else { name };
    let word = |c: char| if c.is_ascii_alphanumeric() || "._-+@".contains(c) { c } else { '.' };
    let email: String = name.chars().map(word).collect();
    let email = if email.contains('@') { email } else { format!("{email}@mainstay") };
    Person { name, email, at }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_subject_keeps_the_end_of_the_changed_field() {
        let object = "Change Deployment payments/checkout-api";
        let subject = |path: &str| cut_path(&format!("{object}: spec.template.{path}"));
        assert_eq!(
            subject("spec.containers[checkout].image"),
            Some(format!("{object}: …containers[checkout].image"))
        );
        assert_eq!(subject("metadata.annotations[config.example.org/checksum]"), None);
        assert_eq!(subject("spec.containers[checkout].image, spec.replicas"), None);
    }
}
