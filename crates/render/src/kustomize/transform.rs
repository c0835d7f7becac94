//! Changes a kustomization's objects: namespaces, names, labels, annotations, images and counts.

use serde_json::{Map, Value};

use super::{
    budget::{Budget, Size},
    expression,
    fields::{Image, Label, Replica, Texts},
    paths::{Leaf, visit},
    resource::{Gvk, Resource},
    specs::{self, Spec},
    tables::{Tables, with},
};

/// Sets the namespace of all objects that can have one, and in the fields that refer to the
/// namespace.
pub(super) fn namespace(
    set: &mut [Resource],
    namespace: &str,
    specs: &[Spec<'_>],
    budget: &mut Budget,
) -> Result<(), String> {
    for resource in set.iter_mut() {
        budget.write(namespace)?;
        resource.remember();
        if !resource.is_cluster_scoped() {
            resource.set_namespace(namespace);
        }
        if ["RoleBinding", "ClusterRoleBinding"].contains(&resource.kind()) {
            default_subjects(&mut resource.value, namespace, budget)?;
        }
        for spec in specs.iter().filter(|spec| spec.path != "metadata/namespace") {
            visit(resource, spec, Some(Leaf::Scalar), &mut |value| {
                budget.write(namespace)?;
                *value = namespace.into();
                Ok(())
            })?;
        }
    }
    distinct(set)
}

/// The service account `default` in a binding is the one of the new namespace.
fn default_subjects(
    binding: &mut Value,
    namespace: &str,
    budget: &mut Budget,
) -> Result<(), String> {
    let subjects = binding.get_mut("subjects").and_then(Value::as_array_mut);
    for subject in subjects.into_iter().flatten().filter_map(Value::as_object_mut) {
        if subject.get("name").is_some_and(|name| name == "default") {
            budget.write(namespace)?;
            subject.insert("namespace".to_owned(), namespace.into());
        }
    }
    Ok(())
}

fn distinct(set: &[Resource]) -> Result<(), String> {
    let mut known = std::collections::BTreeSet::new();
    match set.iter().find(|resource| !known.insert(resource.id())) {
        Some(twice) => {
            Err(format!("setting this namespace results in duplicates of {}", twice.shown()))
        }
        None => Ok(()),
    }
}

/// The end at which a name is extended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    Prefix,
    Suffix,
}

