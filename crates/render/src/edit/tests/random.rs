//! Random repositories and edits: either exactly the requested change is made, or nothing changes
//! and the rejection names a place to edit.

use model::Key;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::{Files, between};
use crate::edit::Edit;

/// Fields of a kustomization besides its resources.
const MORE: [&str; 9] = [
    "namePrefix: p-\n",
    "namespace: kube-public\n",
    "images: [{name: box, newTag: \"7\"}]\n",
    "images: [{name: box, newName: registry/box}]\n",
    "commonAnnotations: {who: ann}\n",
    "labels: [{pairs: {team: shop}}]\n",
    "replicas: [{name: web, count: 3}]\n",
    "patches:\n- patch: |\n    apiVersion: apps/v1\n    kind: Deployment\n    metadata: {name: web}\n    spec: {replicas: 4}\n",
    "configMapGenerator: [{name: gen, literals: [a=b]}]\n",
];

fn deployment(name: &str) -> String {
    format!(
        "apiVersion: apps/v1\nkind: Deployment\nmetadata: {{name: {name}}}\nspec:\n  replicas: 2\n  \
         selector: {{matchLabels: {{app: {name}}}}}\n  template:\n    metadata: {{labels: {{app: \
         {name}}}}}\n    spec:\n      containers:\n      - {{name: c, image: 'box:1'}}\n"
    )
}

/// A base, alone or with one or two overlays; the bits of `base` and `overlay` choose their fields.
fn repository(overlays: usize, base: usize, overlay: usize) -> Files {
    let more = |bits: usize| -> String {
        let is_set = |(at, _): &(usize, &&str)| bits & (1 << at) != 0;
        let mut seen = Vec::new();
        let mut chosen: Vec<&str> =
            MORE.iter().enumerate().filter(is_set).map(|(_, m)| *m).collect();
        // Each field only once.
        chosen.retain(|text| {
            let field = text.split(':').next();
            let is_new = !seen.contains(&field);
            seen.push(field);
            is_new
        });
        chosen.concat()
    };
    let mut files = Files::of(&[
        ("base/web.yaml", &deployment("web")),
        ("base/side.yaml", &deployment("side")),
        ("base/kustomization.yaml", &format!("resources: [web.yaml, side.yaml]\n{}", more(base))),
    ]);
    for number in 0..overlays {
        let text = format!("resources: [../base]\nnameSuffix: -{number}\n{}", more(overlay));
        files.0.insert(format!("o{number}/kustomization.yaml"), text);
    }
    files
}

fn change(value: &mut Value, number: usize) {
    let meta = |value: &mut Value, field: &str, name: &str| {
        if !value["metadata"][field].is_object() {
            value["metadata"][field] = json!({});
        }
        value["metadata"][field][name] = "new".into();
    };
    if value["kind"] == "ConfigMap" {
        value["data"]["a"] = "c".into();
        return;
    }
    match number {
        0 => value["spec"]["replicas"] = 9.into(),
        1 => value["spec"]["template"]["spec"]["containers"][0]["image"] = "box:9".into(),
        2 => meta(value, "labels", "team"),
        3 => meta(value, "annotations", "who"),
        4 => value["spec"]["template"]["spec"]["containers"][0]["args"] = json!(["-a"]),
        _ => {
            value["spec"]["replicas"] = 8.into();
            value["spec"]["minReadySeconds"] = 5.into();
            meta(value, "labels", "other");
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(300))]

    /// What must not happen: a partial change, an additional one, or a rejection without a place to
    /// edit.
    #[test]
    fn random_edit_is_applied_exactly_or_refused_with_a_file_name(
        (overlays, base, overlay) in (0..3usize, 0..512usize, 0..512usize),
        (which, what) in (any::<prop::sample::Index>(), 0..7usize),
    ) {
        let files = repository(overlays, base, overlay);
        let (manifests, _) = files.manifests();
        let options = crate::Options::default();
        prop_assume!(manifests.problems(&options).is_empty());
        let keys: Vec<Key> = manifests.keys().cloned().collect();
        let key = &keys[which.index(keys.len())];
        let old = manifests.object(key).unwrap().object.value();
        let mut new = old.clone();
        change(&mut new, what);
        let edit = if what == 6 { Edit::Delete } else { between(old.clone(), new.clone()) };
        match files.rewrite(&key.to_path(), &edit) {
            Err(problem) => prop_assert!(problem.file.ends_with(".yaml"), "{problem:?}"),
            Ok(made) => {
                let (after, _) = files.with(&made).manifests();
                prop_assert_eq!(after.problems(&options), vec![]);
                let is_generated = key.name.contains("gen");
                for other in keys.iter().filter(|other| *other != key) {
                    let digest = |p: &crate::Manifests| p.object(other).map(|o| o.digest);
                    prop_assert_eq!(digest(&manifests), digest(&after), "{}", other);
                }
                let found = after.object(key).map(|found| found.object.value());
                match (what, is_generated) {
                    (6, _) => prop_assert_eq!(found, None),
                    (_, true) => prop_assert_eq!((found, after.len()), (None, manifests.len())),
                    _ => prop_assert_eq!(found, Some(new)),
                }
            }
        }
    }
}
