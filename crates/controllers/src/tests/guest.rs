use std::collections::BTreeSet;

use delivery::{
    admit,
    candidate::{Candidate, Facts},
    rollback, source_order, unpushed,
};
use expect_test::{Expect, expect};
use kinds::{Commit, CommitSpec, CommitState, GitSource, GitSourceSpec, RevertState};
use model::{CommitId, CommitName, GroupKind, Key, Object};
use render::Manifests;
use serde_json::json;
use state::{Command, Expect as Expects, MAIN_SOURCE, Op, OutboxItem, Outcome, Part};

use super::world::World;

pub(super) const MAP: &str =
    "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: m, namespace: team}\n";

/// A cluster whose main source has one `GitSource`, `team`.
pub(super) fn world(spec: serde_json::Value) -> World {
    let mut world = World::new();
    let source = json!({
        "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": "team" },
        "spec": spec,
    });
    let namespace = |name: &str| json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } });
    world.commit('a', vec![source, namespace("team"), namespace("other")], None);
    world
}

fn spec_of(world: &World) -> GitSourceSpec {
    world.view().get::<GitSource>("", "team").map(|s| s.spec.clone()).unwrap_or_default()
}

/// A commit of a source with these files, compared with State.
pub(super) fn candidate(
    world: &World,
    source: &str,
    digit: char,
    files: &[(&str, &str)],
) -> Candidate {
    saying(world, source, digit, files, &[])
}

/// A commit of a source whose message has these trailers.
pub(super) fn saying(
    world: &World,
    source: &str,
    digit: char,
    files: &[(&str, &str)],
    trailers: &[(&str, &str)],
) -> Candidate {
    with_parents(
        world,
        CommitSpec { source: source.to_owned(), ..CommitSpec::default() },
        digit,
        files,
        trailers,
    )
}

/// As [`saying`], for a commit whose parent is the applied commit.
pub(super) fn child(
    world: &World,
    source: &str,
    digit: char,
    files: &[(&str, &str)],
    trailers: &[(&str, &str)],
) -> Candidate {
    let parents = world.view().head_of(source).map(|head| head.commit.to_string());
    let spec = CommitSpec {
        source: source.to_owned(),
        parents: Vec::from_iter(parents),
        ..CommitSpec::default()
    };
    with_parents(world, spec, digit, files, trailers)
}

fn with_parents(
    world: &World,
    spec: CommitSpec,
    digit: char,
    files: &[(&str, &str)],
    trailers: &[(&str, &str)],
) -> Candidate {
    let mut manifests = Manifests::default();
    let mut touched = BTreeSet::new();
    for (path, text) in files {
        manifests.put(render::render_file(path, text.as_bytes()).into(), &mut touched);
    }
    let facts = Facts {
        per_commit: Default::default(),
        commit: CommitId::parse(&digit.to_string().repeat(40)).unwrap(),
        spec,
        trailers: trailers.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect(),
        seen_at: world.now,
    };
    admit::candidate(world.view(), &spec_of(world), facts, &manifests, None, Vec::new())
}

pub(super) fn problems(candidate: &Candidate) -> String {
    candidate.problems.iter().map(|problem| format!("{problem}\n")).collect()
}

/// The problems of a commit of the source.
fn check(spec: serde_json::Value, files: &[(&str, &str)], expect: Expect) {
    expect.assert_eq(&problems(&candidate(&world(spec), "team", 'b', files)));
}

pub(super) fn take(world: &mut World, candidate: &Candidate) {
    assert_eq!(problems(candidate), "");
    let commands = admit::admit(world.view(), candidate, world.now).unwrap();
    done(world, commands);
}

pub(super) fn done(world: &mut World, commands: Vec<Command>) {
    for command in commands {
        let outcomes = world.apply(vec![command]);
        assert!(matches!(outcomes[..], [Outcome::Done(_)]), "{outcomes:?}");
    }
}

pub(super) fn ready(world: &World) -> String {
    let source = world.view().get::<GitSource>("", "team").unwrap();
    let ready = source.status.conditions.iter().find(|c| c.type_ == "Ready");
    ready.map(|c| format!("{} {}: {}", c.status, c.reason, c.message)).unwrap_or_default()
}

pub(super) fn map(name: &str) -> Key {
    Key::new(GroupKind::new("", "ConfigMap"), "team", name)
}

