//! Compares two responses to the same manifest. Each difference becomes a line without names,
//! numbers and the path of a pod's spec, so that equal causes give equal lines.

use std::collections::{BTreeMap, BTreeSet};

use mainstay::kinds::{self, FieldError, Kinds, Strictness};
use serde_json::{Value, json};

use super::program::Answer;

/// The uid that both sides give a new object.
const UID: &str = "00000000-0000-0000-0000-000000000001";

/// The path of the pod's spec in each kind that has one.
const POD_SPECS: [(&str, &str); 10] = [
    ("Pod", "spec"),
    ("PodTemplate", "template.spec"),
    ("Deployment", "spec.template.spec"),
    ("ReplicaSet", "spec.template.spec"),
    ("ReplicationController", "spec.template.spec"),
    ("StatefulSet", "spec.template.spec"),
    ("DaemonSet", "spec.template.spec"),
    ("Job", "spec.template.spec"),
    ("CronJob", "spec.jobTemplate.spec.template.spec"),
    ("PodCertificateRequest", "-"),
];

/// The result of mainstay's admission for one manifest.
pub(crate) enum Admission {
    Taken(Box<Value>),
    Unreadable(Vec<FieldError>),
    Refused(Vec<FieldError>),
}

pub(crate) fn ours(sent: &Value) -> Admission {
    let mut sent = sent.clone();
    let text = |field: &str| sent[field].as_str().unwrap_or_default();
    let api_version = text("apiVersion").to_owned();
    let all = Kinds::default();
    let served = all.served(&api_version, text("kind")).map(|(info, _)| info.clone());
    let Some(info) = served else { panic!("{sent}: not served") };
    // mainstay takes the namespace from the request, which this test does not have.
    if info.namespaced && sent["metadata"].is_object() {
        sent["metadata"]["namespace"] = "default".into();
    }
    match kinds::admit(sent, Strictness::Strict) {
        Ok(admitted) => {
            let mut value = kinds::create(&admitted.object).value();
            value["metadata"]["uid"] = UID.into();
            let created = mainstay::model::Object::from_value(&value).unwrap();
            let value = kinds::with_own_selector(&created).value();
            Admission::Taken(Box::new(info.served_at(&api_version, value)))
        }
        Err(errors) if errors.iter().any(|e| e.reason.is_decoding()) => {
            Admission::Unreadable(errors)
        }
        Err(errors) => Admission::Refused(errors),
    }
}

/// The differences as lines, each with the differing values or the error message.
pub(crate) type Differences = BTreeMap<String, String>;

/// The differences between the responses; empty when they agree.
pub(crate) fn differences(sent: &Value, ours: &Admission, theirs: &Answer) -> Differences {
    let kind = sent["kind"].as_str().unwrap_or_default();
    let cause = |reason: &str, field: &str| format!("{} {reason}", plain_field(kind, field));
    let causes = theirs.causes.iter();
    let of_theirs: Differences = causes
        .map(|c| (called(cause(&c.reason, &c.field)), format!("{}: {}", c.field, c.message)))
        .collect();
    let of_ours = |errors: &[FieldError]| -> Differences {
        errors.iter().map(|e| (cause(e.reason.as_cause(), &e.field), e.to_string())).collect()
    };
    let lines = |what: &str, of: Differences, agreed: &Differences| -> Differences {
        let new = of.into_iter().filter(|(line, _)| !agreed.contains_key(line));
        new.map(|(line, words)| (format!("{what}: {line}"), words)).collect()
    };
    let nothing = Differences::new();
    match (ours, &theirs.object, &theirs.unreadable) {
        (Admission::Taken(ours), Some(theirs), _) => objects(kind, sent, ours, theirs),
        (Admission::Taken(_), None, Some(why)) => {
            Differences::from([(format!("taken: {kind} unreadable"), why.clone())])
        }
        (Admission::Taken(_), None, None) => lines("taken", of_theirs, &nothing),
        (Admission::Refused(errors) | Admission::Unreadable(errors), Some(_), _) => {
            lines("refused", of_ours(errors), &nothing)
        }
        (Admission::Refused(errors), None, None) => {
            // More errors on mainstay's side are fine: Kubernetes would report them once the others
            // are fixed. A wrong error shows with a manifest that has no other error.
            lines("not told", of_theirs, &of_ours(errors))
        }
        // A side that cannot read a manifest does not report its other errors.
        (Admission::Unreadable(_), None, _) | (Admission::Refused(_), None, Some(_)) => nothing,
    }
}

