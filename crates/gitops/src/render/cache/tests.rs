//! Tests of the render cache, against real repositories.

use std::{fs, path::Path, process::Command as Process};

use delivery::admit::{Candidate, admit};
use git::{Auth, Reference, Remote};
use kinds::GitSourceSpec;
use model::{RequestId, Timestamp};
use state::{ClusterConfig, Command, Entry, MAIN_SOURCE, Op, Outcome, State};

use super::*;
use crate::render::remote_bases::RemoteBases;
use crate::{
    validate::candidate::{CandidateInput, ReadPurpose, compare},
    verify::Verification,
};

const NOW: Timestamp = Timestamp(1_790_000_000_000);

fn git(dir: &Path, args: &[&str]) -> String {
    let output = Process::new("git")
        .args(["-c", "user.name=Ann", "-c", "user.email=ann@example.org"])
        .args(args)
        .current_dir(dir)
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().trim().to_owned()
}

pub(crate) fn map(name: &str, text: &str) -> String {
    format!(
        "apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: {name}\ndata:\n  text: {text}\n---\n"
    )
}

/// A repository, a mirror of it, and a State that accepts its commits.
pub(crate) struct World {
    dir: tempfile::TempDir,
    mirror: Mirror,
    known: Option<RenderedCommit>,
    state: State,
    entries: u128,
}

impl World {
    pub(crate) fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        git(dir.path(), &["init", "-q", "-b", "main", "repo"]);
        let url = format!("file://{}", dir.path().join("repo").display());
        let remote = Remote::new(url, Reference::Branch("main".into()), Auth::None).unwrap();
        let mirror = Mirror::open(dir.path().join("mirror"), remote).unwrap();
        let mut world = Self { dir, mirror, known: None, state: State::default(), entries: 0 };
        world.apply(vec![Command::Configure(ClusterConfig::with_id("test"))]);
        world
    }

    pub(crate) fn known(&self) -> &RenderedCommit {
        self.known.as_ref().unwrap()
    }

    pub(crate) fn mirror(&self) -> &Mirror {
        &self.mirror
    }

    pub(crate) fn view(&self) -> &View {
        self.state.view()
    }

    fn apply(&mut self, commands: Vec<Command>) {
        self.entries += 1;
        let outcomes = self.state.apply(Entry::new(RequestId(self.entries), NOW, commands));
        assert!(outcomes.iter().all(|o| matches!(o, Outcome::Done(_))), "{outcomes:?}");
        assert!(
            state::check(self.state.view())
                .iter()
                .all(|v| { v.severity == state::Severity::Untidy })
        );
    }

    fn candidate(&self, known: &RenderedCommit) -> Candidate {
        let (reader, spec) = (self.mirror.reader().unwrap(), GitSourceSpec::default());
        let input = CandidateInput {
            rendered: known,
            verification: Verification::default(),
            trailers: None,
            seen_at: NOW,
        };
        compare(&reader, self.state.view(), MAIN_SOURCE, &spec, input, &ReadPurpose::Changed)
            .unwrap()
    }

    /// Commits the files (`None` removes a file), reads the commit as a difference and whole, and
    /// accepts it when it has no problems.
    pub(crate) fn commit(&mut self, files: &[(&str, Option<String>)]) -> Candidate {
        let repo = self.dir.path().join("repo");
        for (path, content) in files {
            match content {
                Some(content) => {
                    fs::create_dir_all(repo.join(path).parent().unwrap()).unwrap();
                    fs::write(repo.join(path), content).unwrap();
                }
                None => fs::remove_file(repo.join(path)).unwrap(),
            }
        }
        git(&repo, &["add", "-A"]);
        git(
            &repo,
            &["commit", "-q", "--allow-empty", "-m", "Prune-Approved: yes\n\nPrune-Approved: yes"],
        );
        let tip = self.mirror.fetch(std::time::Duration::from_secs(60)).unwrap().tip;
        let fresh = RenderedCommit::read(&self.mirror, &tip, "", None, &Arc::default()).unwrap();
        let known =
            RenderedCommit::read(&self.mirror, &tip, "", self.known.clone(), &Arc::default())
                .unwrap();
        let (all, some) = (self.candidate(&fresh), self.candidate(&known));
        assert_eq!(some.problems, all.problems);
        assert_eq!(some.warnings, all.warnings);
        assert_eq!(some.counts, all.counts);
        self.known = Some(known);
        if all.problems.is_empty() {
            let view = self.state.view();
            let commands = admit(view, &some, NOW).unwrap();
            assert_eq!(commands, admit(view, &all, NOW).unwrap());
            commands.into_iter().for_each(|command| self.apply(vec![command]));
            self.known.as_mut().unwrap().admitted(&tip);
        }
        some
    }
}