#[test]
fn source_is_limited_to_its_allowed_namespaces_and_kinds() {
    let url = "https://example.org/team.git";
    let elsewhere = MAP.replace("namespace: team", "namespace: other");
    let role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: r}\n";
    check(json!({ "url": url }), &[("a.yaml", MAP), ("b.yaml", &elsewhere)], expect![""]);
    let narrow = json!({ "url": url, "namespaces": ["team"] });
    check(
        narrow.clone(),
        &[("a.yaml", MAP), ("b.yaml", &elsewhere), ("c.yaml", role)],
        expect![[r#"
            b.yaml:1: source team is restricted to namespaces team and cannot contain objects in other
            c.yaml:1: source team is restricted to namespaces team: add ClusterRole to its spec.kinds to allow this cluster-scoped object
        "#]],
    );
    let source = "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {name: more}\n\
                  spec: {url: https://example.org/more.git}\n";
    check(
        json!({ "url": url, "kinds": ["Deployment", "GitSource"] }),
        &[("a.yaml", MAP), ("b.yaml", source)],
        expect![[r#"
            a.yaml:1: source team is only allowed to contain Deployment, GitSource, not ConfigMap
            b.yaml:1: only source main can define other sources
        "#]],
    );
    let main = source.replace("more}", "main}");
    let found = candidate(&world(narrow), "main", 'b', &[("m.yaml", &main)]);
    expect![[r#"
        m.yaml:1: the name main is reserved for the source in the server configuration
    "#]]
    .assert_eq(&problems(&found));
}

#[test]
fn source_is_limited_by_the_rbac_of_its_service_account() {
    let mut world = world(json!({
        "url": "https://example.org/team.git", "serviceAccount": "team/deployer",
    }));
    let role = "apiVersion: rbac.authorization.k8s.io/v1\nkind: Role\n\
                metadata: {name: r, namespace: team}\n\
                rules: [{apiGroups: [''], resources: [secrets], verbs: [get]}]\n";
    let files = [("a.yaml", MAP), ("r.yaml", role)];
    let refused = problems(&candidate(&world, "team", 'b', &files));
    expect![[r#"
        a.yaml:1: system:serviceaccount:team:deployer is not allowed to create ConfigMap team/m: bind it to a role with that permission
        r.yaml:1: system:serviceaccount:team:deployer is not allowed to create Role team/r: bind it to a role with that permission
    "#]]
    .assert_eq(&refused);
    world.put(json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role",
        "metadata": { "name": "deployer", "namespace": "team" },
        "rules": [{ "apiGroups": ["", "rbac.authorization.k8s.io"], "verbs": ["create", "update"],
                    "resources": ["configmaps", "roles"] }],
    }));
    world.put(json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "RoleBinding",
        "metadata": { "name": "deployer", "namespace": "team" },
        "roleRef": { "apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "deployer" },
        "subjects": [{ "kind": "ServiceAccount", "name": "deployer", "namespace": "team" }],
    }));
    let refused = problems(&candidate(&world, "team", 'b', &files));
    expect![[r#"
        r.yaml:1: system:serviceaccount:team:deployer is not allowed to escalate Role team/r, which grants permissions that the service account does not have: grant fewer permissions
    "#]]
    .assert_eq(&refused);
    let first =
        candidate(&world, "team", 'b', &[("a.yaml", MAP), ("b.yaml", &MAP.replace("m,", "more,"))]);
    take(&mut world, &first);
    let next = candidate(&world, "team", 'c', &[("a.yaml", MAP)]);
    expect![[r#"
        system:serviceaccount:team:deployer is not allowed to delete ConfigMap team/more: bind it to a role with that permission
    "#]]
    .assert_eq(&problems(&next));
}

#[test]
fn source_cannot_bind_roles_beyond_its_service_account() {
    const RBAC: &str = "rbac.authorization.k8s.io";
    let mut world = world(json!({
        "url": "https://example.org/team.git", "serviceAccount": "team/deployer",
    }));
    let object = |kind: &str, name: &str, mut value: serde_json::Value| {
        value["apiVersion"] = format!("{RBAC}/v1").into();
        value["kind"] = kind.into();
        value["metadata"] = json!({ "name": name, "namespace": "team" });
        value
    };
    let role = |name: &str, verbs: &[&str], resources: &[&str]| {
        let rule = json!({ "apiGroups": ["", RBAC], "verbs": verbs, "resources": resources });
        object("Role", name, json!({ "rules": [rule] }))
    };
    let binding = |name: &str, role: &str| {
        let subject = json!({ "kind": "ServiceAccount", "name": "deployer", "namespace": "team" });
        let role = json!({ "apiGroup": RBAC, "kind": "Role", "name": role });
        object("RoleBinding", name, json!({ "roleRef": role, "subjects": [subject] }))
    };
    world.put(role("deployer", &["create"], &["roles", "rolebindings", "pods"]));
    world.put(role("root", &["*"], &["*"]));
    world.put(binding("deployer", "deployer"));
    let refused = |role_name: &str| {
        let own = role("own", &["create"], &["pods"]).to_string();
        let bound = binding("b", role_name).to_string();
        problems(&candidate(&world, "team", 'b', &[("r.yaml", &own), ("b.yaml", &bound)]))
    };
    assert_eq!(refused("own"), "");
    assert_eq!(refused("deployer"), "");
    assert!(
        refused("root").contains("is not allowed to bind Role team/root, which grants permissions")
    );
    assert!(
        refused("later").contains("is not allowed to bind Role team/later, which does not exist")
    );
}

#[test]
fn object_can_belong_to_only_one_source() {
    let mut world = world(json!({ "url": "https://example.org/team.git" }));
    let first = candidate(&world, "team", 'b', &[("a.yaml", MAP)]);
    take(&mut world, &first);
    assert_eq!(world.view().origin(&map("m")).unwrap().location(), "team:a.yaml:1");
    let second = candidate(&world, "main", 'c', &[("apps/m.yaml", MAP)]);
    expect![""].assert_eq(
        &problems(&second)
            .lines()
            .filter(|l| l.contains("held"))
            .map(|l| format!("{l}\n"))
            .collect::<String>(),
    );
    // State decides in the end, as two sources may be read at the same time.
    let forced = Candidate { problems: Vec::new(), deletes: Vec::new(), ..second };
    let commands = admit::admit(world.view(), &forced, world.now).unwrap();
    let outcomes = world.apply(commands);
    assert!(matches!(outcomes[..], [Outcome::Refused(_)]), "{outcomes:?}");
}

#[test]
fn each_source_prunes_only_its_own_objects() {
    let mut world = world(json!({ "url": "https://example.org/team.git" }));
    let two = MAP.replace("name: m,", "name: two,");
    let both = candidate(&world, "team", 'b', &[("a.yaml", MAP), ("b.yaml", &two)]);
    take(&mut world, &both);
    assert_eq!(world.view().head_of("team").unwrap().commit, both.commit);
    let one = candidate(&world, "team", 'c', &[("a.yaml", MAP)]);
    assert_eq!((problems(&one), &one.deletes[..]), (String::new(), &[map("two")][..]));
    take(&mut world, &one);
    assert!(world.view().object(&map("two")).is_none());
    // A commit of the main source does not change the objects of other sources, until it removes
    // their source.
    let source = "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {name: team}\n\
                  spec: {url: https://example.org/team.git}\n";
    let spaces = "apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n---\n\
                  apiVersion: v1\nkind: Namespace\nmetadata: {name: other}\n";
    let kept = candidate(&world, "main", 'd', &[("s.yaml", source), ("n.yaml", spaces)]);
    assert_eq!((problems(&kept), kept.deletes.len()), (String::new(), 0));
    let gone = candidate(&world, "main", 'd', &[("n.yaml", spaces)]);
    assert_eq!(gone.deletes.len(), 2, "{:?}", gone.deletes);
    take(&mut world, &gone);
    assert!(world.view().object(&map("m")).is_none());
    assert!(world.view().head_of("team").is_none());
}

#[test]
fn objects_of_a_deleted_source_are_kept_when_pruning_is_disabled() {
    let spec = json!({ "url": "https://example.org/team.git", "prune": { "disabled": true } });
    let mut world = world(spec);
    let first = candidate(&world, "team", 'b', &[("a.yaml", MAP)]);
    take(&mut world, &first);
    let spaces = "apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n---\n\
                  apiVersion: v1\nkind: Namespace\nmetadata: {name: other}\n";
    let gone = candidate(&world, "main", 'd', &[("n.yaml", spaces)]);
    // The deletion of a source follows the policy of the main source, not of the deleted one.
    let gone = Candidate { deletes: vec![Key::of::<GitSource>("", "team")], ..gone };
    take(&mut world, &gone);
    assert!(world.view().object(&map("m")).is_some());
    assert!(world.view().origin(&map("m")).is_none());
}

#[test]
fn source_ready_condition_reflects_its_latest_commit() {
    let mut world = world(json!({ "url": "https://example.org/team.git", "deadlineSeconds": 60 }));
    let web = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web, namespace: team}\n\
               spec:\n  selector: {matchLabels: {app: web}}\n  template:\n    \
               metadata: {labels: {app: web}}\n    spec: {containers: [{name: web, image: 'web:1'}]}\n";
    let first = candidate(&world, "team", 'b', &[("web.yaml", web)]);
    take(&mut world, &first);
    world.settle();
    let condition = ready(&world);
    assert!(
        condition.starts_with("False Progressing: 0 of 1 workloads are ready; Deployment"),
        "{condition}"
    );
    // The commit of the main source is not affected.
    let main = world.view().get::<Commit>("", &"a".repeat(40)).unwrap();
    assert_eq!(main.status.message, "0 workloads are ready");
    world.now = world.now.plus_seconds(61);
    world.settle();
    let condition = ready(&world);
    assert!(condition.starts_with("False DeadlineExceeded"), "{condition}");
    let bad = candidate(&world, "team", 'c', &[("web.yaml", "kind: Deployment\n")]);
    let commands = admit::refuse(world.view(), &bad, bad.problems.clone(), world.now).unwrap();
    done(&mut world, commands);
    world.settle();
    let condition = ready(&world);
    assert!(
        condition.starts_with("False Refused: ccccccc was rejected: web.yaml:1"),
        "{condition}"
    );
    let is_news = |commit: &CommitId| admit::is_news(world.view(), "team", commit, world.now);
    assert!(!is_news(&bad.commit));
    assert!(is_news(&CommitId::parse(&"d".repeat(40)).unwrap()));
    let nothing = candidate(&world, "team", 'd', &[("a.yaml", MAP), ("web.yaml", "")]);
    take(&mut world, &nothing);
    world.settle();
    assert_eq!(ready(&world), "True Healthy: 0 workloads are ready");
}

/// An applied commit is revalidated when its source or the permissions of its account change; it
/// stays applied regardless of the result.
#[test]
fn commit_is_revalidated_when_source_policy_or_rbac_changes() {
    let url = "https://example.org/team.git";
    let mut world = world(json!({ "url": url }));
    let first = candidate(&world, "team", 'b', &[("a.yaml", MAP)]);
    let is_news = |world: &World| admit::is_news(world.view(), "team", &first.commit, world.now);
    let says = |world: &mut World, spec: serde_json::Value| {
        let mut source = world.view().get::<GitSource>("", "team").unwrap().clone();
        source.spec = serde_json::from_value(spec).unwrap();
        let (object, expect) = (Object::of(&source).unwrap(), Expects::Any);
        done(world, vec![Command::Write(vec![Op::Put { object, expect, part: Part::Main }])]);
    };
    assert!(is_news(&world));
    take(&mut world, &first);
    assert!(!is_news(&world));
    says(&mut world, json!({ "url": url, "kinds": ["Secret"] }));
    assert!(is_news(&world));
    let judge = |world: &mut World| {
        let again = candidate(world, "team", 'b', &[("a.yaml", MAP)]);
        let commands = match again.problems.is_empty() {
            true => admit::admit(world.view(), &again, world.now),
            false => admit::refuse(world.view(), &again, again.problems.clone(), world.now),
        };
        done(world, commands.unwrap());
        world.settle();
        assert!(!is_news(world));
        ready(world)
    };
    let condition = judge(&mut world);
    assert!(
        condition
            .contains("a.yaml:1: source team is only allowed to contain Secret, not ConfigMap"),
        "{condition}"
    );
    assert!(world.view().object(&map("m")).is_some());
    says(&mut world, json!({ "url": url, "serviceAccount": "team/deployer" }));
    world.settle();
    assert!(is_news(&world));
    assert_eq!(judge(&mut world), "True Healthy: 0 workloads are ready");
    let more = [("a.yaml", MAP), ("b.yaml", "apiVersion: v1\nkind: Pod\n")];
    let refused = candidate(&world, "team", 'c', &more);
    let commands = admit::refuse(world.view(), &refused, Vec::new(), world.now).unwrap();
    done(&mut world, commands);
    let is_news = |world: &World| admit::is_news(world.view(), "team", &refused.commit, world.now);
    assert!(!is_news(&world));
    let role = json!({
        "apiVersion": "rbac.authorization.k8s.io/v1", "kind": "Role",
        "metadata": { "name": "r", "namespace": "team" }, "rules": [],
    });
    let (object, expect) = (Object::from_value(&role).unwrap(), Expects::Any);
    let put = Op::Put { object, expect, part: Part::Main };
    done(&mut world, vec![Command::Write(vec![put])]);
    assert!(is_news(&world));
}

/// In an older log the commit of another source is recorded as its `GitSource`.
#[test]
fn legacy_log_entry_with_a_git_source_record_updates_only_its_status() {
    let mut world = world(json!({ "url": URL }));
    let mut record = world.view().get::<GitSource>("", "team").unwrap().clone();
    record.spec.url = "https://example.org/another.git".to_owned();
    record.status.admitted_commit = Some(id('b').to_string());
    let adopt = json!({ "adopt": {
        "source": "team", "commit": id('b'), "base": null, "record": record, "upserts": [],
        "deletes": [], "part": 0, "parts": 1,
    } });
    done(&mut world, vec![serde_json::from_value(adopt).unwrap()]);
    let source = world.view().get::<GitSource>("", "team").unwrap();
    assert_eq!(source.status.admitted_commit.as_deref(), Some(id('b').as_str()));
    assert_eq!(source.spec.url, URL, "what it follows only the main source says");
    assert_eq!(world.view().head_of("team").unwrap().commit, id('b'));
    world.settle();
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// In an older log a command without a source belongs to the main source.
#[test]
fn legacy_log_entry_without_a_source_defaults_to_main() {
    let record = Object::of(&Commit::named(&"a".repeat(40))).unwrap();
    let text = json!({ "adopt": {
        "commit": "a".repeat(40), "base": null, "record": record.value(), "upserts": [],
        "deletes": [], "part": 0, "parts": 1,
    } });
    let Command::Adopt(adopt) = serde_json::from_value(text).unwrap() else { panic!("no Adopt") };
    assert_eq!(adopt.source, "main");
}

pub(super) const URL: &str = "https://example.org/team.git";

pub(super) fn web(image: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: web, namespace: team}}\n\
         spec:\n  selector: {{matchLabels: {{app: web}}}}\n  template:\n    \
         metadata: {{labels: {{app: web}}}}\n    \
         spec: {{containers: [{{name: web, image: '{image}'}}]}}\n"
    )
}

/// A cluster with a node, on which the team's commit `b` is healthy.
fn running(spec: serde_json::Value) -> World {
    let mut world = world(spec);
    world.node("n", "8", "8Gi");
    let first = candidate(&world, "team", 'b', &[("web.yaml", &web("web:1"))]);
    take(&mut world, &first);
    world.roll();
    assert_eq!(ready(&world), "True Healthy: 1 workload is ready");
    world
}

/// The same cluster, one minute after the team's commit `c` failed to come up.
pub(super) fn failed(spec: serde_json::Value, trailers: &[(&str, &str)]) -> World {
    let mut world = running(spec);
    let next = saying(&world, "team", 'c', &[("web.yaml", &web("web:2"))], trailers);
    take(&mut world, &next);
    world.settle();
    world.live(61);
    world.settle();
    world
}

pub(super) fn id(digit: char) -> CommitId {
    CommitId::parse(&digit.to_string().repeat(40)).unwrap()
}

pub(super) fn named(digit: char) -> CommitName {
    CommitName::new("team", &id(digit))
}

fn due(world: &World) -> Vec<String> {
    world.view().due_reverts().map(|(_, name)| name.to_string()).collect()
}

/// Applies the rollback `9` of the failed commit `c`, as the leader does.
pub(super) fn goes_back(world: &mut World) {
    assert_eq!(rollback::due(world.view(), "team"), Some(&named('c')));
    let bad = named('c').to_string();
    let files = [("web.yaml", &*web("web:1"))];
    let mut revert = child(world, "team", '9', &files, &[("Mainstay-Reverts", &bad)]);
    let (commit, reverts) = (id('9').to_string(), Some(id('c').to_string()));
    let entry = kinds::UnpushedCommit { id: commit, reverts, ..Default::default() };
    revert.unpushed = unpushed::extended(world.view(), "team", &id('c'), entry);
    take(world, &revert);
    world.roll();
}

/// The failure of one source must not revert the main source or a third one.
#[test]
fn a_failed_rollout_of_another_source_is_rolled_back_once() {
    let mut world = failed(json!({ "url": URL, "deadlineSeconds": 60, "path": "apps" }), &[]);
    assert_eq!(due(&world), [format!("team.{}", id('c'))]);
    assert_eq!(rollback::due(world.view(), MAIN_SOURCE), None);
    goes_back(&mut world);
    assert_eq!(rollback::due(world.view(), "team"), None, "once is enough");
    assert!(due(&world).is_empty());
    let condition = ready(&world);
    assert!(condition.starts_with("False DeadlineExceeded: Deployment team/web"), "{condition}");
    assert!(
        condition.ends_with("rolled back by 9999999, which has not been pushed yet"),
        "{condition}"
    );
    assert!(!admit::is_news(world.view(), "team", &id('c'), world.now));
    assert_eq!(world.get_commit('a').status.state, CommitState::Healthy);
    let push = unpushed::next_push(world.view(), "team").unwrap();
    let branch = format!("mainstay/revert/team.{}", id('c'));
    assert_eq!((&push.base, &push.commit, &push.proposal), (&id('c'), &id('9'), &branch));
    let commands =
        unpushed::rejected(world.view(), "team", &push, "protected", Some(&push.proposal));
    done(&mut world, commands);
    world.settle();
    assert_eq!(unpushed::next_push(world.view(), "team"), None);
    let condition = ready(&world);
    assert!(condition.contains("was not pushed (protected): merge the branch"), "{condition}");
    assert_eq!(world.messages("RevertNotPushed").len(), 1);
}

#[test]
fn previously_failed_content_is_refused_without_a_retry_trailer() {
    let mut world = failed(json!({ "url": URL, "deadlineSeconds": 60 }), &[]);
    goes_back(&mut world);
    let files = [("elsewhere.yaml", &*web("web:2"))];
    let again = candidate(&world, "team", 'd', &files);
    let problem = problems(&again);
    assert!(
        problem.starts_with("has the same content as ccccccc, whose rollout failed"),
        "{problem}"
    );
    let commands = admit::refuse(world.view(), &again, again.problems.clone(), world.now).unwrap();
    done(&mut world, commands);
    let main = candidate(&world, MAIN_SOURCE, 'd', &files);
    assert!(main.repeats.is_none(), "it failed as the team's");
    let wanted = saying(&world, "team", 'e', &files, &[("Retry-Failed", "yes")]);
    take(&mut world, &wanted);
    world.roll();
    assert_eq!(ready(&world), "True Healthy: 1 workload is ready");
    assert_eq!(world.view().head_of("team").unwrap().commit, id('e'));
    // Content that has been healthy since is not treated as failed.
    let next = candidate(&world, "team", 'f', &[("web.yaml", &web("web:3"))]);
    take(&mut world, &next);
    assert_eq!(problems(&candidate(&world, "team", '1', &files)), "");
}

/// After a policy change the failed commit is revalidated: it is rejected, keeps the record of its
/// failure, and is not applied.
#[test]
fn editing_a_source_does_not_reapply_its_failed_commit() {
    let mut world = failed(json!({ "url": URL, "deadlineSeconds": 60 }), &[]);
    goes_back(&mut world);
    let mut source = world.view().get::<GitSource>("", "team").unwrap().clone();
    source.spec.interval_seconds = Some(7);
    let (object, expect) = (Object::of(&source).unwrap(), Expects::Any);
    done(&mut world, vec![Command::Write(vec![Op::Put { object, expect, part: Part::Main }])]);
    assert!(admit::is_news(world.view(), "team", &id('c'), world.now));
    let again = candidate(&world, "team", 'c', &[("web.yaml", &web("web:2"))]);
    let commands = admit::refuse(world.view(), &again, again.problems.clone(), world.now).unwrap();
    done(&mut world, commands);
    world.settle();
    assert!(!admit::is_news(world.view(), "team", &id('c'), world.now));
    assert!(world.view().commit(&named('c')).unwrap().status.failure.is_some());
    assert!(unpushed::next_push(world.view(), "team").is_some(), "its revert is still due");
}

#[test]
fn on_failure_trailer_overrides_the_on_failure_policy_of_the_source() {
    for (policy, trailer, expected) in [
        ("hold", None, Some(RevertState::Held)),
        ("ignore", None, None),
        ("hold", Some("revert"), Some(RevertState::Due)),
        ("revert", Some("ignore"), None),
    ] {
        let spec = json!({ "url": URL, "deadlineSeconds": 60, "onFailure": policy });
        let trailers: Vec<_> = trailer.iter().map(|value| ("On-Failure", *value)).collect();
        let world = failed(spec, &trailers);
        let bad = rollback::due(world.view(), "team").and_then(|bad| world.view().commit(bad));
        let revert = bad.and_then(|bad| Some(bad.status.failure.as_ref()?.revert));
        assert_eq!(revert, expected, "{policy} {trailer:?}");
        assert!(ready(&world).starts_with("False DeadlineExceeded"), "{}", ready(&world));
    }
}

#[test]
fn deleting_a_source_removes_its_commits_and_pending_reverts() {
    let mut world = failed(json!({ "url": URL, "deadlineSeconds": 60 }), &[]);
    let spaces = "apiVersion: v1\nkind: Namespace\nmetadata: {name: team}\n---\n\
                  apiVersion: v1\nkind: Namespace\nmetadata: {name: other}\n";
    let gone = candidate(&world, MAIN_SOURCE, 'd', &[("n.yaml", spaces)]);
    take(&mut world, &gone);
    world.settle();
    assert_eq!((due(&world).len(), world.view().commits_of("team").count()), (0, 0));
}

/// A hook of one source must not block the objects of another.
#[test]
fn hooks_of_another_source_run_with_its_commits() {
    let mut world = running(json!({ "url": URL }));
    let hook = "apiVersion: batch/v1\nkind: Job\nmetadata:\n  name: migrate\n  namespace: team\n  \
                annotations: {mainstay.io/hook: PreSync}\nspec:\n  template:\n    spec: \
                {restartPolicy: Never, containers: [{name: c, image: migrate}]}\n";
    let files = [("web.yaml", &*web("web:2")), ("hook.yaml", hook)];
    let next = candidate(&world, "team", 'c', &files);
    take(&mut world, &next);
    world.roll();
    let message = world.view().commit(&named('c')).unwrap().status.message.clone();
    assert!(message.contains("waiting for the PreSync hook Job team/migrate"), "{message}");
    assert_eq!(world.get_commit('a').status.state, CommitState::Healthy);
    let image = |world: &World| {
        let pods = world.all::<k8s_openapi::api::core::v1::Pod>().into_iter();
        let images = pods.map(|(_, p)| p.spec.clone().unwrap().containers[0].image.clone());
        images.flatten().collect::<BTreeSet<_>>()
    };
    assert_eq!(image(&world), BTreeSet::from(["migrate".to_owned(), "web:1".to_owned()]));
    let pods = world.all::<k8s_openapi::api::core::v1::Pod>();
    let job = pods.iter().find(|(o, _)| o.key().name.starts_with("migrate")).unwrap();
    let key = job.0.key().clone();
    let status = k8s_openapi::api::core::v1::PodStatus {
        phase: Some("Succeeded".to_owned()),
        ..Default::default()
    };
    world.observe(&key, status, false);
    world.roll();
    assert!(image(&world).contains("web:2"), "{:?}", image(&world));
    assert!(ready(&world).starts_with("True Healthy"), "{}", ready(&world));
}

/// A cluster with two sources, of which the second depends on the first.
fn pair() -> World {
    let mut world = World::new();
    let source = |name: &str, spec: serde_json::Value| {
        json!({
            "apiVersion": "mainstay.io/v1", "kind": "GitSource", "metadata": { "name": name },
            "spec": spec,
        })
    };
    let team = source("team", json!({ "url": URL, "deadlineSeconds": 60 }));
    let app = json!({ "url": "https://example.org/app.git", "dependsOn": ["team"] });
    let space = json!({
        "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "team" },
    });
    world.commit('a', vec![team, source("app", app), space], None);
    world.node("n", "8", "8Gi");
    world.settle();
    world
}

fn sees(world: &mut World, name: &str, digit: char) {
    let mut source = world.view().get::<GitSource>("", name).unwrap().clone();
    source.status.observed_commit = Some(id(digit).to_string());
    let (object, expect) = (Object::of(&source).unwrap(), Expects::Any);
    done(world, vec![Command::Write(vec![Op::Put { object, expect, part: Part::Status }])]);
    world.settle();
}

#[test]
fn depends_on_blocks_new_commits_but_not_the_applied_one() {
    let mut world = pair();
    let waits = |world: &World, digit| {
        source_order::waits_for(world.view(), "app", &id(digit)).unwrap_or_default()
    };
    sees(&mut world, "app", '1');
    assert_eq!(
        waits(&world, '1'),
        "1111111 is waiting for source team, which has not applied a commit yet"
    );
    let app = world.view().get::<GitSource>("", "app").unwrap();
    let condition = app.status.conditions.iter().find(|c| c.type_ == "Ready").unwrap();
    assert_eq!(
        (condition.reason.as_str(), &condition.message),
        ("DependencyNotReady", &waits(&world, '1'))
    );
    assert!(!source_order::is_due(world.view(), "app", world.now));
    let first = candidate(&world, "team", 'b', &[("web.yaml", &web("web:1"))]);
    take(&mut world, &first);
    world.settle();
    let why = waits(&world, '1');
    assert!(why.starts_with("1111111 is waiting for source team, which is not healthy: 0 of 1"));
    world.roll();
    assert_eq!(waits(&world, '1'), "");
    assert!(source_order::is_due(world.view(), "app", world.now));
    let taken = candidate(&world, "app", '1', &[("m.yaml", MAP)]);
    take(&mut world, &taken);
    world.settle();
    assert!(!source_order::is_due(world.view(), "app", world.now));
    // A commit that was fetched but is not applied yet also counts.
    sees(&mut world, "team", 'c');
    assert!(waits(&world, '2').ends_with("whose latest commit is not applied"));
    let next = candidate(&world, "team", 'c', &[("web.yaml", &web("web:2"))]);
    take(&mut world, &next);
    world.settle();
    world.live(61);
    world.settle();
    goes_back(&mut world);
    // The source has failed: the next commit of the dependent source waits, and its applied commit
    // stays.
    assert!(waits(&world, '2').ends_with("whose latest commit is not applied"));
    assert_eq!(waits(&world, '1'), "");
    assert!(world.view().object(&map("m")).is_some());
}

#[test]
fn missing_or_cyclic_source_dependencies_are_refused_with_file_and_line() {
    let source = |name: &str, before: &str| {
        format!(
            "apiVersion: mainstay.io/v1\nkind: GitSource\nmetadata: {{name: {name}}}\n\
             spec: {{url: 'https://example.org/{name}.git', dependsOn: [{before}]}}\n"
        )
    };
    let check = |sources: &[(&str, &str)], expect: Expect| {
        let files: Vec<(String, String)> = sources
            .iter()
            .map(|(name, before)| (format!("{name}.yaml"), source(name, before)))
            .collect();
        let files: Vec<(&str, &str)> =
            files.iter().map(|(path, text)| (path.as_str(), text.as_str())).collect();
        expect.assert_eq(&problems(&candidate(&World::new(), MAIN_SOURCE, 'b', &files)));
    };
    check(&[("a", "main"), ("b", "a"), ("c", "'a', b")], expect![[""]]);
    check(
        &[("a", "x"), ("b", "b")],
        expect![[r#"
            a.yaml:1: spec.dependsOn: a depends on source x, which does not exist: add it
            b.yaml:4: spec.dependsOn: Forbidden: may not refer to the source itself
        "#]],
    );
    check(
        &[("a", "b"), ("b", "c"), ("c", "a"), ("d", "a")],
        expect![[r#"
            a.yaml:1: spec.dependsOn: a waits for b waits for c waits for a: dependency cycle between sources: remove one `dependsOn`
        "#]],
    );
}

/// A revert without a source's name, as in an older log, belongs to the main source.
#[test]
fn commit_name_serialization_is_backward_compatible() {
    let item = |item: &OutboxItem| serde_json::to_value(item).unwrap();
    let main = CommitName::new(MAIN_SOURCE, &id('b'));
    assert_eq!(item(&OutboxItem::Revert(main.clone())), json!({ "revert": "b".repeat(40) }));
    let read: OutboxItem = serde_json::from_value(json!({ "note": "b".repeat(40) })).unwrap();
    assert_eq!(read, OutboxItem::Note(main));
    let team = item(&OutboxItem::Revert(named('c')));
    assert_eq!(team, json!({ "revert": format!("team.{}", id('c')) }));
    assert_eq!(serde_json::from_value::<OutboxItem>(team).unwrap(), OutboxItem::Revert(named('c')));
    for wrong in ["", "team.", "team.abc", ".", &format!("main.{}", id('c'))] {
        assert_eq!(CommitName::parse(wrong), None, "{wrong}");
    }
}

/// A commit must not be accepted if one of its objects does not fit in the Raft log.
#[test]
fn object_too_large_for_the_raft_log_is_refused_with_file_and_line() {
    let mut world = world(json!({ "url": "https://git.example.org/team.git" }));
    let file = |letters: usize| format!("{MAP}data: {{a: {}}}\n", "x".repeat(letters));
    let letters = 1_048_000;
    let message = problems(&candidate(&world, "team", 'b', &[("m.yaml", &file(letters))]));
    let numbers: Vec<usize> = message.split([' ', ':']).filter_map(|w| w.parse().ok()).collect();
    let &[1, bytes, room] = &numbers[..] else { panic!("{message}") };
    let expect = format!(
        "m.yaml:1: ConfigMap team/m is {bytes} bytes, but only {room} fit in a Raft log entry: split it\n"
    );
    assert_eq!(message, expect);
    let fits = letters - (bytes - room);
    assert_ne!(problems(&candidate(&world, "team", 'b', &[("m.yaml", &file(fits + 1))])), "");
    let largest = candidate(&world, "team", 'b', &[("m.yaml", &file(fits))]);
    take(&mut world, &largest);
}

/// A fetch that finds nothing new must not write to the Raft log.
#[test]
fn last_fetch_time_is_written_only_when_the_tip_changes() {
    let mut world = World::new();
    let look = |world: &World, digit: char| {
        let tip = CommitId::parse(&digit.to_string().repeat(40)).unwrap();
        let url = "https://example.org/main.git".to_owned();
        let spec = GitSourceSpec { url, ..GitSourceSpec::default() };
        admit::update_source_status(world.view(), MAIN_SOURCE, &spec, Some(&tip), Ok(()), world.now)
            .unwrap()
    };
    for digit in ['a', 'b'] {
        let write = look(&world, digit).unwrap();
        done(&mut world, vec![write]);
        let seen_at = world.now.0;
        world.wait(60);
        assert_eq!(look(&world, digit), None);
        let source = world.view().get::<GitSource>("", MAIN_SOURCE).unwrap();
        assert_eq!(source.status.last_fetch_at, Some(seen_at));
    }
}
