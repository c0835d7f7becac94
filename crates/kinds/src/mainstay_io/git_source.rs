//! Sources: the repositories that the cluster follows, and their state.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use model::{CommitId, Problem, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Atomic, GitSourceUnits, Kind, meta::field::Check};

/// Most characters of a source's name, because the names of its commits begin with it.
pub(super) const SOURCE_NAME_MAX: usize = 180;

/// A branch, tag or commit of a repository, which the cluster follows.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSource {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `GitSource`
    pub kind: String,
    /// The name of the source; `main` for the source in the configuration.
    pub metadata: ObjectMeta,
    /// The repository that the cluster follows, and the rules for its commits.
    #[serde(default)]
    pub spec: GitSourceSpec,
    /// The state of the source at the remote and in the cluster.
    #[serde(default)]
    pub status: GitSourceStatus,
}

/// The repository that the cluster follows, and the rules for its commits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceSpec {
    /// The URL of the repository: `file://`, `http(s)://` or `ssh://`.
    pub url: String,
    /// The branch, tag or commit that the cluster follows.
    #[serde(default)]
    pub reference: GitReference,
    /// The folder of the repository that is read; the whole repository when empty.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// The part that is accepted or refused together: the `whole` commit, or each `unit`, which is
    /// a folder directly below `path` (`whole` when absent). Only for sources that a `GitSource` in
    /// Git defines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub atomic: Option<Atomic>,
    /// Seconds between two fetches from the remote when no hook reports a push (30 when absent).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<i64>,
    /// The limits for deletions without approval.
    #[serde(default)]
    pub prune: PruneSpec,
    /// The reaction to a failed rollout of a commit (`revert` when absent).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// Seconds that a commit may take to become healthy (600 when absent).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// Paths with a deadline of their own. The longest deadline of the paths that a commit touches
    /// counts; `deadlineSeconds` applies to all other files. `Deploy-Deadline:` in the message of a
    /// commit overrides both.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deadlines: Vec<PathDeadline>,
    /// The signatures that a commit needs; when absent, the cluster takes the commits of everybody
    /// who can push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifySpec>,
    /// Whether a commit must have the running commit among its ancestors (when absent, true with
    /// `verify` and false without).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fast_forward_only: Option<bool>,
    /// The namespaces whose objects the source may hold. When empty, it may hold objects of all
    /// namespaces and of the whole cluster.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The kinds that the source may hold (`Deployment`); all when empty. With `namespaces`, the
    /// source may hold objects of the whole cluster only of the kinds that are named here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// The service account whose rights the source has (`namespace/name`): the source may not
    /// create, update or delete objects that the account may not. For roles the account needs
    /// `escalate`, for their bindings `bind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<String>,
    /// The Secret with the credentials for the remote (`namespace/name`): `username` and
    /// `password`, or `identity` (a private SSH key) and `known_hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The sources that come first: a new commit is taken once each of them runs its newest commit
    /// and is healthy. A source with the same repository and reference must have seen the same
    /// commit. The running commit is never held back. Only for sources that a `GitSource` in Git
    /// defines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Whether the cluster takes no new commits of the source; its objects keep running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
}

/// The deadline for commits that touch a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PathDeadline {
    /// A folder or a file of the repository; for each file, the deepest path counts.
    pub path: String,
    /// Seconds until the objects below the path must be healthy.
    pub seconds: i64,
}

impl PathDeadline {
    /// The mistake in the path or the seconds, if there is one.
    pub fn problem(&self) -> Option<String> {
        match (self.path.trim_matches('/').is_empty(), self.seconds > 0) {
            (true, _) => {
                Some("path: name a folder or a file; for all there is deadlineSeconds".to_owned())
            }
            (_, false) => Some(format!("seconds: {} is not above 0", self.seconds)),
            (false, true) => None,
        }
    }
}

/// The signatures that commits need.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VerifySpec {
    /// The commits that must be signed.
    pub mode: VerifyMode,
    /// The signers with SSH keys, in OpenSSH's format (`allowed_signers`): `ann@example.org
    /// ssh-ed25519 AAAA…`, with `valid-after`, `valid-before` and `namespaces`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub allowed_signers: String,
    /// SSH keys that are no longer valid, one public key a line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revoked_keys: String,
    /// Armoured OpenPGP public keys of the signers; the servers need `gpg`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pgp_keys: String,
    /// The newest commit that needs no signature (full id); earlier commits need none either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Whether a commit needs the approval of a second key: a signed commit on top of it without
    /// changes, or a signed merge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub approval: bool,
}