/// The definition of the custom kind Plum; `spec` is the schema of its spec.
fn plums(spec: &str) -> String {
    format!(
        "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata: {{name: \
             plums.fruit.example}}\nspec:\n  group: fruit.example\n  scope: Namespaced\n  names: {{kind: \
             Plum, plural: plums, singular: plum, listKind: PlumList}}\n  versions:\n  - name: v1\n    \
             served: true\n    storage: true\n    schema: {{openAPIV3Schema: {{type: object, properties: \
             {{spec: {{type: object, properties: {spec}}}}}}}}}\n"
    )
}

fn plum(name: &str, spec: &str) -> String {
    format!(
        "apiVersion: fruit.example/v1\nkind: Plum\nmetadata: {{name: {name}}}\nspec: {spec}\n---\n"
    )
}

/// The rules of a definition apply to the objects of commits, including rules that compare with the
/// old object; an invalid rule rejects the commit that adds it.
#[test]
fn crd_validation_rules_apply_to_commits() {
    let mut world = World::new();
    let file = |text: String| Some(text);
    let ruled = |rule: &str| {
        let size = format!(
            "{{size: {{type: integer, x-kubernetes-validations: [{{rule: {rule:?}, message: \
                 grows}}]}}}}"
        );
        file(plums(&size))
    };
    let problems_of = |candidate: Candidate| -> Vec<String> {
        candidate.problems.iter().map(ToString::to_string).collect()
    };
    let wrong = problems_of(world.commit(&[("crd.yaml", ruled("self.nosuch()"))]));
    assert!(wrong[0].starts_with("crd.yaml:12: spec.validation"), "{wrong:?}");
    assert!(wrong[0].contains("undeclared reference to 'nosuch'"), "{wrong:?}");
    let small = world.commit(&[
        ("crd.yaml", ruled("self >= 2 && self >= oldSelf || self == 7")),
        ("a.yaml", file(plum("a", "{size: 3}"))),
    ]);
    assert_eq!(problems_of(small), [""; 0], "there is nothing to look back at");
    let shrinks = problems_of(world.commit(&[("a.yaml", file(plum("a", "{size: 2}")))]));
    assert_eq!(shrinks, ["a.yaml:1: spec.size: Invalid value: grows"]);
    assert_eq!(problems_of(world.commit(&[("a.yaml", file(plum("a", "{size: 5}")))])), [""; 0]);
    let alone = world.commit(&[
        ("crd.yaml", ruled("self > 5")),
        ("b.yaml", file(format!("# A comment.\n{}", plum("b", "{size: 1}")))),
    ]);
    let both =
        ["a.yaml:4: spec.size: Invalid value: grows", "b.yaml:5: spec.size: Invalid value: grows"];
    assert_eq!(problems_of(alone), both);
}

/// Policies apply to commits: those in State, and those that the commit itself adds with their
/// parameters. They also apply to deleted objects. A policy that only warns rejects no commit.
#[test]
fn admission_policies_apply_to_commits() {
    let mut world = World::new();
    let policy = |action: &str| {
        Some(format!(
            "apiVersion: admissionregistration.k8s.io/v1\nkind: ValidatingAdmissionPolicy\n\
                 metadata: {{name: short}}\nspec:\n  paramKind: {{apiVersion: v1, kind: ConfigMap}}\n  \
                 matchConstraints: {{resourceRules: [{{apiGroups: [\"\"], apiVersions: [v1], operations: \
                 [\"*\"], resources: [configmaps]}}]}}\n  validations:\n  - expression: >-\n      object == \
                 null ? oldObject.data.text != 'kept' : object.data.text.size() <= \
                 int(params.data.text)\n    message: too long\n---\napiVersion: admissionregistration.k8s.io/v1\nkind: \
                 ValidatingAdmissionPolicyBinding\nmetadata: {{name: short}}\nspec: {{policyName: short, \
                 validationActions: [{action}], paramRef: {{name: most, namespace: default, \
                 parameterNotFoundAction: Deny}}}}\n"
        ))
    };
    let lines =
        |list: &[model::Problem]| -> Vec<String> { list.iter().map(ToString::to_string).collect() };
    let (most, a) = (Some(map("most", "'9'")), |text: &str| Some(map("a", text)));
    let denied = "configmaps \"a\" is forbidden: ValidatingAdmissionPolicy 'short' with binding \
                      'short' denied request: too long";
    let brought = world.commit(&[
        ("policy.yaml", policy("Deny")),
        ("most.yaml", most.clone()),
        ("a.yaml", a("much-too-long")),
    ]);
    assert_eq!(lines(&brought.problems), [format!("a.yaml:1: {denied}")]);
    assert_eq!(lines(&world.commit(&[("a.yaml", a("kept"))]).problems), [""; 0]);
    let grows = Some(format!("# A comment.\n{}", map("a", "much-too-long")));
    let grown = world.commit(&[("a.yaml", grows.clone())]);
    assert_eq!(lines(&grown.problems), [format!("a.yaml:2: {denied}")]);
    let gone = world.commit(&[("a.yaml", None)]);
    assert_eq!(lines(&gone.problems), [format!("a.yaml:1: {denied}")]);
    let warned = world.commit(&[("policy.yaml", policy("Warn")), ("a.yaml", grows)]);
    assert_eq!(lines(&warned.problems), [""; 0]);
    let text = "a.yaml:2: Validation failed for ValidatingAdmissionPolicy 'short' with binding \
                    'short': too long";
    assert_eq!(lines(&warned.warnings), [text]);
    let other = policy("Deny").unwrap().replace("[configmaps]", "[plums]");
    let other = other
        .replace("name: short", "name: plums")
        .replace("policyName: short", "policyName: plums");
    let other = other.replace("apiGroups: [\"\"]", "apiGroups: [fruit.example]");
    let all = world.commit(&[
        ("crd.yaml", Some(plums("{}"))),
        ("plum.yaml", Some(plum("a", "{}"))),
        ("plums.yaml", Some(other)),
    ]);
    assert_eq!(all.problems.len(), 1, "the kind, its object and the policy come together");
    assert!(
        lines(&all.problems)[0].starts_with("plum.yaml:1: plums.fruit.example \"a\" is forbid")
    );
}

