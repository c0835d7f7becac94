//! The file `.mainstay.yaml` in the directory of a unit, which names the units that it depends on.

use std::collections::BTreeSet;

use model::Problem;
use serde::Deserialize;

use crate::unit_tip::Tip;

/// The name of the file.
pub const FILE: &str = ".mainstay.yaml";

/// The settings of one unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnitSettings {
    /// The path of the file.
    path: String,
    /// The directories of the units that must be healthy before this one applies a new commit.
    depends_on: BTreeSet<String>,
    /// Why the file cannot be read.
    problem: Option<Problem>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
struct Fields {
    depends_on: Option<BTreeSet<String>>,
}

impl UnitSettings {
    /// Reads the file at `path`.
    pub fn parse(path: &str, bytes: &[u8]) -> Self {
        let problem =
            |line, message| Problem { file: path.to_owned(), line, message, ..Problem::default() };
        let documents =
            render::documents(bytes).map_err(|fault| problem(fault.line, fault.message));
        let fields = documents.and_then(|mut documents| {
            documents.retain(|document| !document.is_null());
            match documents.as_slice() {
                [] => Ok(Fields::default()),
                [one] => Fields::deserialize(one).map_err(|error| {
                    problem(1, format!("{error}: write `dependsOn: [DIRECTORY]`"))
                }),
                _ => Err(problem(1, "has several YAML documents: keep one".to_owned())),
            }
        });
        let problem = fields.as_ref().err().cloned();
        let depends_on = fields.ok().and_then(|fields| fields.depends_on).unwrap_or_default();
        Self { path: path.to_owned(), depends_on, problem }
    }
}

/// The directories that the unit in `folder` depends on. `units` are those of all units. A mistake
/// rejects only this unit, and a cycle only its members.
pub fn dependencies<'a>(
    tip: &'a Tip,
    units: &BTreeSet<&str>,
    folder: &str,
) -> Result<Vec<&'a str>, Problem> {
    let Some(settings) = tip.folders.get(folder).map(|found| &found.settings) else {
        return Ok(Vec::new());
    };
    settings.problem.clone().map_or(Ok(()), Err)?;
    let problem = |message| Problem {
        file: settings.path.clone(),
        line: 1,
        field: "dependsOn".to_owned(),
        message,
        reason: None,
    };
    if let Some(unknown) = settings.depends_on.iter().find(|one| !units.contains(one.as_str())) {
        let message =
            format!("{unknown:?} is not a unit of this source: name a directory next to {folder}");
        return Err(problem(message));
    }
    if let Some(other) = settings.depends_on.iter().find(|one| leads_to(tip, one, folder)) {
        let message = format!("{folder} and {other} depend on each other: remove one `dependsOn`");
        return Err(problem(message));
    }
    Ok(settings.depends_on.iter().map(String::as_str).collect())
}

/// Whether `from` is `to`, or depends on it directly or through other units.
fn leads_to(tip: &Tip, from: &str, to: &str) -> bool {
    let (mut open, mut seen) = (vec![from], BTreeSet::from([from]));
    while let Some(folder) = open.pop() {
        let next = tip.folders.get(folder).into_iter().flat_map(|one| &one.settings.depends_on);
        open.extend(next.map(String::as_str).filter(|next| seen.insert(next)));
    }
    seen.contains(to)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use model::CommitId;

    use super::*;
    use crate::units::SourceDirectory;

    /// The dependencies of `web`, or its problem.
    fn of_web(web: &str, db: &str) -> String {
        let folder = |(name, text): (&str, &str)| {
            let settings = UnitSettings::parse(&format!("{name}/{FILE}"), text.as_bytes());
            let folder = SourceDirectory { is_used: true, settings, ..SourceDirectory::default() };
            (name.to_owned(), Arc::new(folder))
        };
        let tip = Tip {
            commit: CommitId::parse(&"a".repeat(40)).unwrap(),
            folders: [("web", web), ("db", db)].map(folder).into(),
            beside: Vec::new(),
            trailers: Vec::new(),
            problems: Vec::new(),
        };
        dependencies(&tip, &tip.units(), "web").map_or_else(|p| p.to_string(), |all| all.join(","))
    }

    #[test]
    fn dependencies_are_other_units_without_cycles() {
        assert_eq!(of_web("dependsOn: [db]\n", ""), "db");
        assert_eq!(of_web("\u{feff}# none\r\ndependsOn:\r\n", ""), "");
        assert_eq!(of_web("dependsOn: [db]", "dependsOn: [db]"), "db", "only db is in the cycle");
        for (web, db, problem) in [
            ("dependsOn: [cache]", "", "web/.mainstay.yaml:1: dependsOn: \"cache\" is not a unit"),
            ("dependsOn: [db]", "dependsOn: [web]", "web and db depend on each other"),
            ("dependsOn: [web]", "", "web and web depend on each other"),
            ("depends: [db]", "", "unknown field `depends`"),
            ("dependsOn: db", "", "write `dependsOn: [DIRECTORY]`"),
            ("dependsOn: [db]\n---\ndependsOn: []", "", "several YAML documents"),
        ] {
            assert!(of_web(web, db).contains(problem), "{}", of_web(web, db));
        }
    }
}
