//! Sources: the repositories that the cluster tracks, and their state.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta};
use model::{CommitId, Problem, Timestamp};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::{Atomic, GitSourceUnits, HealthCheckExpr, Kind, helm::HelmSpec, meta::field::Check};

/// Maximum length of a source name, which is the prefix of its commits' names.
pub(super) const SOURCE_NAME_MAX: usize = 180;

/// A branch, tag or commit of a Git repository that the cluster tracks.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSource {
    /// `mainstay.io/v1`
    pub api_version: String,
    /// `GitSource`
    pub kind: String,
    /// Object metadata. The source from the cluster configuration is named `main`.
    pub metadata: ObjectMeta,
    /// The repository to track and the rules for its commits.
    #[serde(default)]
    pub spec: GitSourceSpec,
    /// The state of the source on the remote and in the cluster.
    #[serde(default)]
    pub status: GitSourceStatus,
}

/// The repository to track and the rules for its commits.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceSpec {
    /// The URL of the repository: `file://`, `http(s)://` or `ssh://`.
    pub url: String,
    /// The branch, tag or commit to track.
    #[serde(default)]
    pub reference: GitReference,
    /// The directory in the repository to read manifests from. Defaults to the whole repository.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub path: String,
    /// Renders `path` as a Helm chart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub helm: Option<HelmSpec>,
    /// What is accepted or rejected atomically: the `whole` commit, or each `unit`, which is a
    /// directory directly under `path`. Defaults to `whole`. Applies only to sources defined by a
    /// `GitSource` in Git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub atomic: Option<Atomic>,
    /// The interval between fetches from the remote when no webhook reports a push, in seconds.
    /// Defaults to 30.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub interval_seconds: Option<i64>,
    /// The limits on deletions without approval.
    #[serde(default)]
    pub prune: PruneSpec,
    /// The action to take when the rollout of a commit fails. Defaults to `revert`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub on_failure: Option<OnFailure>,
    /// Whether the last output of crashed containers and failed probes goes into reverts and notes,
    /// without the values of their Secrets. By default it stays in the cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub publish_container_output: bool,
    /// The deadline for a commit to become healthy, in seconds. Defaults to 600.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// Per-path deadlines. The longest deadline among the paths that a commit changes applies;
    /// `deadlineSeconds` applies to all other files. `Deploy-Deadline:` in the commit message
    /// overrides both.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deadlines: Vec<PathDeadline>,
    /// CEL rules for the health of custom kinds. They replace the standard conditions, and take
    /// precedence over the rules of the main source.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub health_check_exprs: Vec<HealthCheckExpr>,
    /// The signatures that commits require. If unset, the cluster accepts commits from anyone who
    /// can push.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub verify: Option<VerifySpec>,
    /// Whether a commit must be a descendant of the applied commit. Defaults to true if `verify` is
    /// set, and to false otherwise.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fast_forward_only: Option<bool>,
    /// The namespaces in which the source is allowed to manage objects. If empty, all namespaces
    /// and cluster-scoped objects are allowed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub namespaces: Vec<String>,
    /// The kinds that the source is allowed to contain, such as `Deployment`. Defaults to all
    /// kinds. If `namespaces` is set, cluster-scoped objects are allowed only for the kinds listed
    /// here.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub kinds: Vec<String>,
    /// The service account whose permissions the source has (`namespace/name`). The source can
    /// create, update or delete only objects that the account can. Roles require the verb
    /// `escalate`, and role bindings require `bind`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<String>,
    /// The Secret with the credentials for the remote (`namespace/name`): `username` and
    /// `password`, or `identity` (a private SSH key) and `known_hosts`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<String>,
    /// The sources that this source depends on. A new commit is applied once each of them has
    /// applied its latest commit and is healthy. A dependency with the same repository and
    /// reference must have seen the same commit. The applied commit is never blocked. Applies only
    /// to sources defined by a `GitSource` in Git. A unit has the units that its `.mainstay.yaml`
    /// names.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub depends_on: Vec<String>,
    /// Whether to stop applying new commits from the source. Its objects keep running.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub suspend: bool,
}

impl GitSourceSpec {
    /// The host and the path of the repository, which are the same for its HTTPS and SSH URLs.
    pub fn repository(&self) -> (&str, &str) {
        let rest = self.url.split_once("://").map_or(self.url.as_str(), |(_, rest)| rest);
        let separators: &[char] = if rest.len() < self.url.len() { &['/'] } else { &['/', ':'] };
        let (authority, path) = rest.split_once(separators).unwrap_or((rest, ""));
        let host = authority.rsplit('@').next().unwrap_or_default();
        (host, path.trim_matches('/').trim_end_matches(".git"))
    }
}

/// The deadline for commits that change a path.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct PathDeadline {
    /// A directory or file in the repository. For each file, the most specific path applies.
    pub path: String,
    /// The deadline for the objects under the path to become healthy, in seconds.
    pub seconds: i64,
}

impl PathDeadline {
    /// The error in the path or the seconds, if any.
    pub fn problem(&self) -> Option<String> {
        match (self.path.trim_matches('/').is_empty(), self.seconds > 0) {
            (true, _) => Some(
                "path: must be a directory or file; use deadlineSeconds for the whole repository"
                    .to_owned(),
            ),
            (_, false) => Some(format!("seconds: must be greater than 0, got {}", self.seconds)),
            (false, true) => None,
        }
    }
}