/// Must not happen: an object of a custom kind stays as it was when its definition changes, or
/// outlives its file.
#[test]
fn commits_create_update_and_prune_crds_and_custom_resources() {
    let mut world = World::new();
    let key = |name: &str| Key::parse(&format!("Plum.fruit.example/default/{name}")).unwrap();
    let spec = |world: &World, name: &str| {
        world.state.view().object(&key(name)).map(|o| o.value()["spec"].clone())
    };
    // The object without its definition.
    let (a, other) = (plum("a", "{grams: 1}"), map("other", "text"));
    let early = world.commit(&[("a.yaml", Some(a)), ("other.yaml", Some(other))]);
    assert_eq!(early.problems.len(), 1);
    // The object and its definition in one commit.
    let grams = plums("{grams: {type: integer}}");
    let first = world.commit(&[("z/kinds.yaml", Some(grams.clone()))]);
    assert_eq!((first.problems, first.deletes), (vec![], vec![]));
    assert_eq!(spec(&world, "a"), Some(serde_json::json!({"grams": 1})));
    // A further object in a later commit, in a file of its own.
    world.commit(&[("b.yaml", Some(plum("b", "{grams: 2}")))]);
    // The definition gets a default: objects that did not change in Git get the default too.
    let ripe = plums("{grams: {type: integer}, ripe: {type: boolean, default: true}}");
    assert_eq!(world.commit(&[("z/kinds.yaml", Some(ripe))]).problems, []);
    assert_eq!(spec(&world, "a"), Some(serde_json::json!({"grams": 1, "ripe": true})));
    // The definition begins to forbid an existing object: the commit is rejected, and the problem
    // names the line of the object.
    let small = plums("{grams: {type: integer, maximum: 1}}");
    let refused = world.commit(&[("z/kinds.yaml", Some(small))]);
    assert_eq!(refused.problems[0].file, "b.yaml");
    // An object is deleted with its file, and all objects with the definition.
    let fewer = world.commit(&[("z/kinds.yaml", Some(grams)), ("b.yaml", None)]);
    assert_eq!((fewer.problems, fewer.deletes), (vec![], vec![key("b")]));
    assert_eq!(spec(&world, "b"), None);
    let orphan = world.commit(&[("z/kinds.yaml", None)]);
    assert_eq!(orphan.problems.len(), 1);
    assert_eq!(world.commit(&[("a.yaml", None)]).problems, []);
    assert_eq!(spec(&world, "a"), None);
}