/// Adds a text before or after every name, and to the other fields in `specs`.
pub(super) fn rename(
    set: &mut [Resource],
    text: &str,
    end: End,
    specs: &[Spec<'_>],
    budget: &mut Budget,
) -> Result<(), String> {
    let longer = |old: &str| match end {
        End::Prefix => format!("{text}{old}"),
        End::Suffix => format!("{old}{text}"),
    };
    for resource in set.iter_mut() {
        let first = resource.first_id();
        if specs::KEEP_NAMES.iter().any(|gvk| gvk.selects(&first)) {
            continue;
        }
        for spec in specs.iter().filter(|spec| spec.gvk.selects(&first)) {
            if spec.path == specs::OWN_NAMES[0].path {
                budget.write(resource.name())?;
                resource.remember();
                let name = longer(resource.name());
                resource.set_name(&name);
                match end {
                    End::Prefix => resource.prefixes.push(text.to_owned()),
                    End::Suffix => resource.suffixes.push(text.to_owned()),
                }
                continue;
            }
            visit(resource, spec, Some(Leaf::Scalar), &mut |value| {
                let old = value.as_str().map(str::to_owned).unwrap_or_default();
                budget.write(text)?;
                *value = longer(&old).into();
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// The fields for an entry of `labels`.
pub(super) fn label_specs<'a>(label: &'a Label, tables: &'a Tables) -> Vec<Spec<'a>> {
    let mut all: Vec<Spec<'_>> = label.fields.iter().map(specs::of_field).collect();
    match (label.include_selectors, label.include_templates) {
        (true, _) => all.extend(with(&common_label_specs(), &tables.common_labels)),
        (false, true) => all.extend(with(specs::TEMPLATE_LABELS, &tables.template_labels)),
        (false, false) => all.extend(specs::LABELS),
    }
    all.extend(tables.labels.iter().map(specs::of_field));
    all
}

/// The fields for `commonLabels`.
pub(super) fn common_label_specs() -> Vec<Spec<'static>> {
    let apps =
        |(kind, path)| Spec { gvk: Gvk { group: "apps", version: "", kind }, path, create: false };
    let pods = specs::WITH_POD_SELECTORS
        .iter()
        .flat_map(|kind| specs::POD_SELECTORS.iter().map(move |path| (*kind, *path)));
    let own = specs::SELECTORS.iter().chain(specs::TEMPLATE_LABELS).copied();
    own.chain(pods.map(apps)).collect()
}

/// Adds texts to the maps at the given fields.
pub(super) fn put(
    set: &mut [Resource],
    texts: &Texts,
    specs: &[Spec<'_>],
    budget: &mut Budget,
) -> Result<(), String> {
    if texts.is_empty() {
        return Ok(());
    }
    let bytes = texts.iter().map(|(name, text)| name.len() + text.len()).sum();
    let size = Size { bytes, values: texts.len() };
    for resource in set.iter_mut() {
        for spec in specs {
            visit(resource, spec, Some(Leaf::Map), &mut |value| {
                budget.grow(size)?;
                if value.is_null() {
                    *value = Value::Object(Map::new());
                }
                let map = value.as_object_mut().ok_or("expected a map")?;
                map.extend(texts.iter().map(|(name, text)| (name.clone(), text.clone().into())));
                Ok(())
            })?;
        }
    }
    Ok(())
}

/// Sets the replica count of the objects that have or had a certain name.
pub(super) fn replicas(
    set: &mut [Resource],
    replica: &Replica,
    specs: &[Spec<'_>],
) -> Result<(), String> {
    let mut found = false;
    for resource in set.iter_mut() {
        let ids = resource.ids();
        for spec in specs {
            let is_meant = ids.iter().any(|id| id.name == replica.name && spec.gvk.selects(id));
            if is_meant {
                found = true;
                visit(resource, spec, Some(Leaf::Scalar), &mut |value| {
                    *value = replica.count.into();
                    Ok(())
                })?;
            }
        }
    }
    match found {
        true => Ok(()),
        false => Err(format!(
            "no Deployment, StatefulSet, ReplicaSet or ReplicationController named {:?} found",
            replica.name
        )),
    }
}

/// Changes this image in all containers, and in the other fields in `specs`.
pub(super) fn image(
    set: &mut [Resource],
    image: &Image,
    specs: &[Spec<'_>],
    budget: &mut Budget,
) -> Result<(), String> {
    if !image.tag_suffix.is_empty() {
        let text = "tagSuffix is not supported, because kustomize versions differ on whether it is added once or twice; \
             use newTag";
        return Err(text.to_owned());
    }
    let pattern = format!("^{}(:[a-zA-Z0-9_.{{}}-]*)?(@sha256:[a-zA-Z0-9_.{{}}-]*)?$", image.name);
    let Some(pattern) = expression::compile(&pattern, budget)? else {
        return Err(format!("{:?} is not a valid image name", image.name));
    };
    // Nothing is changed once the budget is used up, which is reported below.
    let mut change = |text: &str| {
        let new = (!budget.is_exceeded() && pattern.is_match(text)).then(|| changed(text, image));
        new.filter(|new| budget.write(new).is_ok())
    };
    for resource in set.iter_mut().filter(|r| r.kind() != "CustomResourceDefinition") {
        containers(&mut resource.value, &mut change);
        for spec in specs {
            visit(resource, spec, None, &mut |value| {
                if let Some(new) = value.as_str().and_then(&mut change) {
                    *value = new.into();
                }
                Ok(())
            })?;
        }
    }
    Ok(budget.check()?)
}

/// Searches every list of containers in a value, since custom objects have them too.
fn containers(value: &mut Value, change: &mut dyn FnMut(&str) -> Option<String>) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| containers(item, change)),
        Value::Object(map) => {
            for (name, inner) in map.iter_mut() {
                containers(inner, change);
                if name == "containers" || name == "initContainers" {
                    images(inner, change);
                }
            }
        }
        _ => {}
    }
}

fn images(list: &mut Value, change: &mut dyn FnMut(&str) -> Option<String>) {
    for item in list.as_array_mut().into_iter().flatten() {
        let Some(image) = item.get_mut("image") else { continue };
        if let Some(new) = image.as_str().and_then(&mut *change) {
            *image = new.into();
        }
    }
}

fn changed(text: &str, image: &Image) -> String {
    let (name, tag, digest) = image_parts(text);
    let name = if image.new_name.is_empty() { name } else { &image.new_name };
    let is_set = |text: &str| !text.is_empty();
    let (tag, digest) = match (is_set(&image.new_tag), is_set(&image.digest)) {
        (true, true) => (image.new_tag.clone(), image.digest.as_str()),
        (true, false) => (image.new_tag.clone(), ""),
        (false, true) => (String::new(), image.digest.as_str()),
        (false, false) => (tag.to_owned(), digest),
    };
    let tag = if tag.is_empty() { tag } else { format!(":{tag}") };
    let digest = if digest.is_empty() { String::new() } else { format!("@{digest}") };
    format!("{name}{tag}{digest}")
}

/// Name, tag and digest of an image; the port of a registry is not a tag.
pub(crate) fn image_parts(text: &str) -> (&str, &str, &str) {
    let (rest, digest) = text.split_once('@').unwrap_or((text, ""));
    let start = rest.find('/').unwrap_or(0);
    match rest[start..].find(':') {
        Some(colon) => (&rest[..start + colon], &rest[start + colon + 1..], digest),
        None => (rest, "", digest),
    }
}
