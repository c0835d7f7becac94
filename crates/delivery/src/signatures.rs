//! Decides whether a commit is trusted: by its signatures, and by its descent from the head.

use kinds::{VerifyMode, VerifySpec};
use model::{CommitId, Problem, Signature, SignedCommit};

/// The relation of a tip to the applied commit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Descent {
    /// The head is an ancestor of the tip, or there is no head.
    Follows,
    /// The tip is an ancestor of the head: an older state was pushed again.
    Older,
    /// Neither is an ancestor of the other.
    Rewritten,
}

/// The problem of a tip that does not descend from the head, for a source that demands this.
pub fn follows(descent: Descent, head: Option<&CommitId>) -> Option<Problem> {
    let head = head.map(|head| head.short().to_owned()).unwrap_or_default();
    let message = match descent {
        Descent::Follows => return None,
        Descent::Older => format!(
            "is older than the applied commit {head}: to roll back, push a new commit on top of it (git revert)"
        ),
        Descent::Rewritten => format!(
            "is not a descendant of the applied commit {head}: history was rewritten; rebase the change onto it, \
             or set fastForwardOnly: false"
        ),
    };
    Some(Problem { message, ..Problem::default() })
}

/// The problems with the signatures of new commits, newest first. In the mode `Tag`, the signed tag
/// is the first item. `None` means that there are too many commits to check.
pub fn validate(spec: &VerifySpec, commits: Option<&[SignedCommit]>) -> Vec<Problem> {
    let problem = |message: String| Problem { message, ..Problem::default() };
    let Some(commits) = commits else {
        let text = "has too many new commits to verify: set verify.since to the newest commit that does not need a \
             signature";
        return vec![problem(text.to_owned())];
    };
    let checked = match spec.mode {
        VerifyMode::Head | VerifyMode::Tag => commits.get(..1).unwrap_or_default(),
        VerifyMode::All => commits,
    };
    let how = match spec.mode {
        VerifyMode::Tag => "git tag -s -f",
        VerifyMode::Head | VerifyMode::All => "git commit --amend -S",
    };
    let unsigned = checked.iter().filter_map(|c| Some((c, c.by.as_ref().err()?)));
    let mut problems: Vec<Problem> = unsigned
        .map(|(c, why)| {
            let (commit, subject) = (c.commit.short(), &c.subject);
            problem(format!(
                "commit {commit} ({subject}): {why}: sign it with an allowed key ({how}) and push \
                 again"
            ))
        })
        .collect();
    if spec.approval && problems.is_empty() {
        problems.extend(unapproved(commits).map(problem));
    }
    problems
}

/// The reason why the tip does not approve all new commits with another key; `None` when it does.
fn unapproved(commits: &[SignedCommit]) -> Option<String> {
    let how = "ask someone else to push an approval: git commit --allow-empty -S -m 'Approve …', or a signed merge";
    let tip = commits.first()?;
    if tip.adds {
        let (commit, subject) = (tip.commit.short(), &tip.subject);
        return Some(format!("commit {commit} ({subject}) requires approval: {how}"));
    }
    let key = |signed: &SignedCommit| signed.by.as_ref().ok().map(|by: &Signature| by.key.clone());
    let by = key(tip);
    let own = commits.iter().find(|c| c.adds && (key(c).is_none() || key(c) == by))?;
    let (commit, subject) = (own.commit.short(), &own.subject);
    Some(match key(own) {
        Some(_) => format!(
            "commit {commit} ({subject}) is approved with the same key that signed it: {how}"
        ),
        None => format!(
            "commit {commit} ({subject}) is not signed, so it cannot be approved by someone else"
        ),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Commits, newest first: `a` and `b` are signed by that key, `-` is not signed, and `+` marks
    /// a commit with changes.
    fn commits(text: &str) -> Vec<SignedCommit> {
        let one = |(n, word): (usize, &str)| SignedCommit {
            commit: CommitId::parse(&format!("{:040}", 10 - n)).unwrap(),
            subject: format!("change {n}"),
            adds: word.ends_with('+'),
            by: match &word[..1] {
                "-" => Err("it is not signed".to_owned()),
                key => Ok(Signature { name: key.into(), key: key.into(), is_ours: false }),
            },
        };
        text.split(' ').enumerate().map(one).collect()
    }

    fn check(mode: VerifyMode, approval: bool, text: &str, expect: &[&str]) {
        let spec = VerifySpec { mode, approval, ..VerifySpec::default() };
        let problems = validate(&spec, Some(&commits(text)));
        let found: Vec<&str> = problems.iter().map(|p| p.message.as_str()).collect();
        assert_eq!(found.len(), expect.len(), "{text}: {found:?}");
        for (found, expect) in found.iter().zip(expect) {
            assert!(found.contains(expect), "{text}: {found}");
        }
    }

    #[test]
    fn verify_mode_selects_which_commits_must_be_signed() {
        check(VerifyMode::Head, false, "a+ -+", &[]);
        check(VerifyMode::Head, false, "-+ a+", &["change 0): it is not signed"]);
        check(VerifyMode::All, false, "a+ b+", &[]);
        check(VerifyMode::All, false, "a+ -+ -", &["change 1", "change 2"]);
        check(VerifyMode::Tag, false, "a -+ -+", &[]);
        check(VerifyMode::Tag, false, "- a+", &["change 0): it is not signed: sign it with an"]);
        let spec = VerifySpec::default();
        assert!(validate(&spec, None)[0].message.contains("verify.since"));
    }

    #[test]
    fn approval_must_be_the_last_signature_and_use_a_different_key() {
        check(VerifyMode::All, true, "b a+", &[]);
        check(VerifyMode::All, true, "b a+ a+", &[]);
        check(VerifyMode::All, true, "a+", &["change 0) requires approval"]);
        check(
            VerifyMode::All,
            true,
            "a a+",
            &["change 1) is approved with the same key that signed it"],
        );
        // An approval does not cover later commits.
        check(VerifyMode::All, true, "a+ b a+", &["change 0) requires approval"]);
        check(
            VerifyMode::All,
            true,
            "b a+ b+",
            &["change 2) is approved with the same key that signed it"],
        );
        check(VerifyMode::Head, true, "b -+", &["change 1) is not signed"]);
        // A tag counts like any other signature: its signer approves the commits.
        check(VerifyMode::Tag, true, "b a+ a+", &[]);
        check(
            VerifyMode::Tag,
            true,
            "a a+",
            &["change 1) is approved with the same key that signed it"],
        );
    }

    #[test]
    fn non_fast_forward_tip_error_suggests_a_fix() {
        let head = CommitId::parse(&"a".repeat(40)).unwrap();
        let says = |descent| follows(descent, Some(&head)).map(|p| p.message).unwrap_or_default();
        assert_eq!(says(Descent::Follows), "");
        assert!(says(Descent::Older).contains("git revert"));
        assert!(says(Descent::Rewritten).contains("fastForwardOnly"));
    }
}