/// Must not happen: a kustomization is not rendered again although a path that it reads has
/// changed, inside or outside its directory; or a kustomization is rendered again without a change.
#[test]
fn kustomization_is_rendered_again_only_when_its_inputs_change() {
    let mut world = World::new();
    let key = |text: &str| Key::parse(text).unwrap();
    let overlay = |more: &str| Some(format!("resources: [../../base]\n{more}"));
    let first = world.commit(&[
        ("base/kustomization.yaml", Some("resources: [web.yaml]\n".to_owned())),
        ("base/web.yaml", Some(map("web", "one"))),
        ("envs/a/kustomization.yaml", overlay("namePrefix: a-\n")),
        (
            "envs/b/kustomization.yaml",
            overlay("namePrefix: b-\nconfigMapGenerator: [{name: gen, files: [x.conf]}]\n"),
        ),
        ("envs/b/x.conf", Some("one".to_owned())),
        ("plain/p.yaml", Some(map("plain", "one"))),
    ]);
    assert_eq!((first.problems, first.wanted.len()), (vec![], 4));
    let result = |world: &World, path: &str| {
        Arc::clone(world.known.as_ref().unwrap().manifests().file(path).unwrap())
    };
    let a = result(&world, "envs/a/kustomization.yaml");
    // This file is not a manifest: the ConfigMap that is made from it gets another name.
    let other = world.commit(&[("envs/b/x.conf", Some("two".to_owned()))]);
    assert_eq!((other.wanted.len(), other.deletes.len()), (2, 1));
    // No kustomization reads this file.
    assert_eq!(world.commit(&[("plain/p.yaml", Some(map("plain", "two")))]).wanted.len(), 1);
    assert!(Arc::ptr_eq(&a, &result(&world, "envs/a/kustomization.yaml")), "rendered for nothing");
    // Both kustomizations read this file.
    let both = world.commit(&[("base/web.yaml", Some(map("web", "two")))]);
    let changed = both.wanted.iter().filter(|d| d.origin.file == "base/web.yaml").count();
    assert_eq!((both.problems.len(), changed), (0, 2));
    let origin = world.state.view().origin(&key("ConfigMap/default/b-web")).unwrap();
    assert_eq!(origin.made_by.as_deref(), Some("envs/b/kustomization.yaml"));
    // The kustomization gets another file name; a base is rendered separately once no
    // kustomization names it.
    world.commit(&[
        ("envs/a/kustomization.yaml", None),
        ("envs/a/kustomization.yml", overlay("namePrefix: aa-\n")),
    ]);
    assert!(world.state.view().object(&key("ConfigMap/default/aa-web")).is_some());
    assert!(world.state.view().object(&key("ConfigMap/default/a-web")).is_none());
    world.commit(&[("envs/a/kustomization.yml", None), ("envs/b/kustomization.yaml", None)]);
    assert!(world.state.view().object(&key("ConfigMap/default/web")).is_some());
    // Files that are standalone manifests until their directory gets a kustomization, and again
    // after it is removed.
    let top = Some("resources: []\nnamePrefix: x-\n".to_owned());
    let gone = world.commit(&[("plain/kustomization.yaml", top)]);
    assert_eq!(gone.deletes, [key("ConfigMap/default/plain")]);
    let back = world.commit(&[("plain/kustomization.yaml", None)]);
    assert_eq!((back.wanted.len(), back.deletes.len()), (1, 0));
    // The commit is rejected, and then repaired by adding the missing file.
    let wants = Some("resources: [late.yaml]\n".to_owned());
    assert_eq!(world.commit(&[("late/kustomization.yaml", wants)]).problems.len(), 1);
    assert_eq!(world.commit(&[("late/late.yaml", Some(map("late", "one")))]).problems, []);
    assert!(world.state.view().object(&key("ConfigMap/default/late")).is_some());
    // A rule hides a kustomization: its files become standalone manifests.
    let rules = render::IGNORE_FILE;
    let hidden = world.commit(&[(rules, Some("late/kustomization.yaml\n".to_owned()))]);
    assert_eq!((hidden.problems.len(), hidden.deletes.len()), (0, 0));
    let origin = world.state.view().origin(&key("ConfigMap/default/late")).unwrap();
    assert_eq!(origin.made_by, None);
}

/// Must not happen: a change of a base outside the source's directory goes unnoticed.
#[test]
fn bases_outside_the_source_directory_are_read_and_watched() {
    let mut world = World::new();
    world.commit(&[
        ("base/kustomization.yaml", Some("resources: [web.yaml]\n".to_owned())),
        ("base/web.yaml", Some(map("web", "one"))),
        ("prod/kustomization.yaml", Some("resources: [../base]\n".to_owned())),
    ]);
    let tip = world.known.as_ref().unwrap().commit().clone();
    let prod = RenderedCommit::read(&world.mirror, &tip, "prod", None, &Arc::default()).unwrap();
    assert_eq!(prod.manifests().len(), 1);
    world.commit(&[("base/web.yaml", Some(map("web", "two")))]);
    let tip = world.known.as_ref().unwrap().commit().clone();
    let later =
        RenderedCommit::read(&world.mirror, &tip, "prod", Some(prod), &Arc::default()).unwrap();
    let found = later.manifests().object(&Key::parse("ConfigMap/default/web").unwrap()).unwrap();
    assert_eq!(found.object.value()["data"]["text"], "two");
    // A link in the base is not followed.
    std::os::unix::fs::symlink("/etc/hosts", world.dir.path().join("repo/base/l")).unwrap();
    let linked = "resources: [web.yaml, l]\n".to_owned();
    world.commit(&[("base/kustomization.yaml", Some(linked))]);
    let tip = world.known.as_ref().unwrap().commit().clone();
    let linked =
        RenderedCommit::read(&world.mirror, &tip, "prod", Some(later), &Arc::default()).unwrap();
    let problems = linked.manifests().problems(&render::Options::default());
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert!(problems[0].message.starts_with("base/l is a symbolic link"), "{problems:?}");
}