/// Accepted differences: a text that occurs in the line or in its values, and the reason.
const KNOWN: [(&str, &str); 63] = [
    ("lifecycle", "stop signals are sent here; Kubernetes has them behind a switch that is off"),
    (".preferredHolder", OFF),
    ("Lease spec.strategy", OFF),
    (".evictionResponders", OFF),
    (".schedulingGroup", OFF),
    (".scheduling", OFF),
    (".bindMountOptions", OFF),
    (".grpc.mode", OFF),
    (".httpGet.protocol", OFF),
    (".user", OFF),
    (".defaultUser", OFF),
    (".emptyDir.mode", OFF),
    ("labelSelector.matchExpressions", JOINED_LATER),
    ("podAffinityTerm[]", JOINED_LATER),
    ("DuringExecution[][]", JOINED_LATER),
    ("topologySpreadConstraints[][]", JOINED_LATER),
    ("POD.resources", "requests that follow from limits of a whole pod are not written into it"),
    ("windowsOptions", NO_WINDOWS),
    ("windows pod", NO_WINDOWS),
    ("hostProcess containers", NO_WINDOWS),
    ("not told: Deployment spec.selector", PART),
    ("not told: ReplicaSet spec.selector", PART),
    ("not told: StatefulSet spec.selector", PART),
    ("not told: DaemonSet spec.selector", PART),
    ("clusterRoleSelectors[] FieldValueInvalid", PART),
    ("not told: Job spec.selector", "a selector that is the cluster's to make is not looked into"),
    ("not told: metadata.labels", "a Job's labels are those of its template, and told there"),
    ("`selector` does not match template `labels`", FOLLOWS),
    ("not told: POD.containers[].volumeMounts[].name FieldValueNotFound", FOLLOWS),
    ("maxSurge` is 0", FOLLOWS),
    ("maxSurge is 0", FOLLOWS),
    ("not told: Service spec", FOLLOWS),
    ("not told: POD.ephemeralContainers", LATER),
    ("not told: POD.nodeName", LATER),
    ("ullPolicy", "a text that names no image has no tag either"),
    ("provided port is not in the valid range", NOT_ASKED),
    ("healthCheckNodePort", NOT_ASKED),
    ("found null", "null among texts or amounts is an empty one to Go, and a mistake to us"),
    ("found sequence", "a list of no numbers is not text either"),
    ("`type` is 'ExternalName'", "a port of a Service that has none is a mistake"),
    ("k8s.io namespaces are reserved", "no driver of ours reads options"),
    ("refused: PersistentVolume spec.flexVolume", "a volume is in one place"),
    ("PVC name ", FOLLOWS),
    ("RuntimeClass overhead", "amounts of the overhead are read as those of containers"),
    ("not told: Ingress spec", FOLLOWS),
    ("not told: Job spec.successPolicy", FOLLOWS),
    ("POD.runtimeClassName", EMPTY),
    ("seccompProfile.localhostProfile", "a profile without a name is none"),
    ("StorageClass reclaimPolicy", EMPTY),
    ("Unsupported value: \"\"", EMPTY),
    ("preemptionPolicy", EMPTY),
    (".policies FieldValueRequired", EMPTY),
    ("name or generateName is required", "Kubernetes draws a name for a LimitRange without one"),
    ("metadata.generateName", "the prefix of a name that is given is not looked at"),
    ("metadata.finalizers[]", "some kinds take finalizers that belong to nobody"),
    ("010.0.0.1", "an address does not begin with zeros"),
    (
        "volumeClaimTemplates[] FieldValueTypeInvalid",
        "a claim's template of another kind is a mistake",
    ),
    (".inlineVolumeSpec", "only programs write VolumeAttachments, and none an inline volume"),
    ("spec.source.persistentVolumeName", "only programs write VolumeAttachments"),
    ("refused: POD.terminationGracePeriodSeconds", "nobody means a negative time"),
    ("refused: StatefulSet spec.revisionHistoryLimit", "nobody means a negative number"),
    ("must not have leading or trailing whitespace", "pods of such a template could not start"),
    ("not told: PersistentVolume spec", "of sources that Kubernetes has given up, less is asked"),
];

const FOLLOWS: &str = "it follows from another mistake, which is told";
const LATER: &str = "it is told when the rest is right";
const EMPTY: &str = "what is empty is what holds when nobody says";
const OFF: &str = "Kubernetes has it behind a switch that is off, and drops it without a word";
const JOINED_LATER: &str =
    "matchLabelKeys join the selector when a pod is placed, not when it is written";
const NO_WINDOWS: &str = "no node runs Windows";
const PART: &str = "told is the part that is wrong, not the whole once more";
const NOT_ASKED: &str = "the program has no allocators, which say so in a cluster";

/// The reason for which a difference is accepted, if any.
pub(crate) fn reason(line: &str, words: &str) -> Option<&'static str> {
    let known = KNOWN.iter().find(|(what, _)| line.contains(what) || words.contains(what));
    known.map(|(_, reason)| *reason)
}

