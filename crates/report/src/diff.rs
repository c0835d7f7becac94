//! The changes that a commit would make, for `mainstay plan`.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::{batch::v1::Job, core::v1::Secret};
use model::{Key, Object, Problem, Seal};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use state::{DesiredObject, Origin, View};

/// The annotations that the cluster writes when it binds a PVC to a volume.
const BINDING: [&str; 2] =
    ["pv.kubernetes.io/bind-completed", "pv.kubernetes.io/bound-by-controller"];

/// The changes that a commit would make to the cluster in its current state.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlanReport {
    /// The full ID of the applied commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub base: Option<String>,
    /// The full id of the commit that the plan is for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub commit: Option<String>,
    /// The problems for which the commit would be rejected. If there are any, none of the changes
    /// below would be applied.
    pub problems: Vec<Problem>,
    /// Warnings for the commit's author.
    pub warnings: Vec<Problem>,
    /// Objects that would be created.
    pub added: Vec<ObjectLine>,
    /// Objects that would change.
    pub changed: Vec<ObjectChange>,
    /// Objects that would be deleted.
    pub pruned: Vec<ObjectLine>,
    /// Hooks that would run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub hooks: Vec<HookLine>,
    /// Pods that would be replaced or deleted, as `namespace/name`.
    pub restarts: Vec<String>,
    /// The pods among `restarts` that would be deleted with their workload.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub deleted_pods: Vec<String>,
    /// The PVCs that StatefulSets would create with new, empty volumes, as `namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub empty_claims: Vec<String>,
    /// The PVCs of deleted StatefulSets that would be retained with their data, as
    /// `namespace/name`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retained_claims: Vec<String>,
    /// The nodes that new pods would run on.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub placed: Vec<PlacedPods>,
    /// New pods that fit on no node, or that a policy rejects.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unplaced: Vec<UnplacedPods>,
}

impl PlanReport {
    /// Whether the commit would change nothing.
    pub fn is_empty(&self) -> bool {
        self.added.is_empty() && self.changed.is_empty() && self.pruned.is_empty()
    }

    /// Adds the plan of another unit for the same commit.
    pub fn extend(&mut self, other: Self) {
        self.problems.extend(other.problems);
        self.warnings.extend(other.warnings);
        self.added.extend(other.added);
        self.changed.extend(other.changed);
        self.pruned.extend(other.pruned);
        self.hooks.extend(other.hooks);
        self.restarts.extend(other.restarts);
        self.deleted_pods.extend(other.deleted_pods);
        self.empty_claims.extend(other.empty_claims);
        self.retained_claims.extend(other.retained_claims);
        self.placed.extend(other.placed);
        self.unplaced.extend(other.unplaced);
    }
}

/// One hook that would run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct HookLine {
    /// The phase in which the hook runs, for example `PreSync`.
    pub phase: String,
    /// The hook, with its file and line.
    #[serde(flatten)]
    pub object: ObjectLine,
}

/// The hooks among the objects of a commit, in the order in which they run.
pub fn hooks(wanted: &[DesiredObject]) -> Vec<HookLine> {
    let hook = |desired: &DesiredObject| {
        let order = kinds::order(&desired.object);
        let (phase, origin) = (order.hook?.phase, &desired.origin);
        let object = line(desired.object.key(), &origin.file, origin.line);
        Some(((phase, order.wave), HookLine { phase: phase.as_str().to_owned(), object }))
    };
    let mut hooks: Vec<_> = wanted.iter().filter_map(hook).collect();
    hooks.sort_by(|(a, x), (b, y)| (a, &x.object.object).cmp(&(b, &y.object.object)));
    hooks.into_iter().map(|(_, line)| line).collect()
}

/// New pods of one workload on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PlacedPods {
    /// The workload, for example `Deployment shop/web`.
    pub object: String,
    /// The node that the pods would run on.
    pub node: String,
    /// How many new pods of the workload would run on the node.
    pub pods: u64,
}

/// New pods of one workload that would not run.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UnplacedPods {
    /// The workload, with its file and line.
    #[serde(flatten)]
    pub object: ObjectLine,
    /// How many new pods of the workload would not run.
    pub pods: u64,
    /// The reason, as reported by the scheduler or the policy.
    pub reason: String,
}

/// One object, with its file and line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectLine {
    /// The object, for example `Deployment shop/web`.
    pub object: String,
    /// The file that defines the object.
    pub file: String,
    /// The line of the object in that file, from 1.
    pub line: u32,
}

/// One object that would change.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ObjectChange {
    /// The object, with its file and line.
    #[serde(flatten)]
    pub object: ObjectLine,
    /// The fields of the object that would change.
    pub fields: Vec<FieldChange>,
}

/// One field of an object, before and after the commit.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct FieldChange {
    /// The path of the field, for example `spec.template.spec.containers[web].image`.
    pub path: String,
    /// The value before the commit; absent when the field did not exist. Never a Secret's data or a
    /// sealed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub old: Option<Value>,
    /// The value after the commit; absent when the field would be removed. Never a Secret's data or
    /// a sealed value.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub new: Option<Value>,
}

