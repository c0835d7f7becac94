//! Status commits and notes: each is written once, on top of the present state.

use std::{collections::BTreeMap, path::Path, thread};

use super::{
    super::{
        EARLIER_STATUS_BRANCH, Error, Message, Mirror, NOTES_REFERENCE, STATUS_BRANCH, StatusCommit,
    },
    WITHIN, World, git, message, person,
    server::HttpServer,
};

const BRANCH: &str = "refs/heads/mainstay/status";

fn status(index: &str, files: &[(&str, Option<&str>)]) -> StatusCommit {
    let bytes = |text: &Option<&str>| text.map(|text| text.as_bytes().to_vec());
    StatusCommit {
        whole: false,
        continues: false,
        changes: files.iter().map(|(path, text)| ((*path).to_owned(), bytes(text))).collect(),
        message: Message {
            subject: format!("status {index}"),
            body: "shop/web 3/3".into(),
            trailers: vec![("Index".into(), index.into()), ("Term".into(), "1".into())],
        },
        identity: vec!["Index".into()],
    }
}

fn write(mirror: &Mirror, status: &StatusCommit) -> super::super::Pushed {
    mirror.write_status(STATUS_BRANCH, status, &person(), WITHIN).unwrap()
}

fn files(origin: &Path) -> String {
    git(origin, &["ls-tree", "-r", "--name-only", BRANCH]).replace('\n', " ")
}

/// A series of commits to a status branch, the same over every transport.
fn keeps_a_diary(world: &World, url: &str) {
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror_of("mirror", url);
    assert_eq!(mirror.last_trailer(STATUS_BRANCH, "Index", WITHIN).unwrap(), None);
    let first = status("41", &[("README.md", Some("all well")), ("objects/a/b.yaml", Some("b"))]);
    let pushed = write(&mirror, &first);
    assert_eq!(git(&world.origin(), &["rev-parse", BRANCH]), pushed.commit.as_str());
    assert_eq!(files(&world.origin()), "README.md objects/a/b.yaml");
    assert_eq!(git(&world.origin(), &["log", "--format=%an %ae %at", BRANCH]), {
        "mainstay mainstay@example.org 1700000000"
    });

    // A commit changes only the listed files; empty directories disappear; removing a missing file
    // is not an error.
    let second = [("objects/a/b.yaml", None), ("objects/c.yaml", Some("c")), ("x/y", None)];
    let pushed = write(&mirror, &status("42", &second));
    assert_eq!(pushed.attempts, 1);
    assert_eq!(files(&world.origin()), "README.md objects/c.yaml");
    assert_eq!(git(&world.origin(), &["show", &format!("{BRANCH}:README.md")]), "all well");

    // A repeated write makes no commit, also from another server with a new mirror.
    let other = world.mirror_of("other", url);
    assert_eq!(other.last_trailer(STATUS_BRANCH, "Index", WITHIN).unwrap().as_deref(), Some("42"));
    let again = write(&other, &status("42", &second));
    assert_eq!((again.commit, again.attempts), (pushed.commit, 0));
    assert_eq!(write(&other, &first).attempts, 0);

    // A write without a change is not a commit.
    let same = status("43", &[("objects/c.yaml", Some("c")), ("gone", None)]);
    assert_eq!(write(&other, &same).attempts, 0);
    assert_eq!(git(&world.origin(), &["rev-list", "--count", BRANCH]), "2");

    // A commit with `whole` removes all other files.
    let whole = StatusCommit { whole: true, ..status("44", &[("README.md", Some("anew"))]) };
    assert_eq!(write(&other, &whole).attempts, 1);
    assert_eq!(files(&world.origin()), "README.md");
    assert_eq!(git(&world.origin(), &["rev-list", "--count", BRANCH]), "3");
    assert_eq!(git(&world.origin(), &["fsck", "--strict", "--no-dangling"]), "");
}

/// A branch that was deleted or restored from an old copy must not receive only the latest changes.
/// A rebuilt cluster would read them as the whole state.
#[test]
fn changes_are_not_written_to_a_branch_that_has_lost_commits() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror_of("mirror", &world.url());
    let next = |index: &str, path: &str| {
        let status = StatusCommit { continues: true, ..status(index, &[(path, Some("x"))]) };
        mirror.write_status(STATUS_BRANCH, &status, &person(), WITHIN)
    };
    let one = write(&mirror, &status("1", &[("a", Some("x"))])).commit;
    next("2", "b").unwrap();
    git(&world.origin(), &["update-ref", BRANCH, one.as_str()]);
    assert!(matches!(next("3", "c"), Err(Error::Lost { .. })));
    git(&world.origin(), &["update-ref", "-d", BRANCH]);
    assert!(matches!(next("3", "c"), Err(Error::Lost { .. })));
    let files = [("a", Some("x")), ("b", Some("x")), ("c", Some("x"))];
    write(&mirror, &StatusCommit { whole: true, ..status("3", &files) });
    next("4", "d").unwrap();
    assert_eq!(self::files(&world.origin()), "a b c d");
}