/// Names of fields for which mainstay has the written name, and Kubernetes another name or the name
/// of the parent.
const CALLED: [(&str, &str); 9] = [
    ("template.labels", "template.metadata.labels"),
    ("template.annotations", "template.metadata.annotations"),
    ("cephFS", "cephfs"),
    ("downwarAPI", "downwardAPI"),
    ("RuntimeClass overhead.limits", "RuntimeClass overhead.podFixed"),
    (
        "DaemonSet spec.updateStrategy FieldValueNotSupported",
        "DaemonSet spec.updateStrategy.type FieldValueNotSupported",
    ),
    ("spec.drivers[] FieldValueDuplicate", "spec.drivers[].topologyKeys FieldValueDuplicate"),
    ("spec.drivers[] FieldValueRequired", "spec.drivers[].topologyKeys FieldValueRequired"),
    ("spec.drivers[] FieldValueInvalid", "spec.drivers[].topologyKeys FieldValueInvalid"),
];

/// The path of a field without indexes, and with `POD` for the path of a pod's spec.
fn plain_field(kind: &str, field: &str) -> String {
    let mut plain = String::new();
    let mut inside = false;
    for c in field.chars() {
        match c {
            '[' => inside = true,
            ']' => inside = false,
            _ if inside => continue,
            _ => {}
        }
        plain.push(c);
    }
    if plain.starts_with("metadata") {
        return plain;
    }
    let at = POD_SPECS.iter().find(|(of, _)| *of == kind).map_or("-", |(_, at)| at);
    match plain.strip_prefix(at).filter(|rest| rest.starts_with('.')) {
        Some(rest) => format!("POD{rest}"),
        None => format!("{kind} {plain}"),
    }
}

fn called(mut line: String) -> String {
    for (theirs, ours) in CALLED {
        line = line.replace(theirs, ours);
    }
    line
}

/// Whether a value is empty. Go's types write some empty values and omit others, and readers of an
/// object treat both the same.
fn is_nothing(value: Option<&Value>) -> bool {
    match value {
        None | Some(Value::Null) => true,
        Some(Value::String(text)) => text.is_empty(),
        Some(Value::Array(items)) => items.is_empty(),
        Some(Value::Object(map)) => map.values().all(|value| is_nothing(Some(value))),
        Some(other) => *other == 0 || *other == false,
    }
}

fn objects(kind: &str, sent: &Value, ours: &Value, theirs: &Value) -> Differences {
    let (mut ours, mut theirs) = (ours.clone(), theirs.clone());
    for object in [&mut ours, &mut theirs] {
        for field in ["creationTimestamp", "uid", "generation"] {
            object["metadata"].as_object_mut().unwrap().remove(field);
        }
        // The status is not compared: controllers write it.
        object.as_object_mut().unwrap().remove("status");
    }
    if kind == "Service" && sent["spec"]["clusterIP"].as_str().is_none_or(str::is_empty) {
        // mainstay allocates the address later, in the state.
        let spec = theirs["spec"].as_object_mut().unwrap();
        spec.retain(|field, value| {
            !(field.starts_with("clusterIP")
                && ours["spec"].get(field).is_none()
                && value.to_string().contains("10.96.0.100"))
        });
    }
    if kind == "Pod" {
        without_admission(sent, &mut ours, &theirs);
    }
    let mut lines = Differences::new();
    compare(kind, "", &ours, &theirs, &mut lines);
    lines
}

/// Removes the fields that Kubernetes' admission plugins add to a pod: the program does not run
/// them.
fn without_admission(sent: &Value, ours: &mut Value, theirs: &Value) {
    let Some(spec) = ours["spec"].as_object_mut() else { return };
    for field in ["priority", "preemptionPolicy", "serviceAccountName", "serviceAccount"] {
        if theirs["spec"].get(field).is_none()
            && sent["spec"][field].as_str().is_none_or(str::is_empty)
        {
            spec.remove(field);
        }
    }
    let known = theirs["spec"]["tolerations"].as_array().map_or(0, Vec::len);
    if let Some(Value::Array(all)) = spec.get_mut("tolerations") {
        all.truncate(known);
    }
    if known == 0 {
        spec.remove("tolerations");
    }
}

fn compare(kind: &str, at: &str, ours: &Value, theirs: &Value, lines: &mut Differences) {
    match (ours, theirs) {
        (Value::Object(a), Value::Object(b)) => {
            for key in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
                let at = if at.is_empty() { key.clone() } else { format!("{at}.{key}") };
                match (a.get(key), b.get(key)) {
                    (a, b) if is_nothing(a) && is_nothing(b) => {}
                    (Some(a), Some(b)) => compare(kind, &at, a, b, lines),
                    (None, theirs) => note(kind, "not stored", &at, &json!([null, theirs]), lines),
                    (ours, None) => note(kind, "stored", &at, &json!([ours, null]), lines),
                }
            }
        }
        (Value::Array(a), Value::Array(b)) if a.len() == b.len() => {
            for (a, b) in a.iter().zip(b) {
                compare(kind, &format!("{at}[]"), a, b, lines);
            }
        }
        _ if ours == theirs => {}
        _ => note(kind, "stored otherwise", at, &json!([ours, theirs]), lines),
    }
}

fn note(kind: &str, what: &str, at: &str, pair: &Value, lines: &mut Differences) {
    lines.insert(format!("{what}: {}", plain_field(kind, at)), format!("ours, theirs: {pair}"));
}