impl VerifySpec {
    /// The mistake in the settings for this reference, if there is one.
    pub fn problem(&self, reference: &GitReference) -> Option<&'static str> {
        let lacks_tag = self.mode == VerifyMode::Tag && reference.tag.is_none();
        lacks_tag.then_some("may be tag only where reference.tag names one")
    }
}

/// The commits that must be signed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VerifyMode {
    /// All commits since the running commit.
    #[default]
    All,
    /// The newest commit, whose signature covers the commits before it.
    Head,
    /// The tag that the source follows (`reference.tag`, an annotated tag), whose signature covers
    /// all its commits.
    Tag,
}

/// A branch, a tag or a commit: at most one of them. Without any, the remote's HEAD.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitReference {
    /// A branch (`main`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// A tag (`v1.2`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// A full commit id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// The limits for deletions without a `Prune-Approved:` trailer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PruneSpec {
    /// Most per cent of the live objects that one commit may delete (50 when absent).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_percent_max: Option<u32>,
    /// Whether objects stay when their files are deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

/// The state of a source at the remote and in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceStatus {
    /// The full id of the newest commit at the remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_commit: Option<String>,
    /// The full id of the newest commit that the cluster accepted; for a source with units, the
    /// newest commit that all units have checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_commit: Option<String>,
    /// The full id of the newest commit that the cluster refused.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_commit: Option<String>,
    /// The problems for which the newest commit was refused, or the warnings for the running
    /// commit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// Seconds that the running commit may take to become healthy, when the commit or its paths set
    /// a deadline. Only for sources that a `GitSource` in Git defines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// The state in which the newest commit was judged. Only for sources that a `GitSource` in Git
    /// defines.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged: Option<GitSourceJudged>,
    /// The number of units, and of ready units, for a source with units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<GitSourceUnits>,
    /// The time at which the cluster first saw `observedCommit`, in milliseconds since 1970.
    /// Fetches without a new commit are not recorded, so that a cluster at rest writes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fetch_at: Option<i64>,
    /// `SourceReady`: whether the remote answers, or the reason why not. `Ready`: whether the
    /// newest commit runs and is healthy; only for sources that a `GitSource` in Git defines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl GitSourceStatus {
    /// Records the newest commit at the remote.
    pub fn observe(&mut self, tip: &CommitId, at: Timestamp) {
        let tip = Some(tip.to_string());
        if self.observed_commit != tip {
            self.last_fetch_at = Some(at.0);
        }
        self.observed_commit = tip;
    }
}

/// The state in which a commit was judged. When the source or the roles of its account have changed
/// since, the commit is judged again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceJudged {
    /// The generation of the source.
    pub generation: i64,
    /// The revision of the cluster's state.
    pub revision: u64,
    /// The full id of the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

impl Kind for GitSource {
    fn validate(&self, check: &mut Check) {
        if self.spec.url.is_empty() {
            check.required("spec.url", "");
        }
        let reference = &self.spec.reference;
        let set = [&reference.branch, &reference.tag, &reference.commit];
        if set.iter().filter(|r| r.is_some()).count() > 1 {
            check.forbidden("spec.reference", "may name only one of branch, tag and commit");
        }
        if let Some(why) = self.spec.verify.as_ref().and_then(|v| v.problem(reference)) {
            check.forbidden("spec.verify.mode", why);
        }
        let is_pair = |text: &String| text.split('/').filter(|part| !part.is_empty()).count() == 2;
        let spec = &self.spec;
        let pairs = [("spec.secret", &spec.secret), ("spec.serviceAccount", &spec.service_account)];
        for (field, text) in pairs {
            if let Some(text) = text.as_ref().filter(|text| !is_pair(text)) {
                check.invalid(field, text, "must be namespace/name");
            }
        }
        let wrong = |deadline: &PathDeadline| deadline.problem();
        if let Some(why) = spec.deadlines.iter().find_map(wrong) {
            check.forbidden("spec.deadlines", &why);
        }
        let name = self.metadata.name.clone().unwrap_or_default();
        if name.len() > SOURCE_NAME_MAX {
            let why = format!("must have at most {SOURCE_NAME_MAX} characters");
            check.invalid("metadata.name", &name, &why);
        }
        if spec.depends_on.contains(&name) {
            check.forbidden("spec.dependsOn", "may not name the source itself");
        }
    }
}

/// The reaction to a failed rollout of a commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum OnFailure {
    /// The cluster applies a revert of the commit, and pushes it.
    #[default]
    Revert,
    /// The cluster applies a revert of the commit, and does not push it.
    Hold,
    /// The failed commit stays, and people decide.
    Ignore,
}
