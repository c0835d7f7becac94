//! Strategic merge patches and JSON patches, and the choice of the objects that they change.

use json_patch::PatchOperation;
use kinds::codec::json_patch::{OperationError, Patcher};
use model::explain;
use serde_json::Value;

use super::{
    budget::{Budget, Size},
    fields::{PatchOptions, Target},
    merge,
    name_index::{NameFilter, NameIndex},
    paths::{bounded, depth},
    resource::{FilePosition, Resource},
    select::{Matcher, name_filter},
};

/// The two forms of a patch.
pub(super) enum Patch {
    /// Partial objects: kind and name select the target.
    Merge(Vec<Resource>),
    /// The operations of a JSON patch.
    Json(Vec<Value>),
}

impl Patch {
    /// Parses the documents of a patch.
    pub(super) fn of(documents: Vec<Value>, position: &FilePosition) -> Result<Self, String> {
        match documents.as_slice() {
            [] => Err("the patch is empty".to_owned()),
            [Value::Array(operations)] => Ok(Self::Json(operations.clone())),
            _ => {
                let patch = |value: Value| {
                    let patch = Resource::new(value, position.clone());
                    match patch.kind().is_empty() || patch.name().is_empty() {
                        true => Err("a patch must be a list of operations, or an object with apiVersion, kind and \
                             metadata.name"
                            .to_owned()),
                        false => Ok(patch),
                    }
                };
                documents.into_iter().map(patch).collect::<Result<_, _>>().map(Self::Merge)
            }
        }
    }
}

impl Patch {
    /// Whether every object that the patch refers to exists.
    pub(super) fn finds_all(&self, set: &mut NameIndex<'_>) -> bool {
        let Self::Merge(patches) = self else { return true };
        patches.iter().all(|patch| {
            let id = patch.id();
            let candidates = set.candidates(NameFilter::Exact(&id.name));
            candidates.into_iter().any(|position| set.get(position).has_id(&id))
        })
    }
}

/// Applies a patch to its targets.
pub(super) fn apply(
    set: &mut NameIndex<'_>,
    patch: &Patch,
    target: Option<&Target>,
    options: PatchOptions,
    budget: &mut Budget,
) -> Result<(), String> {
    match (patch, target) {
        (Patch::Json(_), None) => {
            Err("a JSON patch requires a target: specify the objects to patch".to_owned())
        }
        (Patch::Json(operations), Some(target)) => {
            select(set, target, budget)?.into_iter().try_for_each(|position| {
                set.change(position, |resource| {
                    resource.remember();
                    json(resource, operations, budget)
                })
            })
        }
        (Patch::Merge(patches), Some(target)) => {
            let [patch] = patches.as_slice() else {
                return Err(
                    "an entry with a target can contain only one patch: split it".to_owned()
                );
            };
            let positions = select(set, target, budget)?;
            merge_into(set, &positions, patch, options, budget)
        }
        (Patch::Merge(patches), None) => {
            patches.iter().try_for_each(|patch| merge_one(set, patch, options, budget))
        }
    }
}

/// The positions of the objects that a target selects.
fn select(
    set: &mut NameIndex<'_>,
    target: &Target,
    budget: &mut Budget,
) -> Result<Vec<usize>, String> {
    let mut positions = set.candidates(name_filter(target));
    budget.work(positions.len())?;
    let matcher = Matcher::new(target, budget)?;
    positions.retain(|position| matcher.matches(set.get(*position)));
    Ok(positions)
}

/// Applies a patch to the single object that it identifies.
fn merge_one(
    set: &mut NameIndex<'_>,
    patch: &Resource,
    options: PatchOptions,
    budget: &mut Budget,
) -> Result<(), String> {
    let wanted = patch.id();
    let mut positions = set.candidates(NameFilter::Exact(&wanted.name));
    budget.work(positions.len())?;
    positions.retain(|position| set.get(*position).has_id(&wanted));
    match positions.len() {
        0 => Err(format!(
            "patch target {} with apiVersion {:?} not found: kind, apiVersion, name and namespace must match the \
             object",
            patch.shown(),
            patch.api_version()
        )),
        1 => merge_into(set, &positions, patch, options, budget),
        n => Err(format!("found {n} matches for {}: add a target", patch.shown())),
    }
}

fn merge_into(
    set: &mut NameIndex<'_>,
    positions: &[usize],
    patch: &Resource,
    options: PatchOptions,
    budget: &mut Budget,
) -> Result<(), String> {
    let patch_size = Size::of(&patch.value);
    let mut merge = |resource: &mut Resource| -> Result<bool, String> {
        let before = Size::of(&resource.value);
        // The patch is copied for each object, also where it changes nothing.
        budget.change(patch_size, patch_size)?;
        let stays = merge_object(resource, patch, options)?;
        budget.change(before, Size::of(&resource.value))?;
        Ok(stays)
    };
    for &position in positions {
        let stays = set.change(position, &mut merge);
        if !stays.map_err(|message| format!("{}: {message}", set.get(position).shown()))? {
            set.delete(position);
        }
    }
    Ok(())
}

/// Merges a patch into one object; `false` when the patch deletes it.
fn merge_object(
    resource: &mut Resource,
    patch: &Resource,
    options: PatchOptions,
) -> Result<bool, String> {
    let text = |text: &str| text.to_owned();
    let (kind, name) = (text(resource.kind()), text(resource.name()));
    let namespace = text(resource.namespace());
    let mut value = patch.value.clone();
    value["apiVersion"] = resource.api_version().into();
    let merged = merge::apply(resource.value.clone(), &value)?;
    if options.allow_name_change || options.allow_kind_change {
        resource.remember();
    }
    let Some(merged) = merged else { return Ok(false) };
    resource.value = merged;
    if !options.allow_kind_change {
        resource.set_kind(&kind);
    }
    if !options.allow_name_change {
        resource.set_name(&name);
    }
    resource.set_namespace(&namespace);
    Ok(true)
}

/// Applies a patch of `patchesJson6902`.
pub(super) fn json_only(
    set: &mut NameIndex<'_>,
    patch: &Patch,
    target: Option<&Target>,
    budget: &mut Budget,
) -> Result<(), String> {
    let Patch::Json(operations) = patch else {
        return Err("a patch in patchesJson6902 must be a list of operations".to_owned());
    };
    let Some(target) = target.filter(|target| !target.name.is_empty()) else {
        return Err("the target requires a name".to_owned());
    };
    let mut positions = select(set, target, budget)?.into_iter();
    positions.try_for_each(|at| set.change(at, |resource| json(resource, operations, budget)))
}

fn json(resource: &mut Resource, operations: &[Value], budget: &mut Budget) -> Result<(), String> {
    let (before, mut patcher) = (Size::of(&resource.value), Patcher::default());
    for (number, operation) in operations.iter().enumerate() {
        let shown = resource.shown();
        let wrong = |why: String| format!("{shown}: operation {number}: {why}");
        let size = Size::of(operation);
        budget.change(size, size)?;
        let operation: PatchOperation = serde_json::from_value(operation.clone())
            .map_err(|error| wrong(explain(&error.to_string())))?;
        let visits = patcher.visits();
        let applied = patcher.apply(&mut resource.value, operation);
        budget.work(patcher.visits() - visits)?;
        applied.map_err(|error| match error {
            OperationError::Unfit(error) => wrong(error.kind.to_string()),
            limit => wrong(limit.to_string()),
        })?;
    }
    budget.change(before, Size::of(&resource.value))?;
    bounded(depth(&resource.value)).map_err(|why| format!("{}: {why}", resource.shown()))?;
    resource.annotations_to_texts();
    Ok(())
}