/// The changes of a commit that creates or changes the objects `new` and deletes the objects
/// `gone`. `new` needs only the objects that may differ from State. The caller adds `commit`, the
/// problems that were found before there were objects, and the effects on pods.
pub fn diff(view: &View, new: &[DesiredObject], gone: &[Key]) -> PlanReport {
    let mut report = PlanReport {
        base: view.head().map(|head| head.commit.to_string()),
        ..PlanReport::default()
    };
    new.iter().for_each(|desired| one(view, desired, &mut report));
    for (key, origin) in gone.iter().filter_map(|key| Some((key, view.origin(key)?))) {
        report.pruned.push(line(key, &origin.file, origin.line));
    }
    report
}

/// What one commit changed against another: two sets of objects, each with its file and line.
pub fn difference<'a>(
    old: &BTreeMap<&'a Key, (&'a Object, ObjectLine)>,
    new: &BTreeMap<&'a Key, (&'a Object, ObjectLine)>,
) -> PlanReport {
    let mut report = PlanReport::default();
    for (key, (object, line)) in new {
        match old.get(key) {
            None => report.added.push(line.clone()),
            Some((before, _)) => {
                let fields = fields(before, object);
                if !fields.is_empty() {
                    report.changed.push(ObjectChange { object: line.clone(), fields });
                }
            }
        }
    }
    let gone = old.iter().filter(|(key, _)| !new.contains_key(*key));
    report.pruned = gone.map(|(_, (_, line))| line.clone()).collect();
    report
}

/// The fields that differ between two forms of an object, without secret and sealed values.
fn fields(before: &Object, after: &Object) -> Vec<FieldChange> {
    let mut fields = Vec::new();
    compare("", Some(&spoken(before)), Some(&spoken(after)), &mut fields);
    if after.key().is::<Secret>() {
        fields.iter_mut().for_each(conceal);
    }
    fields.iter_mut().for_each(seal);
    fields
}

fn line(key: &Key, file: &str, line: u32) -> ObjectLine {
    ObjectLine { object: key.to_string(), file: file.to_owned(), line }
}

fn one(view: &View, desired: &DesiredObject, report: &mut PlanReport) {
    let (key, origin) = (desired.object.key(), &desired.origin);
    let object = line(key, &origin.file, origin.line);
    let Some(live) = view.object(key) else {
        // An object that completed and was deleted is not recreated.
        let is_done = |was: &Origin| was.ended.is_some() && was.has_same_manifest(origin);
        if !view.origin(key).is_some_and(is_done) {
            report.added.push(object);
        }
        return;
    };
    let next = match view.kinds().adopt(live, &desired.object) {
        Ok(next) => next,
        // The new Job replaces the live one.
        Err(_) if key.is::<Job>() => as_after(live, &desired.object),
        Err(errors) => {
            report.problems.extend(errors.into_iter().map(|e| Problem {
                file: origin.file.clone(),
                line: origin.line,
                field: e.field,
                message: e.detail,
                reason: None,
            }));
            return;
        }
    };
    let mut fields = fields(live, &next);
    // The number of replicas was set while the workload ran, and stays.
    fields.retain(|field| !(origin.open && field.path == "spec.replicas"));
    if !fields.is_empty() {
        report.changed.push(ObjectChange { object, fields });
    }
}

/// A Job that replaces another, with the selector and the labels that the cluster gives to a Job:
/// the two Jobs differ only in the fields that a file can set.
fn as_after(live: &Object, job: &Object) -> Object {
    let mut value = job.value();
    value["metadata"]["uid"] = live.uid().into();
    Object::from_value(&value).map_or_else(|_| job.clone(), |job| kinds::with_own_selector(&job))
}

/// The fields that a file can set: without status, and without the metadata that the cluster
/// writes.
fn spoken(object: &Object) -> Value {
    let mut value = object.value();
    let Some(map) = value.as_object_mut() else { return value };
    map.remove("status");
    if let Some(metadata) = map.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.retain(|field, _| {
            matches!(field.as_str(), "labels" | "annotations" | "finalizers" | "ownerReferences")
        });
        if let Some(annotations) = metadata.get_mut("annotations").and_then(Value::as_object_mut) {
            annotations.retain(|name, _| {
                !matches!(name.as_str(), "mainstay.io/commit" | "mainstay.io/source" | Seal::NAME)
                    && name != "deployment.kubernetes.io/revision"
                    && name != "deprecated.daemonset.template.generation"
                    && name != kinds::ownership::RUNTIME_FIELDS
                    && name != kinds::ownership::CREATED_BY
                    && !BINDING.contains(&name.as_str())
            });
            if annotations.is_empty() {
                metadata.remove("annotations");
            }
        }
    }
    value
}

