use expect_test::expect;
use k8s_openapi::api::core::v1::{ConfigMap, Event, Namespace, Pod, ServiceAccount};
use model::Key;
use serde_json::{Value, json};

use super::world::{ROOT_CA, World, deployment, pod};

#[test]
fn built_in_namespaces_and_default_service_accounts_are_recreated() {
    let mut world = World::new();
    let names = |world: &World| -> Vec<String> {
        world.all::<Namespace>().iter().map(|(o, _)| o.key().name.to_string()).collect()
    };
    let built_in = ["default", "kube-node-lease", "kube-public", "kube-system"];
    assert_eq!(names(&world), built_in);
    assert_eq!(world.all::<ServiceAccount>().len(), 4);
    world.delete::<ServiceAccount>("default", "default");
    world.delete::<Namespace>("", "kube-public");
    world.settle();
    assert_eq!(names(&world), built_in);
    assert_eq!(world.all::<ServiceAccount>().len(), 4);
}

/// A namespace is deleted after all its objects, pods first, and no object is created in it
/// meanwhile.
#[test]
fn namespace_is_deleted_after_its_contents_with_pods_first() {
    let mut world = World::new();
    world.node("a", "8", "8Gi");
    world.put(json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": "shop" } }));
    let mut web = deployment("web", 2, "web:1", json!({}));
    web["metadata"]["namespace"] = "shop".into();
    world.put(web);
    world.put(json!({
        "apiVersion": "v1", "kind": "ConfigMap",
        "metadata": { "name": "settings", "namespace": "shop" }, "data": { "a": "b" },
    }));
    world.roll();
    assert_eq!(world.all::<Pod>().len(), 2);
    world.delete::<Namespace>("", "shop");
    world.settle();
    let settings = world.view().get::<ConfigMap>("shop", "settings");
    assert!(settings.is_some(), "a pod may still read it");
    assert!(world.all::<Pod>().iter().all(|(o, _)| o.is_terminating()));
    world.roll();
    assert!(world.view().get::<Namespace>("", "shop").is_none());
    assert!(world.view().objects().all(|o| o.key().namespace != "shop"));
}

#[test]
fn events_expire_after_an_hour() {
    let mut world = World::new();
    world.put(pod("big", "1", json!({})));
    world.settle();
    assert_eq!(world.messages("FailedScheduling"), ["no nodes available to schedule pods"]);
    world.live(3599);
    world.settle();
    assert_eq!(world.all::<Event>().len(), 1);
    world.live(1);
    world.settle();
    assert!(world.all::<Event>().is_empty());
}

/// A Namespace from Git starts as one from the API does, survives a change of its file, and is
/// emptied when pruned.
#[test]
fn namespace_from_git_keeps_its_finalizer_and_is_emptied_when_pruned() {
    let mut world = World::new();
    let shop = |team: &str| {
        json!({ "apiVersion": "v1", "kind": "Namespace",
            "metadata": { "name": "shop", "labels": { "team": team } } })
    };
    let finalizers = |world: &World| {
        let namespace = world.view().get::<Namespace>("", "shop").cloned();
        namespace.and_then(|n| n.spec).and_then(|s| s.finalizers)
    };
    world.commit('a', vec![shop("one")], None);
    world.settle();
    assert_eq!(finalizers(&world), Some(vec!["kubernetes".to_owned()]));
    world.commit('b', vec![shop("two")], None);
    world.settle();
    assert_eq!(finalizers(&world), Some(vec!["kubernetes".to_owned()]));
    world.commit('c', Vec::new(), None);
    world.settle();
    assert!(world.view().objects().all(|o| o.key().namespace != "shop"));
    assert!(world.view().get::<Namespace>("", "shop").is_none());
}

/// Every namespace has a ConfigMap with the API's root certificate; changes by users are undone.
#[test]
fn every_namespace_has_the_root_ca_config_map() {
    let mut world = World::new();
    let trusted = |world: &World| -> Vec<String> {
        let maps = world.all::<ConfigMap>().into_iter();
        let maps = maps.filter(|(o, _)| o.key().name == "kube-root-ca.crt");
        maps.map(|(_, m)| m.data.clone().unwrap_or_default()["ca.crt"].clone()).collect()
    };
    let right = [ROOT_CA; 4];
    assert_eq!(trusted(&world), right);
    world.edit::<ConfigMap>("kube-root-ca.crt", |value| value["data"]["ca.crt"] = "mine".into());
    world.settle();
    assert_eq!(trusted(&world), right);
    world.delete::<ConfigMap>("kube-system", "kube-root-ca.crt");
    world.edit::<ConfigMap>("kube-root-ca.crt", |value| value["data"]["more"] = "x".into());
    world.edit::<ConfigMap>("kube-root-ca.crt", |value| value["immutable"] = true.into());
    world.settle();
    assert_eq!(trusted(&world), right);
    assert_eq!(world.full_pass(), Vec::<String>::new());
}

/// The namespace waits for its last objects, and its conditions list them; finalizers of other
/// controllers stay.
#[test]
fn terminating_namespace_conditions_list_remaining_content_and_finalizers() {
    let mut world = World::new();
    world.put(json!({
        "apiVersion": "v1", "kind": "Namespace",
        "metadata": { "name": "shop", "finalizers": ["example.com/last"] },
    }));
    let held = |finalizers: Value| {
        json!({
            "apiVersion": "v1", "kind": "ConfigMap",
            "metadata": { "name": "held", "namespace": "shop", "finalizers": finalizers },
        })
    };
    world.put(held(json!(["example.com/hold"])));
    world.put(json!({
        "apiVersion": "policy/v1", "kind": "PodDisruptionBudget",
        "metadata": { "name": "web", "namespace": "shop" },
        "spec": { "minAvailable": 1, "selector": {} },
    }));
    world.settle();
    world.delete::<Namespace>("", "shop");
    world.settle();
    let status_text = |world: &World| {
        let status = world.view().get::<Namespace>("", "shop").unwrap().status.clone().unwrap();
        let conditions = status.conditions.unwrap_or_default().into_iter();
        let lines = conditions.map(|c| {
            let text = c.message.unwrap_or_default();
            format!("{}={} {}: {text}", c.type_, c.status, c.reason.unwrap_or_default())
        });
        format!("{}\n{}", status.phase.unwrap_or_default(), lines.collect::<Vec<_>>().join("\n"))
    };
    let waiting = status_text(&world);
    expect![[r#"
        Terminating
        NamespaceDeletionDiscoveryFailure=False ResourcesDiscovered: All resources successfully discovered
        NamespaceDeletionGroupVersionParsingFailure=False ParsedGroupVersions: All legacy kube types successfully parsed
        NamespaceDeletionContentFailure=False ContentDeleted: All content successfully deleted, may be waiting on finalization
        NamespaceContentRemaining=True SomeResourcesRemain: Some resources are remaining: configmaps. has 1 resource instances
        NamespaceFinalizersRemaining=True SomeFinalizersRemain: Some content in the namespace has finalizers remaining: example.com/hold in 1 resource instances"#]]
    .assert_eq(&waiting);
    assert_eq!(world.full_pass(), Vec::<String>::new());
    world.put(held(json!([])));
    world.settle();
    expect![[r#"
        Terminating
        NamespaceDeletionDiscoveryFailure=False ResourcesDiscovered: All resources successfully discovered
        NamespaceDeletionGroupVersionParsingFailure=False ParsedGroupVersions: All legacy kube types successfully parsed
        NamespaceDeletionContentFailure=False ContentDeleted: All content successfully deleted, may be waiting on finalization
        NamespaceContentRemaining=False ContentRemoved: All content successfully removed
        NamespaceFinalizersRemaining=False ContentHasNoFinalizers: All content-preserving finalizers finished"#]]
    .assert_eq(&status_text(&world));
    let finalizers = |world: &World| {
        let namespace = world.view().get::<Namespace>("", "shop").cloned();
        namespace.and_then(|n| n.spec).and_then(|s| s.finalizers).unwrap_or_default()
    };
    assert_eq!(finalizers(&world), Vec::<String>::new());
    let mut shop = world.view().object(&Key::of::<Namespace>("", "shop")).unwrap().value();
    shop["metadata"]["finalizers"] = json!([]);
    world.put(shop);
    world.settle();
    assert!(world.view().get::<Namespace>("", "shop").is_none());
}
