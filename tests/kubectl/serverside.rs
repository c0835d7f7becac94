//! Server-side apply of objects that Git owns: the field manager of each field is kept.

use super::{
    shared,
    world::{World, kubectls},
};

fn settings(data: &str) -> String {
    format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: settings}}\ndata: {data}\n")
}

/// A field manager must not conflict with itself, and real conflicts must be reported.
#[test]
fn server_side_apply_conflicts_only_with_other_field_managers() {
    if kubectls("server_side_apply_conflicts_only_with_other_field_managers").is_empty() {
        return;
    }
    let world = World::up(1);
    let apply = |data: &str, more: &[&str]| {
        let args = ["apply", "--server-side", "-f", "-"];
        world.feed(0, "kubectl", &[&args[..], more].concat(), &settings(data))
    };
    let commits = || world.git(&["rev-list", "--count", "HEAD"]).trim().parse::<u32>().unwrap();
    let data = || {
        let args = ["get", "cm", "settings", "-o", "jsonpath={.data}"];
        world.kubectl(0, "kubectl", &args).unwrap()
    };
    let first = commits();
    for (n, value) in ["one", "two", "three"].into_iter().enumerate() {
        apply(&format!("{{mode: {value}, colour: red}}"), &[]).unwrap();
        assert_eq!(data(), format!("{{\"colour\":\"red\",\"mode\":\"{value}\"}}"));
        assert_eq!(commits(), first + 1 + u32::try_from(n).unwrap(), "each is a commit");
    }
    apply("{mode: three, colour: red}", &[]).unwrap();
    assert_eq!(commits(), first + 3, "nothing new, no commit");
    // A field that the manager no longer applies is removed.
    apply("{mode: three}", &[]).unwrap();
    assert_eq!(data(), "{\"mode\":\"three\"}");
    let refused = apply("{mode: four}", &["--field-manager=other"]).unwrap_err();
    assert!(refused.contains("conflict with \"kubectl\": .data.mode"), "{refused}");
    // A push keeps the manager of each field.
    let path = "default/configmap-settings.yaml";
    let file = world.git(&["show", &format!("HEAD:{path}")]);
    assert!(!file.contains("managedFields"), "{file}");
    world.pulls();
    world.pushes(path, &file.replace("three", "pushed"));
    world.until("the push is taken", || data() == "{\"mode\":\"pushed\"}");
    apply("{mode: five}", &[]).unwrap();
    assert_eq!(data(), "{\"mode\":\"five\"}");
}

/// A Deployment must start at the same generation as it would without Git.
#[test]
fn applied_object_starts_at_generation_one() {
    if kubectls("applied_object_starts_at_generation_one").is_empty() {
        return;
    }
    let world = shared::world();
    let namespace = shared::namespace(&world, "generations");
    let apply = ["apply", "-n", namespace, "-f", "-"];
    let web = "apiVersion: apps/v1\nkind: Deployment\nmetadata: {name: web}\nspec:\n  selector: \
               {matchLabels: {app: web}}\n  template:\n    metadata: {labels: {app: web}}\n    \
               spec: {containers: [{name: web, image: 'web:1'}]}\n";
    world.feed(0, "kubectl", &apply, web).unwrap();
    let generation = || {
        let path = "jsonpath={.metadata.generation}";
        let args = ["get", "deployment", "web", "-n", namespace, "-o", path];
        world.kubectl(0, "kubectl", &args).unwrap()
    };
    assert_eq!(generation(), "1");
    world.feed(0, "kubectl", &apply, &web.replace("web:1", "web:2")).unwrap();
    assert_eq!(generation(), "2");
}