/// Must not happen: a moved tag changes the running objects, a commit cannot be rendered again
/// while the other repository is down, or a commit is rejected permanently because the network was
/// down.
#[test]
fn remote_base_is_pinned_at_first_fetch() {
    let mut world = World::new();
    let lib = world.dir.path().join("lib");
    let release = |text: &str| {
        fs::create_dir_all(lib.join("web")).unwrap();
        fs::write(lib.join("web/kustomization.yaml"), "resources: [web.yaml]\n").unwrap();
        fs::write(lib.join("web/web.yaml"), map("web", text)).unwrap();
        git(&lib, &["init", "-q", "-b", "main"]);
        git(&lib, &["add", "-A"]);
        git(&lib, &["commit", "-q", "-m", text]);
        git(&lib, &["tag", "-f", "v1"]);
        git(&lib, &["rev-parse", "HEAD"])
    };
    let first = release("one");
    let url = format!("file://{}", lib.display());
    let over = |at: &str, more: &str| {
        Some(format!("resources:\n- {url}//web?ref={at}\nnamePrefix: my-\n{more}"))
    };
    let taken = world.commit(&[("kustomization.yaml", over("v1", ""))]);
    assert_eq!((taken.problems.clone(), taken.wanted.len()), (vec![], 1));
    let base = format!("{url}?ref=v1");
    assert_eq!(taken.spec.bases, BTreeMap::from([(base.clone(), first)]));
    assert_eq!(taken.wanted[0].origin.file, format!("{base}//web/web.yaml"));

    let text = |world: &World| {
        let key = Key::parse("ConfigMap/default/my-web").unwrap();
        world.view().object(&key).unwrap().value()["data"]["text"].clone()
    };
    release("two");
    let marked = over("v1", "commonAnnotations: {a: b}\n");
    assert_eq!(world.commit(&[("kustomization.yaml", marked)]).problems, []);
    assert_eq!(text(&world), "one");
    // Another server knows the commit of the tag from State.
    let tip = world.known().commit().clone();
    let remote = world.mirror.remote().clone();
    let other = Mirror::open(world.dir.path().join("other"), remote).unwrap();
    other.fetch(std::time::Duration::from_secs(60)).unwrap();
    let read = |bases: RemoteBases| {
        let read = RenderedCommit::read_from(
            &|| other.reader(),
            &tip,
            None,
            &RenderContext::of_test("", Arc::default(), bases),
        )
        .unwrap();
        read.manifests().objects().next().unwrap().1.object.value()["data"]["text"].clone()
    };
    let remembered = || RemoteBases::of(other.bases(true), world.view(), MAIN_SOURCE);
    remembered().prefetch().unwrap();
    let away = world.dir.path().join("away");
    fs::rename(&lib, &away).unwrap();
    assert_eq!(read(remembered()), "one");

    // The server waits for a base that cannot be reached; an invalid reference is a problem, and
    // the only one.
    let patch = "patches: [{patch: '{apiVersion: v1, kind: ConfigMap, metadata: {name: web}}'}]\n";
    let problems = world.commit(&[("kustomization.yaml", over("v2", patch))]).problems;
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert_eq!((&*problems[0].file, problems[0].line), ("kustomization.yaml", 2));
    let awaited = problems[0].clone().with_reason(model::ProblemReason::RepositoryUnavailable);
    assert_eq!(world.known().waits(), Some(&awaited));
    fs::rename(&away, &lib).unwrap();
    let problems = world.commit(&[]).problems;
    assert!(problems[0].message.contains("tag \"v2\" does not exist"), "{problems:?}");
    assert_eq!(world.known().waits(), None);
    git(&lib, &["tag", "v2"]);
    assert_eq!(world.commit(&[]).problems, []);
    assert_eq!(text(&world), "two");

    // The number of bases has a limit.
    let many: String = (0..40).map(|n| format!("- {url}//web?ref=v{n}\n")).collect();
    let problems =
        world.commit(&[("kustomization.yaml", Some(format!("resources:\n{many}")))]).problems;
    let over = problems.iter().filter(|p| p.message.contains("more than 32 remote bases")).count();
    assert_eq!(over, 8, "{problems:?}");
}

