//! The deletion guard: what a commit may delete, with everything that the deletion cascades to.

use expect_test::expect;
use model::Key;
use serde_json::json;
use state::MAIN_SOURCE;

use super::{
    guest::{child, problems, take},
    world::World,
};

const APPROVED: [(&str, &str); 1] = [("Prune-Approved", "yes")];
const OTHER: (&str, &str) =
    ("other.yaml", "{apiVersion: v1, kind: ConfigMap, metadata: {name: other}}");
const SHOP: (&str, &str) =
    ("shop.yaml", "{apiVersion: v1, kind: Namespace, metadata: {name: shop}}");
const DEFINITION: (&str, &str) = (
    "crd.yaml",
    "apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: stores.example.org}
spec:
  group: example.org
  scope: Namespaced
  names: {kind: Store, plural: stores}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
",
);

fn claim(metadata: &serde_json::Value) -> serde_json::Value {
    let spec =
        json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": metadata, "spec": spec})
}

fn running(files: &[(&str, &str)]) -> World {
    let mut world = World::new();
    let first = child(&world, MAIN_SOURCE, 'a', files, &[]);
    take(&mut world, &first);
    world.settle();
    world
}

/// Creates the PVC `data`, owned by the object with this key.
fn add_claim_of(world: &mut World, owner: &str) {
    let owner = world.view().object(&Key::parse(owner).unwrap()).unwrap();
    let reference = json!({"apiVersion": owner.api_version(), "kind": owner.key().kind.kind,
        "name": owner.key().name, "uid": owner.uid()});
    world.put(claim(
        &json!({"name": "data", "namespace": "default", "ownerReferences": [reference]}),
    ));
}

#[test]
fn a_definition_with_objects_needs_approval() {
    let mut world = running(&[OTHER, DEFINITION]);
    assert_eq!(problems(&child(&world, MAIN_SOURCE, 'b', &[OTHER], &[])), "", "it has no objects");
    let store = json!({"apiVersion": "example.org/v1", "kind": "Store",
        "metadata": {"name": "orders", "namespace": "default"}});
    let object = model::Object::from_value(&store).unwrap();
    let put = state::Op::Put { object, expect: state::Expect::Absent, part: state::Part::Main };
    world.done(vec![state::Command::Write(vec![put])]);
    add_claim_of(&mut world, "Store.example.org/default/orders");
    expect![[r#"
        the commit deletes CustomResourceDefinition stores.example.org and also Store default/orders, and PersistentVolumeClaim default/data: if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push
    "#]].assert_eq(&problems(&child(&world, MAIN_SOURCE, 'b', &[OTHER], &[])));
    let approved = child(&world, MAIN_SOURCE, 'b', &[OTHER], &APPROVED);
    assert_eq!((problems(&approved), approved.warnings.len()), (String::new(), 1));
}

#[test]
fn removing_a_gateway_api_crd_needs_no_prune_approval() {
    let classes = kinds::networking::gateway::built_in_definitions().next().unwrap().to_string();
    let world = running(&[OTHER, ("crd.yaml", &classes)]);
    assert!(
        world
            .view()
            .object(&Key::of::<kinds::networking::gateway::GatewayClass>("", "mainstay"))
            .is_some()
    );
    assert_eq!(problems(&child(&world, MAIN_SOURCE, 'b', &[OTHER], &[])), "");
}

#[test]
fn the_owner_of_a_claim_needs_approval_and_is_retained_by_a_rollback() {
    let mut world = running(&[OTHER, SHOP]);
    add_claim_of(&mut world, "ConfigMap/default/other");
    expect![[r#"
        the commit deletes ConfigMap default/other and also PersistentVolumeClaim default/data: if that is intended, add the trailer "Prune-Approved: yes" to the commit message, or run `mainstay approve` after the push
    "#]].assert_eq(&problems(&child(&world, MAIN_SOURCE, 'b', &[SHOP], &[])));
    let rollback = child(&world, MAIN_SOURCE, 'b', &[SHOP], &[("Via", "mainstay rollback")]);
    assert_eq!(
        (rollback.deletes.len(), &*rollback.retained),
        (0, &["ConfigMap/default/other".to_owned()][..])
    );
    take(&mut world, &rollback);
    world.settle();
    assert!(
        world.view().object(&Key::parse("PersistentVolumeClaim/default/data").unwrap()).is_some()
    );
    assert_eq!(child(&world, MAIN_SOURCE, 'c', &[SHOP], &[]).retained.len(), 1);
    assert!(child(&world, MAIN_SOURCE, 'c', &[OTHER, SHOP], &[]).retained.is_empty());
}

#[test]
fn namespace_deletion_is_refused_if_it_contains_a_pvc_marked_to_be_kept() {
    let marks =
        [("argocd.argoproj.io/sync-options", "Prune=false"), ("helm.sh/resource-policy", "keep")];
    for (name, value) in marks {
        let kept =
            claim(&json!({"name": "orders", "namespace": "shop", "annotations": {name: value}}));
        let world = running(&[OTHER, SHOP, ("claim.yaml", &kept.to_string())]);
        assert_eq!(
            problems(&child(&world, MAIN_SOURCE, 'b', &[OTHER], &APPROVED)),
            "shop.yaml:1: deleting Namespace shop would delete PersistentVolumeClaim shop/orders, which must not \
             be pruned: keep the manifest of Namespace shop, or remove the annotation that prevents pruning in an \
             earlier commit\n"
        );
        let alone = child(&world, MAIN_SOURCE, 'b', &[OTHER, SHOP], &APPROVED);
        assert_eq!(
            (problems(&alone), alone.deletes.len(), alone.left.len()),
            (String::new(), 0, 1)
        );
    }
}
