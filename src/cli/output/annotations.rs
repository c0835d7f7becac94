//! Problems in the formats that CI systems show on the lines of a pull request.

use serde_json::{Value, json};

use crate::{cli::Error, model::Problem};

/// The format of a CI system.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Annotations {
    /// Workflow commands of GitHub Actions
    Github,
    /// A Code Quality report of GitLab CI
    Gitlab,
}

impl Annotations {
    /// Prints `text` on stderr and the problems on stdout. Their paths are relative to the
    /// repository.
    pub(crate) fn print(
        self,
        problems: &[Problem],
        warnings: &[Problem],
        text: &str,
    ) -> Result<(), Error> {
        super::say(text.trim_end());
        super::write(self.format(problems, warnings).as_bytes())
    }

    fn format(self, problems: &[Problem], warnings: &[Problem]) -> String {
        let all = problems.iter().map(|p| (p, true)).chain(warnings.iter().map(|p| (p, false)));
        match self {
            Self::Github => all.map(|(problem, is_error)| github(problem, is_error)).collect(),
            Self::Gitlab => {
                let report: Value =
                    all.map(|(problem, is_error)| gitlab(problem, is_error)).collect();
                format!("{report}\n")
            }
        }
    }
}

/// The message with its field, without its location.
fn sentence(problem: &Problem) -> String {
    Problem { file: String::new(), ..problem.clone() }.to_string()
}

fn github(problem: &Problem, is_error: bool) -> String {
    let escaped = |text: &str| text.replace('%', "%25").replace('\r', "%0D").replace('\n', "%0A");
    let file = escaped(&problem.file).replace(':', "%3A").replace(',', "%2C");
    let place = match (file.is_empty(), problem.line) {
        (true, _) => String::new(),
        (false, 0) => format!(" file={file}"),
        (false, line) => format!(" file={file},line={line}"),
    };
    let level = if is_error { "error" } else { "warning" };
    format!("::{level}{place}::{}\n", escaped(&sentence(problem)))
}

fn gitlab(problem: &Problem, is_error: bool) -> Value {
    let path = if problem.file.is_empty() { "." } else { &problem.file };
    json!({
        "check_name": "mainstay",
        "description": sentence(problem),
        "fingerprint": problem.to_string(),
        "severity": if is_error { "blocker" } else { "minor" },
        "location": { "path": path, "lines": { "begin": problem.line.max(1) } },
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn problems_keep_their_lines_and_cannot_add_commands() {
        let (file, message) = ("a,b.yaml".to_owned(), "100% wrong\n::error::x".to_owned());
        let problems = [Problem { file, line: 7, field: "spec".to_owned(), message, reason: None }];
        let warnings = [Problem { message: "late".to_owned(), ..Problem::default() }];
        assert_eq!(
            Annotations::Github.format(&problems, &warnings),
            "::error file=a%2Cb.yaml,line=7::spec: 100%25 wrong%0A::error::x\n::warning::late\n"
        );
        let report = Annotations::Gitlab.format(&problems, &warnings);
        let report: Value = serde_json::from_str(&report).unwrap();
        assert_eq!(report[0]["location"], json!({ "path": "a,b.yaml", "lines": { "begin": 7 } }));
        assert_eq!(
            (&report[0]["severity"], &report[1]["severity"]),
            (&"blocker".into(), &"minor".into())
        );
        assert_eq!(Annotations::Gitlab.format(&[], &[]), "[]\n");
    }
}