/// Serves this number of requests on a loopback port; `answer` builds the response from the path.
fn serve(times: usize, answer: fn(&str) -> String) -> (String, thread::JoinHandle<()>) {
    use std::io::{BufRead, BufReader, Write};
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let serving = thread::spawn(move || {
        for _ in 0..times {
            let (mut stream, _) = listener.accept().unwrap();
            let mut lines = BufReader::new(stream.try_clone().unwrap()).lines();
            let first = lines.next().unwrap().unwrap();
            assert!(lines.by_ref().any(|line| line.unwrap().is_empty()));
            let response = answer(first.split(' ').nth(1).unwrap());
            write!(stream, "HTTP/1.1 {response}").unwrap();
        }
    });
    (url, serving)
}

/// A file at a URL is read once: a problem in it is reported with its line, and later changes
/// at the URL have no effect.
#[test]
fn url_resource_is_pinned_at_first_download() {
    fn answer(path: &str) -> String {
        let found = |status: &str, kind: &str, body: &str| {
            let length = body.len();
            format!("{status}\r\ncontent-type: {kind}\r\ncontent-length: {length}\r\n\r\n{body}")
        };
        match path {
            "/latest/a.yaml" => {
                "302 Found\r\nlocation: /v1/a.yaml\r\ncontent-length: 0\r\n\r\n".into()
            }
            "/v1/a.yaml" => found("200 OK", "text/plain", &map("web", "one")),
            "/page.yaml" => found("200 OK", "text/html; charset=utf-8", "<p>"),
            "/away.yaml" => found("503 Service Unavailable", "text/plain", ""),
            _ => found("404 Not Found", "text/plain", ""),
        }
    }
    let mut world = World::new();
    let (url, serving) = serve(5, answer);
    let names = ["latest/a", "page", "gone", "away"].map(|name| format!("- {url}/{name}.yaml\n"));
    world.commit(&[("kustomization.yaml", Some(format!("resources:\n{}", names[0])))]);
    // A source in a local directory is not allowed to reference a plain http URL; a user is.
    let found = world.known().manifests().problems(&render::Options::default());
    assert!(found[0].message.contains("use https://"), "{found:?}");
    let kept = git::Bases::temporary().unwrap();
    let read = |world: &World, bases: RemoteBases| {
        let tip = world.known().commit();
        RenderedCommit::read_from(
            &|| world.mirror.reader(),
            tip,
            None,
            &RenderContext::of_test("", Arc::default(), bases),
        )
        .unwrap()
    };
    let known = read(&world, RemoteBases::new(kept.clone()));
    assert_eq!((known.manifests().len(), known.bases().len()), (1, 1));
    let key = Key::parse("ConfigMap/default/web").unwrap();
    assert_eq!(known.manifests().object(&key).unwrap().file, format!("{url}/latest/a.yaml"));

    world.commit(&[("kustomization.yaml", Some(format!("resources:\n{}", names.concat())))]);
    let known = read(&world, RemoteBases::new(kept.clone()));
    serving.join().unwrap();
    let found = known.manifests().problems(&render::Options::default());
    let found: Vec<String> = found.iter().map(|problem| problem.to_string()).collect();
    assert_eq!(found.len(), 3, "{found:?}");
    assert!(found[0].starts_with("kustomization.yaml:3: ") && found[0].contains("an HTML page"));
    assert!(
        found[1].contains("the server returned 404")
            && found[2].contains("the server returned 503")
    );
    assert!(known.waits().unwrap().message.contains("503"));

    let name = (format!("{url}/latest/a.yaml"), "file");
    let first = CommitId::parse(known.bases().values().next().unwrap()).unwrap();
    let same = kept.store_file(&name.0, name.1, map("web", "one").as_bytes(), Some(&first));
    assert_eq!(same.unwrap().1, first);
    let other = kept.store_file(&name.0, name.1, map("web", "two").as_bytes(), Some(&first));
    let why = other.map(|_| ()).unwrap_err().to_string();
    assert!(why.contains("has changed since it was first downloaded"), "{why}");
}