#[test]
fn a_status_branch_grows_commit_by_commit_over_file() {
    let world = World::new();
    keeps_a_diary(&world, &world.url());
}

#[test]
fn a_status_branch_grows_commit_by_commit_over_http() {
    let world = World::new();
    let server = HttpServer::start(&world.root(), None);
    keeps_a_diary(&world, &server.url("origin.git"));
}

/// A status branch is truncated twice, and a remote that forbids truncation keeps the history.
fn stays_short(world: &World, url: &str) {
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let (mirror, origin) = (world.mirror_of("mirror", url), world.origin());
    let shorten = || mirror.shorten(STATUS_BRANCH, EARLIER_STATUS_BRANCH, 2, &person(), WITHIN);
    let subjects = |branch| git(&origin, &["log", "--format=%s", branch]).replace('\n', ", ");
    let add = |mirror: &Mirror, index: &str| write(mirror, &status(index, &[(index, Some("x"))]));
    assert!(!shorten().unwrap());
    ["1", "2"].iter().for_each(|index| drop(add(&mirror, index)));
    assert!(!shorten().unwrap());
    add(&mirror, "3");
    assert!(shorten().unwrap());
    assert_eq!(subjects(STATUS_BRANCH), "Truncate history");
    assert_eq!(subjects(EARLIER_STATUS_BRANCH), "status 3, status 2, status 1");
    let body = git(&origin, &["log", "-1", "--format=%b", STATUS_BRANCH]);
    assert!(body.ends_with(".\n\n[skip ci]\n\nIndex: 3\nTerm: 1"), "{body}");
    assert_eq!(files(&origin), "1 2 3");
    assert_eq!(mirror.last_trailer(STATUS_BRANCH, "Index", WITHIN).unwrap().as_deref(), Some("3"));
    let next = StatusCommit { continues: true, ..status("4", &[("4", Some("x"))]) };
    assert_eq!(write(&mirror, &next).attempts, 1);

    // Another writer's commit must not be lost.
    add(&mirror, "5");
    add(&world.mirror_of("other", url), "6");
    assert!(!shorten().unwrap());
    assert!(shorten().unwrap());
    assert_eq!(files(&origin), "1 2 3 4 5 6");
    let earlier = "status 6, status 5, status 4, Truncate history";
    assert_eq!(subjects(EARLIER_STATUS_BRANCH), earlier);

    git(&origin, &["config", "receive.denyNonFastForwards", "true"]);
    ["7", "8"].iter().for_each(|index| drop(add(&mirror, index)));
    assert!(matches!(shorten(), Err(Error::Rejected { .. })));
    assert_eq!(subjects(STATUS_BRANCH), "status 8, status 7, Truncate history");
    assert_eq!(subjects(EARLIER_STATUS_BRANCH), earlier);
    let desired = mirror.shorten(STATUS_BRANCH, "main", 2, &person(), WITHIN);
    assert!(matches!(desired, Err(Error::Reference { .. })));
}

#[test]
fn long_status_branch_is_rotated_over_file() {
    let world = World::new();
    stays_short(&world, &world.url());
}

#[test]
fn long_status_branch_is_rotated_over_http() {
    let world = World::new();
    let server = HttpServer::start(&world.root(), None);
    stays_short(&world, &server.url("origin.git"));
}

/// Two writers at the same time (an old and a new leader): every commit arrives exactly once, in
/// one linear history.
fn races(world: &World, url: &str) {
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    let writer = |name: &str| {
        let mirror = world.mirror_of(name, url);
        for n in 0..5 {
            let path = format!("{name}/{n}");
            let status = status(&path, &[(&path, Some("x"))]);
            while let Err(error) = mirror.write_status(STATUS_BRANCH, &status, &person(), WITHIN) {
                assert!(matches!(error, Error::Moved { .. }), "{error}");
            }
        }
    };
    thread::scope(|scope| {
        scope.spawn(|| writer("one"));
        scope.spawn(|| writer("two"));
    });
    assert_eq!(git(&world.origin(), &["rev-list", "--count", "--no-merges", BRANCH]), "10");
    assert_eq!(files(&world.origin()).split(' ').count(), 10);
}

#[test]
fn two_writers_racing_lose_nothing_over_file() {
    let world = World::new();
    races(&world, &world.url());
}

#[test]
fn two_writers_racing_lose_nothing_over_http() {
    let world = World::new();
    let server = HttpServer::start(&world.root(), None);
    races(&world, &server.url("origin.git"));
}

