//! Bases: other repositories that a source builds on. A pinned version is fetched once, under the
//! rules of the source.

use super::{super::Bases, server::HttpServer, *};

const NAME: &str = "v1";

/// The text of a file in a base.
fn text((reader, commit): &(Reader, CommitId), path: &str) -> Option<String> {
    Some(String::from_utf8(reader.read_path(commit, path).unwrap()?).unwrap())
}

fn tag(world: &World, name: &str) {
    git(&world.work(), &["tag", "-f", "-a", "-m", name, name]);
    git(&world.work(), &["push", "-q", "--force", "origin", name]);
}

/// A fetched base stays the same after its tag is moved, or its repository deleted.
#[test]
fn fetched_base_stays_pinned_when_its_tag_moves() {
    let world = World::new();
    let first = world.commit(&[("web/a.yaml", "first")], "first");
    tag(&world, NAME);
    let server = HttpServer::start(&world.root(), None);
    for url in [world.url(), server.url("origin.git")] {
        let mirror = world.mirror_of(&format!("mirror-{}", url.len()), &url);
        let bases = mirror.bases(true);
        assert!(bases.cached(url.as_str(), NAME, None).unwrap().is_none());
        let fetched = bases.fetch(url.as_str(), NAME, None, WITHIN).unwrap();
        assert_eq!((text(&fetched, "web/a.yaml").as_deref(), &fetched.1), (Some("first"), &first));

        let second = world.commit(&[("web/a.yaml", "second")], "second");
        tag(&world, NAME);
        let kept = bases.cached(url.as_str(), NAME, None).unwrap().unwrap();
        assert_eq!(text(&kept, "web/a.yaml").as_deref(), Some("first"));
        // Another server, which knows the tag's commit, fetches the same content.
        let other = world.mirror_of(&format!("other-{}", url.len()), &url).bases(true);
        let outcome = other.fetch(url.as_str(), NAME, Some(&first), WITHIN).unwrap();
        assert_eq!((text(&outcome, "web/a.yaml").as_deref(), &outcome.1), (Some("first"), &first));
        // A server that fetched the tag only now has the later commit, and does not use it for the
        // first one.
        let later = world.mirror_of(&format!("later-{}", url.len()), &url).bases(true);
        assert_eq!(later.fetch(url.as_str(), NAME, None, WITHIN).unwrap().1, second);
        assert!(later.cached(url.as_str(), NAME, Some(&first)).unwrap().is_none());
        assert!(later.cached(url.as_str(), NAME, Some(&second)).unwrap().is_some());

        git(&world.work(), &["reset", "-q", "--hard", first.as_str()]);
        world.push();
        tag(&world, NAME);
    }
}

/// A base is fetched over the network without its history, also by a commit id alone.
#[test]
fn base_is_fetched_shallowly_by_commit_id_or_tag() {
    let world = World::new();
    let old = world.commit(&[("a.yaml", "old")], "old");
    world.commit(&[("a.yaml", "new")], "new");
    tag(&world, NAME);
    let server = HttpServer::start(&world.root(), None);
    for url in [world.url(), server.url("origin.git")] {
        let bases = world.mirror_of(&format!("mirror-{}", url.len()), &url).bases(true);
        let brought = bases.fetch(&url, old.as_str(), None, WITHIN).unwrap();
        assert_eq!(text(&brought, "a.yaml").as_deref(), Some("old"));
        let tagged = bases.fetch(&url, NAME, None, WITHIN).unwrap();
        assert_eq!(text(&tagged, "a.yaml").as_deref(), Some("new"));
        let has_history = tagged.0.commit(&old).is_ok();
        assert_eq!(has_history, url.starts_with("file"), "{url}");
    }
}

#[test]
fn branch_ref_is_rejected_with_a_hint_to_pin_the_commit() {
    let world = World::new();
    let tip = world.commit(&[("a.yaml", "a")], "a");
    let (url, bases) = (world.url(), world.mirror("mirror").bases(true));
    let why = |at: &str| bases.fetch(&url, at, None, WITHIN).map(|_| ()).unwrap_err().to_string();
    for at in ["main", ""] {
        assert!(
            why(at).ends_with(&format!("is a mutable reference; pin it with ref={tip}")),
            "{}",
            why(at)
        );
    }
    assert!(why("v9").contains("tag \"v9\" does not exist"), "{}", why("v9"));
    let gone = "0123456789012345678901234567890123456789";
    assert!(why(gone).contains(&format!("commit {gone} does not exist")), "{}", why(gone));
    let outcome = bases.fetch(&url, "v1", Some(&id(gone)), WITHIN).map(|_| ()).unwrap_err();
    assert!(outcome.to_string().contains("pointed to commit 0123"), "{outcome}");
}

/// A source's password must not be sent to another host, and a repository must not make the server
/// read its local directories or use an unencrypted connection. This test contacts no other host.
#[test]
fn base_fetch_follows_the_credential_and_url_restrictions_of_its_source() {
    let world = World::new();
    world.commit(&[("a.yaml", "a")], "a");
    tag(&world, NAME);
    let server = HttpServer::start(&world.root(), Some("ann:secret"));
    let password = Auth::Password { user: "ann".into(), password: "secret".into() };
    let remote = Remote::new(server.url("other.git"), main_branch(), password).unwrap();
    let bases = Mirror::open(world.dir.path().join("mirror"), remote).unwrap().bases(true);
    // A base on the source's own host is fetched with the source's password.
    let own = server.url("origin.git");
    assert_eq!(text(&bases.fetch(&own, NAME, None, WITHIN).unwrap(), "a.yaml").unwrap(), "a");
    let why = |bases: &Bases, url: &str| {
        bases.fetch(url, NAME, None, WITHIN).map(|_| ()).unwrap_err().to_string()
    };
    assert!(why(&bases, "http://localhost:1/a.git").contains("use https://"));
    assert!(why(&bases, &world.url()).contains("a local directory on the servers"));
    assert!(why(&bases, "ssh://git@localhost/a.git").contains("requires an SSH key"));
    // Sources other than the main one can read only their own directory.
    let local = world.mirror("local");
    assert!(local.bases(false).fetch(&world.url(), NAME, None, WITHIN).is_ok());
    let beside = format!("file://{}", world.work().display());
    assert!(why(&local.bases(false), &beside).contains("a local directory on the servers"));
    assert!(local.bases(true).fetch(&beside, NAME, None, WITHIN).is_ok());
}

/// A base that is still in use stays, and an unused one is deleted after a while.
#[test]
fn unreferenced_bases_are_garbage_collected() {
    let world = World::new();
    world.commit(&[("a.yaml", "a")], "a");
    tag(&world, NAME);
    tag(&world, "v2");
    tag(&world, "v3");
    let (url, bases) = (world.url(), world.mirror("mirror").bases(true));
    let folder = world.dir.path().join("mirror.bases");
    for at in [NAME, "v2"] {
        bases.fetch(&url, at, None, WITHIN).unwrap();
    }
    let long_ago = std::time::SystemTime::now() - Duration::from_secs(30 * 86_400);
    for entry in fs::read_dir(&folder).unwrap() {
        fs::File::open(entry.unwrap().path()).unwrap().set_modified(long_ago).unwrap();
    }
    bases.fetch(&url, "v3", None, WITHIN).unwrap();
    bases.tidy([(url.as_str(), NAME)].into_iter()).unwrap();
    let is_kept = |at: &str| bases.cached(&url, at, None).unwrap().is_some();
    assert_eq!([NAME, "v2", "v3"].map(is_kept), [true, false, true]);
    assert_eq!(fs::read_dir(&folder).unwrap().count(), 2);
}