fn conceal(change: &mut FieldChange) {
    let secret = ["data", "stringData"];
    let top = change.path.split(['.', '[']).next().unwrap_or_default();
    if secret.contains(&top) {
        for value in [&mut change.old, &mut change.new].into_iter().flatten() {
            *value = Value::from("(secret)");
        }
    }
}

/// Also hides ciphertext: it is meaningless to a reader and could be mistaken for plaintext.
fn seal(change: &mut FieldChange) {
    for value in [&mut change.old, &mut change.new].into_iter().flatten() {
        if Seal::is_in(value.to_string().as_bytes()) {
            *value = Value::from("(sealed)");
        }
    }
}

/// Collects the smallest differing parts. Lists whose items have names are compared by name.
fn compare(path: &str, old: Option<&Value>, new: Option<&Value>, out: &mut Vec<FieldChange>) {
    match (old, new) {
        (old, new) if old == new => {}
        (Some(Value::Object(a)), Some(Value::Object(b))) => {
            let fields: BTreeSet<&String> = a.keys().chain(b.keys()).collect();
            for field in fields {
                compare(&join(path, field), a.get(field), b.get(field), out);
            }
        }
        (Some(Value::Array(a)), Some(Value::Array(b))) => lists(path, a, b, out),
        (old, new) => {
            let (old, new) = (old.cloned(), new.cloned());
            out.push(FieldChange { path: path.to_owned(), old, new });
        }
    }
}

fn lists(path: &str, a: &[Value], b: &[Value], out: &mut Vec<FieldChange>) {
    if let (Some(a), Some(b)) = (by_name(a), by_name(b)) {
        let mut names: Vec<&str> = a.iter().map(|(name, _)| *name).collect();
        names.extend(b.iter().map(|(name, _)| *name).filter(|n| a.iter().all(|(m, _)| m != n)));
        let find = |list: &[(&str, &Value)], name: &str| {
            list.iter().find(|(n, _)| *n == name).map(|(_, value)| (*value).clone())
        };
        for name in names {
            let (old, new) = (find(&a, name), find(&b, name));
            compare(&format!("{path}[{name}]"), old.as_ref(), new.as_ref(), out);
        }
        return;
    }
    for i in 0..a.len().max(b.len()) {
        compare(&format!("{path}[{i}]"), a.get(i), b.get(i), out);
    }
}

/// The items by their names; `None` when an item has no name or two items have the same name.
fn by_name(list: &[Value]) -> Option<Vec<(&str, &Value)>> {
    let named: Vec<(&str, &Value)> =
        list.iter().map(|v| Some((v.get("name")?.as_str()?, v))).collect::<Option<_>>()?;
    let distinct: BTreeSet<&str> = named.iter().map(|(name, _)| *name).collect();
    (distinct.len() == named.len()).then_some(named)
}

/// Names with a dot or a slash (annotations, file names) are written in brackets, so that a path
/// can be split again.
fn join(path: &str, field: &str) -> String {
    match (path.is_empty(), field.contains(['.', '/'])) {
        (true, false) => field.to_owned(),
        (false, false) => format!("{path}.{field}"),
        (_, true) => format!("{path}[{field}]"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn diff_lists_objects_and_fields_and_redacts_secrets() {
        let object = |kind: &str, name: &str, value: &str| {
            let value = serde_json::json!({
                "apiVersion": "v1", "kind": kind, "metadata": { "name": name, "namespace": "a" },
                "data": { "k": value },
            });
            Object::from_value(&value).unwrap()
        };
        let old = [
            object("ConfigMap", "gone", "1"),
            object("ConfigMap", "x", "1"),
            object("Secret", "s", "MQ=="),
        ];
        let new = [
            object("ConfigMap", "new", "1"),
            object("ConfigMap", "x", "2"),
            object("Secret", "s", "Mg=="),
        ];
        fn by_key(objects: &[Object]) -> BTreeMap<&Key, (&Object, ObjectLine)> {
            objects.iter().map(|o| (o.key(), (o, line(o.key(), "a.yaml", 1)))).collect()
        }
        let report = difference(&by_key(&old), &by_key(&new));
        assert_eq!(
            crate::plan_text(&report),
            "+ ConfigMap a/new (a.yaml:1)\n\
             ~ ConfigMap a/x (a.yaml:1)\n    data.k: \"1\" → \"2\"\n\
             ~ Secret a/s (a.yaml:1)\n    data.k: \"(secret)\" → \"(secret)\"\n\
             - ConfigMap a/gone (was a.yaml:1)\n"
        );
    }

    #[test]
    fn diff_masks_encrypted_values() {
        let value = |text: &str| Some(Value::from(text));
        let (old, new) = (value("plain"), value("ENC[AES256_GCM,data:x,iv:y,tag:z,type:str]"));
        let mut change = FieldChange { path: "data.k".into(), old, new };
        seal(&mut change);
        assert_eq!((change.old, change.new), (value("plain"), value("(sealed)")));
    }
}