#[test]
fn push_rejected_by_a_hook_returns_the_hook_message() {
    let world = World::new();
    world.commit(&[("a.yaml", "a: 1\n")], "first");
    world.hook("pre-receive", "#!/bin/sh\necho 'only on weekdays' >&2\nexit 1\n");
    let server = HttpServer::start(&world.root(), None);
    let write = |mirror: &Mirror| {
        let status = status("1", &[("a", Some("a"))]);
        mirror.write_status(STATUS_BRANCH, &status, &person(), WITHIN).unwrap_err()
    };
    let error = write(&world.mirror_of("http", &server.url("origin.git")));
    assert!(matches!(error, Error::Rejected { .. }), "{error:?}");
    assert!(error.to_string().contains("only on weekdays"), "{error}");
    // A push to a local path would not run the hook, so it is rejected.
    let error = write(&world.mirror("file"));
    assert!(matches!(error, Error::Rejected { .. }), "{error:?}");
    assert!(error.to_string().contains("pre-receive hook"), "{error}");
    assert_eq!(git(&world.origin(), &["for-each-ref", "refs/heads/mainstay"]), "");
}

#[test]
fn invalid_branch_path_or_author_is_rejected_before_pushing() {
    let world = World::new();
    let tip = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let mirror = world.mirror("mirror");
    let refused = |branch: &str, path: &str| {
        let status = status("1", &[(path, Some("x"))]);
        mirror.write_status(branch, &status, &person(), WITHIN).unwrap_err()
    };
    assert!(matches!(refused("main", "a"), Error::Reference { .. }));
    assert!(matches!(refused("-x", "a"), Error::Reference { .. }));
    for path in ["", "/a", "a//b", "../a", "a/.git/b", "a\nb", "a/"] {
        let error = refused(STATUS_BRANCH, path);
        assert!(matches!(error, Error::Argument { .. }), "{path:?}: {error:?}");
    }
    let mut forger = person();
    forger.name = "x\nauthor y".into();
    let status = status("1", &[]);
    let error = mirror.write_status(STATUS_BRANCH, &status, &forger, WITHIN).unwrap_err();
    assert!(matches!(error, Error::Argument { .. }), "{error:?}");
    assert_eq!(git(&world.origin(), &["for-each-ref", "--format=%(objectname)"]), tip.as_str());
}

#[test]
fn a_trailer_cannot_forge_another() {
    let mut words = message("one\nline");
    words.body = "more\n\nIndex: 99\n".into();
    words.trailers = vec![("Index".into(), "1\nTerm: 7".into())];
    let text = words.render();
    assert_eq!(text, "one line\n\nmore\n\nIndex: 99\n\nIndex: 1 Term: 7\n");
}

#[test]
fn notes_are_written_replaced_and_merged_with_others() {
    let world = World::new();
    let first = world.commit(&[("a.yaml", "a: 1\n")], "first");
    let second = world.commit(&[("a.yaml", "a: 2\n")], "second");
    let server = HttpServer::start(&world.root(), None);
    for (name, url) in [("file", world.url()), ("http", server.url("origin.git"))] {
        let mirror = world.mirror_of(name, &url);
        let write = |notes: &[(&model::CommitId, String)]| {
            let notes: BTreeMap<_, _> =
                notes.iter().map(|(on, text)| ((*on).clone(), text.clone())).collect();
            mirror.write_notes(NOTES_REFERENCE, &notes, &person(), WITHIN).unwrap()
        };
        let show = |on: &model::CommitId| {
            git(&world.origin(), &["notes", "--ref=mainstay", "show", on.as_str()])
        };
        let both = [(&first, format!("{name}: admitted")), (&second, format!("{name}: healthy"))];
        assert_eq!(write(&both).attempts, 1);
        assert_eq!(show(&first), format!("{name}: admitted"));
        assert_eq!(show(&second), format!("{name}: healthy"));
        assert_eq!(write(&both).attempts, 0, "the same again is not written");

        // Another program adds notes to the same ref with plain git, on a commit with a note of
        // mainstay and on another.
        let third = world.commit(&[("a.yaml", name)], "third");
        let add = ["notes", "--ref=mainstay", "add", "-f", "-m"];
        git(&world.origin(), &[&add[..], &["by hand", third.as_str()]].concat());
        git(&world.origin(), &[&add[..], &["by hand", first.as_str()]].concat());
        write(&[(&first, format!("{name}: reverted"))]);
        assert_eq!(show(&first), format!("{name}: reverted"));
        assert_eq!(show(&second), format!("{name}: healthy"));
        assert_eq!(show(&third), "by hand");
        assert_eq!(
            mirror.note(NOTES_REFERENCE, &third).unwrap().as_deref().map(str::trim),
            Some("by hand")
        );
        assert_eq!(
            mirror.note(NOTES_REFERENCE, &first).unwrap(),
            Some(format!("{name}: reverted"))
        );
    }
    let listed = git(&world.origin(), &["notes", "--ref", NOTES_REFERENCE, "list"]);
    assert_eq!(listed.lines().count(), 4, "one note for each commit: {listed}");
}