/// The Raft log must not receive unencrypted values from a file that was sealed as a whole.
#[test]
fn whole_file_sops_encryption_is_supported_without_storing_plaintext() {
    let fixture = |name: &str| {
        let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/sealed");
        fs::read_to_string(folder.join(name)).unwrap()
    };
    let keyring = Arc::new(Keyring::parse(&fixture("key.txt")).unwrap());
    let mut world = World::new();
    world.commit(&[
        ("db.yaml", Some(fixture("everything.yaml"))),
        ("k/db.yaml", Some(fixture("everything.yaml"))),
        ("k/kustomization.yaml", Some("resources: [db.yaml]\nnamePrefix: my-\n".to_owned())),
    ]);
    let found = world.known().manifests().problems(&render::Options::default());
    assert_eq!(found.len(), 2, "{found:?}");
    assert!(
        found.iter().all(|problem| problem.message.contains("no decryption key is configured"))
    );
    let tip = world.known().commit();
    let known = RenderedCommit::read(&world.mirror, tip, "", None, &keyring).unwrap();
    let names: Vec<String> = known.manifests().keys().map(|key| key.name.to_string()).collect();
    assert_eq!(names, ["db", "my-db"]);
    for (key, found) in known.manifests().objects() {
        let stored = String::from_utf8_lossy(found.object.bytes()).into_owned();
        let data = &found.object.value()["data"];
        let plain = keyring.open(&found.object).unwrap().value()["data"].clone();
        assert!(plain["password"] != data["password"], "{key}: {stored}");
        assert!(!stored.contains(plain["password"].as_str().unwrap()), "{key}: {stored}");
    }
}

/// A Secret must not remain after its SealedSecret is deleted, and pods must not wait for a value
/// that no key decrypts.
#[test]
fn sealed_secrets_are_created_and_pruned_with_their_files() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/sealed/controller");
    let fixture = |name: &str| fs::read_to_string(folder.join(name)).unwrap();
    let mut world = World::new();
    let shop = "apiVersion: v1\nkind: Namespace\nmetadata: {name: shop}\n".to_owned();
    let text = fixture("secrets.yaml");
    let all = world.commit(&[("shop.yaml", Some(shop)), ("s.yaml", Some(text.clone()))]);
    assert_eq!((all.problems.clone(), all.wanted.len()), (vec![], 4));
    let keyring = Keyring::default().with_controller(&fixture("keys.yaml")).unwrap();
    assert_eq!(crate::render::sealed::unopened(&all.wanted, &keyring), []);
    let shut = crate::render::sealed::unopened(&all.wanted, &Keyring::default());
    let places: Vec<(&str, u32)> = shut.iter().map(|p| (p.file.as_str(), p.line)).collect();
    assert_eq!((places.len(), places[0].0, places[0].1 > 0), (3, "s.yaml", true), "{shut:?}");

    // SealedSecrets are checked with each commit, like objects of custom kinds.
    let again = world.commit(&[("b.yaml", Some(map("b", "one")))]);
    assert_eq!((again.problems.len(), again.wanted.len(), again.deletes.len()), (0, 4, 0));
    let (first, _) = text.split_once("---\n").unwrap();
    let less = world.commit(&[("s.yaml", Some(first.to_owned()))]);
    assert_eq!((less.problems.len(), less.deletes.len()), (0, 2));
    let gone = world.commit(&[("s.yaml", None)]);
    assert_eq!(gone.deletes, [Key::parse("Secret/shop/strict").unwrap()]);
}

/// Must not happen: a link or a submodule rejects a commit although it hides no manifest, or is
/// skipped although it hides one.
#[test]
fn symlinks_are_rejected_only_where_they_could_hide_a_manifest() {
    let mut world = World::new();
    let repo = world.dir.path().join("repo");
    let link = |to: &str, path: &str| {
        let path = repo.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::os::unix::fs::symlink(to, path).unwrap();
    };
    world.commit(&[("a.yaml", Some(map("a", "one")))]);
    link("a.yaml", "LICENSE");
    link("v1", "docs/latest");
    link("../a.yaml", "built/unnamed.yaml");
    let tip = git(&repo, &["rev-parse", "HEAD"]);
    let entry = format!("160000,{tip},vendor/lib");
    git(&repo, &["update-index", "--add", "--cacheinfo", &entry]);
    fs::create_dir_all(repo.join("vendor/lib")).unwrap();
    git(&repo.join("vendor/lib"), &["init", "-q"]);
    git(&repo.join("vendor/lib"), &["commit", "-q", "--allow-empty", "-m", "lib"]);
    let build = Some("resources: [b.yaml]\n".to_owned());
    let beside = world
        .commit(&[("built/kustomization.yaml", build), ("built/b.yaml", Some(map("b", "one")))]);
    assert_eq!((beside.problems, beside.wanted.len()), (vec![], 1));
    assert_eq!(world.commit(&[("a.yaml", Some(map("a", "two")))]).wanted.len(), 1);
    let files_of = |candidate: Candidate| -> Vec<String> {
        candidate.problems.iter().map(|problem| problem.file.clone()).collect()
    };
    link("../a.yaml", "shop/shared.yaml");
    assert_eq!(files_of(world.commit(&[])), ["shop/shared.yaml"]);
    let rules = Some("shop/\n".to_owned());
    assert_eq!(files_of(world.commit(&[(render::IGNORE_FILE, rules)])), [""; 0]);
    fs::remove_file(repo.join(render::IGNORE_FILE)).unwrap();
    link("LICENSE", render::IGNORE_FILE);
    assert_eq!(files_of(world.commit(&[])), [render::IGNORE_FILE, "shop/shared.yaml"]);
}

