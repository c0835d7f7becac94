//! The record of one generated Secret, PVC or volume, and its form in State: a Secret in
//! `kube-system`.

use k8s_openapi::{
    api::core::v1::{Namespace, PersistentVolume, PersistentVolumeClaim, Secret},
    apimachinery::pkg::apis::meta::v1::OwnerReference,
};
use kinds::ownership::{self, CREATED_BY, RuntimeFields};
use model::{GroupKind, Key, Object, fnv1a};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use state::{Expect, Op, Part, View};

pub(super) const CONTROLLER_NAME: &str = "recovery-controller";
pub(super) const NAMESPACE: &str = "kube-system";
const PREFIX: &str = "data-recovery-";

/// The type of the Secrets; also the label that, if `false`, keeps a record out of Git.
const NAME: &str = "mainstay.io/recovery-record";

/// The annotation with everything but the values of a Secret, which are the record's own.
const CONTENT: &str = "local.mainstay.io/recovery-record";

/// What brings an object back.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Record {
    /// The object, without its status and owners.
    pub(crate) object: Object,
    pub(crate) stage: Stage,
    pub(super) owners: Vec<OwnerReference>,
    /// Whether the object comes from Git, and only its runtime fields are recorded.
    pub(super) is_partial: bool,
    /// Whether a label keeps the record in the cluster.
    pub(super) is_local: bool,
    /// The volumes whose data may need it.
    pub(super) volumes: Vec<String>,
}

/// What a record waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Stage {
    /// A revert of this range of commits.
    Deleted(String),
    /// Its namespace, or the commit that has the rest of its object.
    Due,
    /// The owners of the restored object, which have new UIDs.
    Restored,
    /// Nothing: another object has taken the name. A person may still need the values.
    Superseded,
}

impl Record {
    /// The record of an object, if a controller has generated something in it.
    pub(super) fn of(view: &View, live: &Object, stage: Stage) -> Option<Self> {
        let is_partial = view.origin(live.key()).is_some();
        let value = if is_partial { runtime_part(live) } else { generated(live) }?;
        let namespace = view.object(&Key::of::<Namespace>("", &live.key().namespace));
        let opts_out = |one: &Object| {
            one.meta().labels.iter().any(|all| all.get(NAME).is_some_and(|v| v == "false"))
        };
        Some(Self {
            object: Object::from_value(&value).ok()?,
            stage,
            owners: live.owners().to_vec(),
            is_partial,
            is_local: namespace.into_iter().chain([live]).any(opts_out),
            volumes: Vec::from_iter(volume_name(live).map(str::to_owned)),
        })
    }

    /// The key of the Secret.
    pub(super) fn key(&self) -> Key {
        let identity = format!("{} {}", self.object.key().to_path(), json!(self.stage));
        Key::of::<Secret>(NAMESPACE, &format!("{PREFIX}{:016x}", fnv1a(identity.as_bytes())))
    }

    pub(super) fn at(&self, stage: Stage) -> Self {
        Self { stage, ..self.clone() }
    }

    /// The operation that stores the record.
    pub(super) fn put(&self) -> Op {
        let mut content = json!(self);
        let data = content["object"].as_object_mut().and_then(|fields| fields.remove("data"));
        let annotations = json!({ CONTENT: content.to_string(), CREATED_BY: CONTROLLER_NAME });
        let secret = json!({
            "apiVersion": "v1", "kind": "Secret", "type": NAME,
            "metadata": { "name": self.key().name, "namespace": NAMESPACE, "annotations": annotations },
            "data": data.filter(|_| self.stage != Stage::Restored),
        });
        let object = Object::from_value(&secret)
            .unwrap_or_else(|error| panic!("a record is a Secret: {error}"));
        Op::Put { object, expect: Expect::Any, part: Part::Main }
    }

    /// The record in a stored Secret.
    pub(super) fn read(secret: &Object) -> Option<&Self> {
        let parse = |secret: &Object| {
            let mut content: Value = serde_json::from_str(secret.annotation(CONTENT)?).ok()?;
            let data = secret.value().as_object_mut()?.remove_entry("data");
            content.get_mut("object")?.as_object_mut()?.extend(data);
            let record: Self = serde_json::from_str(&content.to_string()).ok()?;
            (record.is_partial || holds_data(record.object.key())).then_some(record)
        };
        secret.gist(parse)?.as_ref()
    }
}

/// Whether generated objects with this key are recorded as a whole.
pub(super) fn holds_data(key: &Key) -> bool {
    key.is::<Secret>() || key.is::<PersistentVolumeClaim>() || key.is::<PersistentVolume>()
}

/// The stored records, each with its Secret.
pub(crate) fn stored(view: &View) -> impl Iterator<Item = (&Object, &Record)> {
    view.of_kind(&GroupKind::of::<Secret>(), Some(NAMESPACE))
        .skip_while(|one| one.key().name.as_str() < PREFIX)
        .take_while(|one| one.key().name.starts_with(PREFIX))
        .filter_map(|secret| Some((secret, Record::read(secret)?)))
}

/// The volume of a bound PVC.
pub(super) fn volume_name(claim: &Object) -> Option<&str> {
    claim.view::<PersistentVolumeClaim>()?.spec.as_ref()?.volume_name.as_deref()
}

fn generated(live: &Object) -> Option<Value> {
    let is_unbound = live.key().is::<PersistentVolumeClaim>() && volume_name(live).is_none();
    if !ownership::is_generated(live) || is_unbound || kinds::serves_program(live) {
        return None;
    }
    let mut value = kinds::as_manifest(live.value());
    let owner = || live.owners().first().map(|owner| format!("the controller of {}", owner.kind));
    value["metadata"]["annotations"][CREATED_BY] =
        ownership::creator(live).map(str::to_owned).or_else(owner).into();
    // A token is only valid in the cluster that issued it.
    (value["type"] != NAME && value["type"] != "kubernetes.io/service-account-token")
        .then_some(value)
}

fn runtime_part(live: &Object) -> Option<Value> {
    let (key, fields) = (live.key(), Some(RuntimeFields::of(live)).filter(|one| !one.is_empty())?);
    let metadata = json!({ "name": key.name, "namespace": key.namespace });
    let mut value =
        json!({ "apiVersion": live.api_version(), "kind": key.kind.kind, "metadata": metadata });
    // A marker needs the container around it.
    if let Some(template) = live.value().pointer_mut("/spec/template") {
        value["spec"]["template"] = template.take();
    }
    // The same goes for a CA bundle and its webhook.
    if let Some(webhooks) = live.value().get_mut("webhooks") {
        value["webhooks"] = webhooks.take();
    }
    fields.copy(&live.value(), &mut value);
    fields.annotate(&mut value);
    Some(value)
}