/// The signatures that commits require.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", deny_unknown_fields, default)]
pub struct VerifySpec {
    /// The commits that must be signed.
    pub mode: VerifyMode,
    /// The allowed SSH signers, in OpenSSH's `allowed_signers` format: `ann@example.org ssh-ed25519
    /// AAAA…`. Supports `valid-after`, `valid-before` and `namespaces`.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub allowed_signers: String,
    /// Revoked SSH keys, one public key per line.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub revoked_keys: String,
    /// ASCII-armored OpenPGP public keys of the signers. Requires `gpg` on the servers.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub pgp_keys: String,
    /// The full ID of the latest commit that does not require a signature. Earlier commits do not
    /// require one either.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub since: Option<String>,
    /// Whether a commit requires approval by a second key: a signed empty commit on top of it, or a
    /// signed merge.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub approval: bool,
}

impl VerifySpec {
    /// The error in the settings for this reference, if any.
    pub fn problem(&self, reference: &GitReference) -> Option<&'static str> {
        let lacks_tag = self.mode == VerifyMode::Tag && reference.tag.is_none();
        lacks_tag.then_some("may be 'tag' only when reference.tag is set")
    }
}

/// The commits that must be signed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum VerifyMode {
    /// All commits since the applied commit.
    #[default]
    All,
    /// The latest commit, whose signature covers the commits before it.
    Head,
    /// The tracked tag (`reference.tag`, an annotated tag), whose signature covers all its commits.
    Tag,
}

/// A branch, tag or commit. At most one may be set. Defaults to the remote's HEAD.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitReference {
    /// A branch, such as `main`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub branch: Option<String>,
    /// A tag, such as `v1.2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tag: Option<String>,
    /// A full commit ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
}

/// The limits on deletions without a `Prune-Approved:` trailer.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PruneSpec {
    /// The maximum percentage of the live objects that one commit may delete. Defaults to 50.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub share_percent_max: Option<u32>,
    /// Whether to keep objects when their files are deleted.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub disabled: bool,
}

/// The state of a source on the remote and in the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceStatus {
    /// The full ID of the latest commit on the remote.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_commit: Option<String>,
    /// The full ID of the latest commit that the cluster accepted. For a source with units, the
    /// latest commit that all units have checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub admitted_commit: Option<String>,
    /// The full ID of the latest commit that the cluster rejected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub refused_commit: Option<String>,
    /// The reasons why the latest commit was rejected, or the warnings for the applied commit.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
    /// The deadline for the applied commit to become healthy, in seconds, if the commit or its
    /// paths set one. Set only for sources defined by a `GitSource` in Git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline_seconds: Option<i64>,
    /// The state against which the latest commit was validated. Set only for sources defined by a
    /// `GitSource` in Git.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub judged: Option<GitSourceJudged>,
    /// The total and ready number of units, for a source with units.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub units: Option<GitSourceUnits>,
    /// The time at which the cluster first saw `observedCommit`, in milliseconds since the Unix
    /// epoch. Fetches that find no new commit are not recorded, so that an idle cluster writes
    /// nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_fetch_at: Option<i64>,
    /// `SourceReady` reports whether the remote is reachable, or why not. `Ready` reports whether
    /// the latest commit is applied and healthy, and is set only for sources defined by a
    /// `GitSource` in Git.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub conditions: Vec<Condition>,
}

impl GitSourceStatus {
    /// Records the latest commit on the remote.
    pub fn observe(&mut self, tip: &CommitId, at: Timestamp) {
        let tip = Some(tip.to_string());
        if self.observed_commit != tip {
            self.last_fetch_at = Some(at.0);
        }
        self.observed_commit = tip;
    }
}

/// The state against which a commit was validated. If the source or the roles of its service
/// account have changed since, the commit is validated again.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct GitSourceJudged {
    /// The generation of the source.
    pub generation: i64,
    /// The revision of the cluster state.
    pub revision: u64,
    /// The full ID of the commit.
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
            check.forbidden("spec.reference", "may specify only one of branch, tag and commit");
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
        if spec.helm.is_some() && spec.is_by_unit() {
            check.forbidden(
                "spec.helm",
                "a Helm chart cannot be split into units: remove spec.atomic",
            );
        }
        let wrong = |deadline: &PathDeadline| deadline.problem();
        if let Some(why) = spec.deadlines.iter().find_map(wrong) {
            check.forbidden("spec.deadlines", &why);
        }
        if let Some(why) = spec.health_check_exprs.iter().find_map(HealthCheckExpr::problem) {
            check.forbidden("spec.healthCheckExprs", &why);
        }
        let name = self.metadata.name.clone().unwrap_or_default();
        if name.len() > SOURCE_NAME_MAX {
            let why = format!("must have at most {SOURCE_NAME_MAX} characters");
            check.invalid("metadata.name", &name, &why);
        }
        if spec.depends_on.contains(&name) {
            check.forbidden("spec.dependsOn", "may not refer to the source itself");
        }
    }
}

/// The action to take when the rollout of a commit fails.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum OnFailure {
    /// The cluster applies a revert of the commit and pushes it.
    #[default]
    Revert,
    /// The cluster applies a revert of the commit but does not push it.
    Hold,
    /// The failed commit stays applied; an operator decides what to do.
    Ignore,
}
