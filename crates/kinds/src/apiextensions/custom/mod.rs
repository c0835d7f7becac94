//! Kinds added by a CustomResourceDefinition, as registry entries like the built-in ones.
//!
//! Input: a stored definition, and values that declare its kind. Output: its [`KindInfo`], and the
//! values: each is read with the schema of the version that it specifies, and stored at the version
//! marked `storage`. If a webhook converts between the versions ([`Conversion`]), a value keeps its
//! version and the caller calls the webhook. Called by [`Kinds`](crate::Kinds). Not here:
//! checking whether a definition's names are available (the caller of [`accept`] knows the other
//! definitions).
//! (kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions)

mod accept;
mod conversion;
mod mistakes;
mod path;
#[cfg(test)]
mod tests;
mod version;

use std::sync::Arc;

use imbl::OrdMap;
use k8s_openapi::{
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use model::{GroupKind, Object};
use serde::Deserialize;
use serde_json::{Value, json};
use smol_str::SmolStr;

use super::{structural, structural::ParsedRequest};
use crate::{
    FieldError, KindInfo, Reason, ServedAs, Strictness,
    codec::{decode, typed},
    meta,
    meta::{
        field::{Check, join},
        names,
    },
    registry::info::{Decoded, Nature, Pair, UpdateKind, Updated},
};

pub(crate) use accept::approval_problem;
pub use accept::{CLEANUP, accept_names, mark_for_cleanup};
pub use conversion::Conversion;
pub use mistakes::new_object_mistakes;
pub(crate) use version::Custom;
pub use version::ScalePaths;
use version::Version;

/// Custom objects are applied after all built-in kinds.
const APPLY_ORDER: u8 = 6;

/// The kinds that definitions add.
pub(crate) type CustomKinds = OrdMap<GroupKind, Arc<KindInfo>>;

/// The write for which a value is read; it decides which parts are validated.
#[derive(Clone, Copy)]
pub(crate) enum Purpose<'a> {
    /// A new object or a manifest. With a status subresource, the status is neither stored nor
    /// validated.
    Create,
    /// An update of this object: as `Create`, but unchanged parts are not validated.
    Update(&'a Object),
    /// An update of this object's status: unchanged parts are not validated.
    Status(&'a Object),
    /// Any write: the whole value is validated.
    Any,
}

/// The entry of an established definition; `None` for any other object.
pub(crate) fn entry(definition: &Object) -> Option<KindInfo> {
    let typed: &CustomResourceDefinition = definition.view()?;
    let status = typed.status.as_ref()?;
    let established =
        status.conditions.iter().flatten().any(|c| c.type_ == "Established" && c.status == "True");
    let (spec, names) = (&typed.spec, status.accepted_names.as_ref().filter(|_| established)?);
    let value = definition.value();
    let group = SmolStr::from(&spec.group);
    let schemas = value["spec"]["versions"].as_array()?.iter();
    let schemas: Vec<&Value> = schemas.map(|raw| &raw["schema"]["openAPIV3Schema"]).collect();
    let versions = spec.versions.iter().zip(&schemas);
    let versions: Vec<Version> =
        versions.map(|(v, schema)| Version::of(&group, v, schema)).collect();
    let at = spec.versions.iter().position(|version| version.storage)?;
    let (stored_at, stored) = (&spec.versions[at], versions.get(at)?);
    let one_version = status.stored_versions.as_deref().unwrap_or_default().len() <= 1;
    let has_status = stored.has_status;
    let conversion = Conversion::of(spec);
    let is_plain = one_version && conversion.is_none() && !structural::has_defaults(schemas[at]);
    let also = versions.iter().filter(|v| v.is_served && v.api_version != stored.api_version);
    let also = also.map(|v| ServedAs::custom(&v.api_version)).collect();
    let texts = |list: &Option<Vec<String>>| list.iter().flatten().map(SmolStr::from).collect();
    Some(KindInfo {
        version: SmolStr::from(&stored_at.name),
        api_version: stored.api_version.clone(),
        kind: SmolStr::from(&names.kind),
        plural: SmolStr::from(&names.plural),
        singular: names.singular.as_deref().unwrap_or_default().into(),
        list_kind: names.list_kind.as_deref().unwrap_or_default().into(),
        short_names: texts(&names.short_names),
        categories: texts(&names.categories),
        namespaced: spec.scope == "Namespaced",
        runtime: false,
        inert: false,
        also,
        generation: true,
        status: has_status,
        apply_order: APPLY_ORDER,
        name_rule: names::dns1123_subdomain,
        nature: Nature::Custom(Custom {
            versions,
            conversion,
            is_plain,
            is_terminating: definition.is_terminating(),
        }),
        group,
    })
}

impl Custom {
    /// Reads a value as [`Custom::read`] does, and checks the rules that need no older version of
    /// the object.
    pub(crate) fn admit(
        &self,
        info: &KindInfo,
        value: Value,
        strictness: Strictness,
    ) -> Result<Decoded, Vec<FieldError>> {
        let mut check = Check::default();
        let named = value["apiVersion"].as_str().unwrap_or_default().to_owned();
        let (object, warnings) = self.read(info, value, strictness, Purpose::Create)?;
        if let Some(version) = self.version(&named).filter(|version| !version.rules().is_empty()) {
            let mut value = object.value();
            without_status(info, &mut value);
            version.rules().validate(&value, ParsedRequest::Alone, &mut check);
        }
        match check.errors.is_empty() {
            true => Ok((object, warnings)),
            false => Err(check.errors),
        }
    }

    /// The rule violations of a new object or of one that replaces `live`, in addition to the
    /// errors of [`Custom::admit`].
    pub(crate) fn validate_rules(
        &self,
        info: &KindInfo,
        live: Option<&Object>,
        new: &Object,
    ) -> Result<(), Vec<FieldError>> {
        // The rules may have changed, and must not prevent the deletion of an object.
        if live.is_some_and(Object::is_terminating) {
            return Ok(());
        }
        let stored = if self.conversion.is_some() { new.api_version() } else { &info.api_version };
        let stored = self.version(stored).filter(|version| !version.rules().is_empty());
        let Some(version) = stored else { return Ok(()) };
        let (mut value, live) = (new.value(), live.map(Object::value));
        let ask = match &live {
            Some(live) if *live == value => return Ok(()),
            Some(live) => ParsedRequest::After(live),
            None => {
                without_status(info, &mut value);
                ParsedRequest::First
            }
        };
        let mut check = Check::default();
        version.rules().validate(&value, ask, &mut check);
        if check.errors.is_empty() { Ok(()) } else { Err(check.errors) }
    }

    /// Reads a value by the schema of the version that it names.
    pub(crate) fn read(
        &self,
        info: &KindInfo,
        mut value: Value,
        strictness: Strictness,
        purpose: Purpose<'_>,
    ) -> Result<Decoded, Vec<FieldError>> {
        let mut check = Check::default();
        let named = value["apiVersion"].as_str().unwrap_or_default();
        let version = self.version(named).ok_or_else(|| {
            let detail = format!("{named:?} is not served");
            vec![FieldError { field: "apiVersion".into(), reason: Reason::NotSupported, detail }]
        })?;
        if let Some(text) = &version.deprecation {
            let detail = text.clone();
            let reason = Reason::Unknown;
            check.warnings.push(FieldError { field: String::new(), reason, detail });
        }
        let metadata = read_metadata(&mut value, strictness, &mut check)?;
        let mut gone = Vec::new();
        structural::prune(&mut value, version.schema(), true, "", &mut gone);
        decode::report_unknown(gone, strictness, &mut check);
        if !check.errors.is_empty() {
            return Err(check.errors);
        }
        structural::default_fields(&mut value, version.schema());
        meta::validate(info, &metadata, &mut check);
        validate(info, version, &value, purpose, &mut check);
        if !check.errors.is_empty() {
            return Err(check.errors);
        }
        crate::networking::gateway::warn_of_ignored_fields(&value, &mut check);
        self.rename_version(info, &mut value);
        let object = decode::object(&value).map_err(|e| vec![e])?;
        Ok((object, check.warnings))
    }

    /// Sets a value's version to the storage version, unless a webhook needs the original version
    /// for conversion.
    fn rename_version(&self, info: &KindInfo, value: &mut Value) {
        if self.conversion.is_none() {
            value["apiVersion"] = info.api_version.as_str().into();
        }
    }

    /// Prepares a value that is stored for the first time.
    pub(crate) fn create(&self, info: &KindInfo, mut value: Value) -> Option<Value> {
        typed::start(info, &mut value)?;
        self.rename_version(info, &mut value);
        value["metadata"]["generation"] = json!(1);
        Some(value)
    }

    /// Prepares a value that replaces a stored one.
    pub(crate) fn update(&self, info: &KindInfo, pair: Pair<'_>) -> Updated {
        let Pair { live, mut new, update_kind, .. } = pair;
        typed::merge(info, &live, &mut new, update_kind);
        if update_kind == UpdateKind::Status {
            // Unlike with built-in kinds, a write to the status subresource changes only the
            // status.
            new["metadata"] = live["metadata"].clone();
        } else {
            let typed = |value: &Value| ObjectMeta::deserialize(&value["metadata"]).ok();
            if let (Some(before), Some(after)) = (typed(&live), typed(&new)) {
                let mut check = Check::default();
                meta::validate_update(&before, &after, &mut check);
                if !check.errors.is_empty() {
                    return Err(check.errors);
                }
            }
        }
        self.rename_version(info, &mut new);
        if new == live {
            return Ok(None);
        }
        if update_kind != UpdateKind::Status && content(info, &new) != content(info, &live) {
            let generation = live["metadata"]["generation"].as_i64().unwrap_or_default() + 1;
            new["metadata"]["generation"] = generation.into();
        }
        Ok(Some(new))
    }
}

/// Validates a value against its schema. For an invalid value, also reports rule violations, unless
/// the errors prevent rules from being evaluated.
fn validate(
    info: &KindInfo,
    version: &Version,
    value: &Value,
    purpose: Purpose<'_>,
    check: &mut Check,
) {
    let old = match purpose {
        Purpose::Update(live) | Purpose::Status(live) => {
            let mut old = live.value();
            structural::prune(&mut old, version.schema(), true, "", &mut Vec::new());
            structural::default_fields(&mut old, version.schema());
            Some(old)
        }
        Purpose::Create | Purpose::Any => None,
    };
    structural::validate_change(value, old.as_ref(), version.schema(), check);
    let ignores_status = info.status && matches!(purpose, Purpose::Create | Purpose::Update(_));
    if ignores_status {
        check.errors.retain(|error| error.field.split(['.', '[']).next() != Some("status"));
    }
    if check.errors.is_empty() || version.rules().is_empty() {
        return;
    }
    if check.errors.iter().any(|e| !matches!(e.reason, Reason::Invalid | Reason::Duplicate)) {
        let text = "some validation rules were not checked because the object was invalid; \
                    correct the existing errors to complete validation";
        return check.invalid("", Value::Null, text);
    }
    let mut value = value.clone();
    if ignores_status {
        without_status(info, &mut value);
        if let Some(status) = old.as_ref().and_then(|old| old.get("status")) {
            value["status"] = status.clone();
        }
    }
    version.rules().validate(
        &value,
        old.as_ref().map_or(ParsedRequest::Alone, ParsedRequest::After),
        check,
    );
}

/// Removes the status from a new object if the kind has a status subresource.
fn without_status(info: &KindInfo, value: &mut Value) {
    if let Some(map) = value.as_object_mut().filter(|_| info.status) {
        map.remove("status");
    }
}

/// The part of an object whose changes increment the generation: everything except the metadata
/// and, with a status subresource, the status.
fn content(info: &KindInfo, value: &Value) -> Value {
    let mut value = value.clone();
    if let Some(map) = value.as_object_mut() {
        map.remove("metadata");
        map.remove("apiVersion");
        if info.status {
            map.remove("status");
        }
    }
    value
}

/// Reads the metadata, which no schema describes, and removes unknown fields.
fn read_metadata(
    value: &mut Value,
    strictness: Strictness,
    check: &mut Check,
) -> Result<ObjectMeta, Vec<FieldError>> {
    let below = |error: FieldError| FieldError {
        field: join("metadata", &error.field),
        detail: error.detail.replacen("unknown field \"", "unknown field \"metadata.", 1),
        ..error
    };
    if !value["metadata"].is_object() {
        value["metadata"] = json!({});
    }
    // Unknown fields are reported together with those in the rest of the object.
    let is_strict = matches!(strictness, Strictness::Strict);
    let strictness = if is_strict { Strictness::Warn } else { strictness };
    let read = decode::shaped::<ObjectMeta>(value["metadata"].take(), strictness);
    let (metadata, warnings) =
        read.map_err(|errors| errors.into_iter().map(below).collect::<Vec<_>>())?;
    for found in warnings.into_iter().map(below) {
        if is_strict && found.reason == Reason::Unknown {
            check.errors.push(found);
        } else {
            check.warnings.push(found);
        }
    }
    let typed = ObjectMeta::deserialize(&metadata).unwrap_or_default();
    value["metadata"] = metadata;
    Ok(typed)
}
