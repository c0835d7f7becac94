//! The deadline for a commit to become healthy: that of its trailer, else the longest deadline of
//! the paths that it touches, else that of its source.

use controller_core::Timing;
use kinds::{GitSourceSpec, PathDeadline};
use model::{Key, Problem};
use state::{DesiredObject, Origin, View};

/// The trailer with which a commit sets its own deadline.
pub(crate) const TRAILER: &str = "Deploy-Deadline";

/// The deadline in seconds of a commit that changes these objects; `None` for the default deadline.
pub(crate) fn of<'a>(
    view: &'a View,
    source: &GitSourceSpec,
    trailers: &[(String, String)],
    changed: impl Iterator<Item = &'a DesiredObject>,
    gone: impl Iterator<Item = &'a Key>,
) -> Result<Option<i64>, Problem> {
    if let Some(seconds) = of_trailers(trailers)? {
        return Ok(Some(seconds));
    }
    if source.deadlines.is_empty() {
        return Ok(source.deadline_seconds);
    }
    let usual = source.deadline_seconds.unwrap_or(Timing::default().commit_deadline_seconds);
    let origins =
        changed.map(|desired| &desired.origin).chain(gone.filter_map(|key| view.origin(key)));
    let longest = origins.map(|origin| of_place(&source.deadlines, origin).unwrap_or(usual)).max();
    Ok(longest.or(source.deadline_seconds))
}

/// The deadline of commits that are applied together: the longest of their own deadlines. A commit
/// without one has the `usual` deadline.
pub(crate) fn longest(
    usual: Option<i64>,
    commits: impl Iterator<Item = Option<i64>>,
) -> Option<i64> {
    let default = Timing::default().commit_deadline_seconds;
    commits.map(|own| own.or(usual)).max_by_key(|own| own.unwrap_or(default)).unwrap_or(usual)
}

/// The deadline in the last trailer with this name.
pub(crate) fn of_trailers(trailers: &[(String, String)]) -> Result<Option<i64>, Problem> {
    let mut found = trailers.iter().rev().filter(|(k, _)| k.eq_ignore_ascii_case(TRAILER));
    let Some((_, text)) = found.next() else { return Ok(None) };
    seconds(text).map(Some).ok_or_else(|| Problem {
        message: format!(
            "{TRAILER}: {text:?} is not a duration; use a value such as 90s, 3m or 1h"
        ),
        ..Problem::default()
    })
}

/// The longer of two deadlines: that of the object's file, and that of the kustomization that
/// renders it.
fn of_place(deadlines: &[PathDeadline], origin: &Origin) -> Option<i64> {
    let made_by = origin.made_by.as_deref().and_then(|path| nearest(deadlines, path));
    nearest(deadlines, &origin.file).max(made_by)
}

/// The deadline of the deepest directory that contains a file and has a deadline.
fn nearest(deadlines: &[PathDeadline], file: &str) -> Option<i64> {
    let holds = |deadline: &&PathDeadline| {
        let rest = file.strip_prefix(folder(deadline));
        rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    };
    let found = deadlines.iter().filter(holds).max_by_key(|deadline| folder(deadline).len());
    found.map(|deadline| deadline.seconds)
}

fn folder(deadline: &PathDeadline) -> &str {
    deadline.path.trim_matches('/')
}

/// Reads a deadline in one of the forms `90s`, `3m`, `1h`, or in seconds.
fn seconds(text: &str) -> Option<i64> {
    let text = text.trim();
    let (number, unit) = match text.char_indices().next_back() {
        Some((i, 's')) => (&text[..i], 1),
        Some((i, 'm')) => (&text[..i], 60),
        Some((i, 'h')) => (&text[..i], 3600),
        _ => (text, 1),
    };
    number.parse::<i64>().ok().filter(|n| *n > 0)?.checked_mul(unit)
}

#[cfg(test)]
mod tests {
    use model::CommitId;
    use testutil::{Cluster, SECOND, desired};

    use super::*;

    #[test]
    fn deadline_parses_seconds_minutes_and_hours() {
        let texts = ["90", "90s", " 3m ", "1h", "0s", "-1m", "soon", "", "9223372036854775807h"];
        let read = texts.map(seconds);
        assert_eq!(read, [Some(90), Some(90), Some(180), Some(3600), None, None, None, None, None]);
    }

    /// A slow path must not time out early because a fast path also changed.
    #[test]
    fn longest_deadline_of_the_changed_paths_applies() {
        let cluster = Cluster::web();
        let view = cluster.state.view();
        let objects = desired(&CommitId::parse(SECOND).unwrap(), 3, "web:2");
        let at = |file: &str, made_by: Option<&str>| {
            let mut one = objects[0].clone();
            one.origin.file = file.to_owned();
            one.origin.made_by = made_by.map(str::to_owned);
            one
        };
        let path = |path: &str, seconds| PathDeadline { path: path.to_owned(), seconds };
        let source = |usual: Option<i64>| GitSourceSpec {
            deadlines: vec![path("apps/slow/", 1800), path("apps", 60), path("apps/slow/x", 5)],
            deadline_seconds: usual,
            ..GitSourceSpec::default()
        };
        let check = |files: &[(&str, Option<&str>)], usual: Option<i64>, trailers: &[&str]| {
            let changed: Vec<DesiredObject> = files.iter().map(|(f, by)| at(f, *by)).collect();
            let trailer = |text: &&str| (TRAILER.to_owned(), (*text).to_owned());
            let trailers: Vec<_> = trailers.iter().map(trailer).collect();
            let gone = std::iter::empty();
            of(view, &source(usual), &trailers, changed.iter(), gone).map_err(|p| p.message)
        };
        assert_eq!(check(&[("apps/web.yaml", None)], None, &[]), Ok(Some(60)));
        assert_eq!(check(&[("apps/slow/db.yaml", None)], None, &[]), Ok(Some(1800)));
        assert_eq!(check(&[("apps/slow/x/y.yaml", None)], None, &[]), Ok(Some(5)));
        let both = [("apps/web.yaml", None), ("apps/slow/db.yaml", None)];
        assert_eq!(check(&both, None, &[]), Ok(Some(1800)));
        assert_eq!(check(&both, None, &["20s"]), Ok(Some(20)), "its own word counts more");
        let other = [("apps/web.yaml", None), ("appsx/web.yaml", None)];
        assert_eq!(check(&other, None, &[]), Ok(Some(600)), "the other one has the usual time");
        assert_eq!(check(&other, Some(90), &[]), Ok(Some(90)));
        assert_eq!(check(&[], None, &[]), Ok(None), "nothing is touched");
        let overlay = [("base/db.yaml", Some("apps/slow/kustomization.yaml"))];
        assert_eq!(check(&overlay, None, &[]), Ok(Some(1800)));
        assert!(check(&[], None, &["soon"]).unwrap_err().contains("is not a duration"));
        // Deleted objects count as touched too: the fixture has one below apps.
        let gone = objects[0].object.key().clone();
        let went = of(view, &source(None), &[], std::iter::empty(), [&gone].into_iter());
        assert_eq!(went, Ok(Some(60)));
    }
}