/// Must not happen: objects are deleted because their directory was replaced by a link.
#[test]
fn directory_that_becomes_a_link_or_a_submodule_is_rejected() {
    let mut world = World::new();
    let repo = world.dir.path().join("repo");
    let ignored = (render::IGNORE_FILE, Some("shared/\n".to_owned()));
    let blog = || Some(map("blog", "one"));
    world.commit(&[ignored, ("a.yaml", Some(map("a", "one"))), ("blog/b.yaml", blog())]);
    let said = |problems: &[Problem]| problems.iter().map(ToString::to_string).collect::<String>();

    std::os::unix::fs::symlink("shared/blog", repo.join("new")).unwrap();
    let added = world.commit(&[("shared/blog/b.yaml", blog())]);
    assert_eq!(said(&added.problems), "");
    assert!(said(&added.warnings).starts_with("new: is a symbolic link"), "{:?}", added.warnings);

    fs::remove_dir_all(repo.join("blog")).unwrap();
    std::os::unix::fs::symlink("shared/blog", repo.join("blog")).unwrap();
    let linked = said(&world.commit(&[]).problems);
    assert!(
        linked.starts_with("blog: is a symbolic link, which is not followed, so ConfigMap"),
        "{linked}"
    );

    fs::remove_file(repo.join("blog")).unwrap();
    fs::create_dir(repo.join("blog")).unwrap();
    git(&repo.join("blog"), &["init", "-q"]);
    git(&repo.join("blog"), &["commit", "-q", "--allow-empty", "-m", "blog"]);
    let nested = said(&world.commit(&[]).problems);
    assert!(
        nested.starts_with("blog: is a submodule, which is not followed, so ConfigMap"),
        "{nested}"
    );

    let meant = world.commit(&[(render::IGNORE_FILE, Some("shared/\nblog\nnew\n".to_owned()))]);
    assert_eq!((said(&meant.problems), meant.deletes.len()), (String::new(), 1));
}

/// Must not happen: a commit that is read as a difference changes other objects than the same
/// commit read whole; or reading a difference lists all files.
#[test]
fn incremental_render_admits_the_same_as_a_full_render() {
    let mut world = World::new();
    let first: Vec<_> =
        (0..80).map(|i| (format!("a/{i}.yaml"), Some(map(&format!("m{i}"), "one")))).collect();
    let first: Vec<_> = first.iter().map(|(p, c)| (p.as_str(), c.clone())).collect();
    assert_eq!(world.commit(&first).wanted.len(), 80);
    // One changed line changes one object.
    assert_eq!(world.commit(&[("a/3.yaml", Some(map("m3", "two")))]).wanted.len(), 1);
    // Files are moved, removed and added.
    let moved = world.commit(&[
        ("a/4.yaml", None),
        ("b/4.yaml", Some(map("m4", "one"))),
        ("a/5.yaml", None),
        ("c.yaml", Some(map("c", "one") + &map("d", "one"))),
    ]);
    assert_eq!((moved.wanted.len(), moved.deletes.len()), (3, 1));
    // The commit is rejected, then corrected by removing the bad file: the other changes of the
    // rejected commit still count.
    let twice = [("a/6.yaml", Some(map("m6", "two"))), ("bad.yaml", Some(map("m7", "other")))];
    assert_eq!(world.commit(&twice).problems.len(), 1);
    assert_eq!(world.commit(&[("bad.yaml", None)]).problems, []);
    // A user deletes an object: the next commit brings it back.
    let key = Key::parse("ConfigMap/default/m8").unwrap();
    world.apply(vec![Command::Write(vec![Op::Delete {
        key: key.clone(),
        uid: String::new(),
        grace_seconds: None,
    }])]);
    world.commit(&[("a/9.yaml", Some(map("m9", "two")))]);
    assert!(world.state.view().object(&key).is_some());
    // After a change of the rules, all files are listed again.
    let rules = render::IGNORE_FILE;
    assert_eq!(world.commit(&[(rules, Some("b/\n".to_owned()))]).deletes.len(), 1);
    assert_eq!(world.commit(&[(rules, Some("# none\n".to_owned()))]).deletes.len(), 0);
    // A link is a problem, and the next commit must not be read as a difference to an
    // incomplete listing.
    std::os::unix::fs::symlink("a/1.yaml", world.dir.path().join("repo/link.yaml")).unwrap();
    assert_eq!(world.commit(&[]).problems.len(), 1);
    assert_eq!(world.commit(&[("a/10.yaml", Some(map("m10", "two")))]).problems.len(), 1);
    assert_eq!(world.commit(&[("link.yaml", None)]).problems, []);
}
