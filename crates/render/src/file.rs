//! Renders one file: documents, lists, objects, and problems with their lines.

use std::{
    cell::{Cell, OnceCell},
    collections::BTreeMap,
    sync::Arc,
};

use kinds::{FieldError, KindInfo, Kinds, Reason, Strictness, ownership::WrittenFields};
use model::{GroupKind, Object, Problem, Seal};
use serde_json::Value;
use smol_str::SmolStr;

use super::{
    Fault, foreign,
    hashes::{digest, manifest_hash},
    helm::{CHART_FILE, ChartOrigin, CommitRelease},
    sealed::{self, SealedFile},
    sealed_secret, suggest, unfollowed, yaml,
};

/// Maximum number of problems that are reported for one file; the last one says that there are
/// more.
const PROBLEMS_MAX: usize = 100;
/// The namespace of an object without one.
const DEFAULT_NAMESPACE: &str = "default";
/// Fields that only the cluster writes. An exported object has them, so they are removed without a
/// warning.
const SERVER_SET: [&str; 7] = [
    "uid",
    "resourceVersion",
    "creationTimestamp",
    "generation",
    "managedFields",
    "selfLink",
    "deletionTimestamp",
];

/// One object of one file.
#[derive(Clone, Debug, PartialEq)]
pub struct FileObject {
    /// The object, defaulted and valid.
    pub object: Object,
    /// The file that contains the object, when it is not the rendered file.
    pub file: Option<SmolStr>,
    /// The line at which the object's document (or list item) begins, from 1.
    pub line: u32,
    /// See [`super::RenderedObject::digest`].
    pub digest: u128,
    /// See [`super::RenderedObject::manifest_hash`].
    pub manifest_hash: SmolStr,
    /// See [`super::RenderedObject::open`].
    pub open: bool,
    /// See [`super::RenderedObject::written_fields`].
    pub written_fields: WrittenFields,
}

/// The objects and problems of one file. They depend only on its path and bytes, or on the files
/// that a kustomization refers to.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct FileResult {
    /// The path inside the repository.
    pub path: String,
    /// Whether the file is a kustomization, whose objects are built from other files.
    pub built: bool,
    /// Whether the file, or one of its documents, belongs to another tool and is not read.
    pub foreign: bool,
    /// The objects that could be read, in the order of the file.
    pub objects: Vec<FileObject>,
    /// The problems of the file.
    pub problems: Vec<Problem>,
    /// The warnings of the file.
    pub warnings: Vec<Problem>,
    /// Objects of kinds that are not built in; they are validated once all definitions are known.
    pub custom: Vec<Unknown>,
    /// The sealed files; a reader with the key verifies their values.
    pub sealed: Vec<Arc<SealedFile>>,
    /// Whether that reader has found a problem in one of them.
    pub has_broken_seal: bool,
    /// The Helm releases.
    pub releases: Vec<CommitRelease>,
    /// Warnings about manifests that the file points to and that were not read.
    pub unread: Vec<Problem>,
    /// Whether objects are missing that the cluster would render.
    pub is_partial: bool,
}

/// An object whose kind may be defined by a CustomResourceDefinition.
#[derive(Clone, Debug, PartialEq)]
pub struct Unknown {
    value: Value,
    /// See [`FileObject::file`].
    file: Option<SmolStr>,
    /// See [`ObjectPosition`].
    line: u32,
    prefix: String,
    positions: Arc<yaml::Positions>,
    chart: Option<ChartOrigin>,
}

/// The position of an object in a file: the document and, inside a list, the path of the item.
pub(super) struct ObjectPosition<'a> {
    pub(super) document: usize,
    pub(super) prefix: String,
    /// The line of the document, used when no exact line is known.
    pub(super) line: u32,
    pub(super) reader: &'a Reader<'a>,
}

/// The bytes of a file, and the position of each field, which is computed when needed.
pub(super) struct Reader<'a> {
    path: &'a str,
    bytes: &'a [u8],
    /// Computed at the first problem.
    positions: OnceCell<Vec<Arc<yaml::Positions>>>,
    /// The number of problems and warnings beyond [`PROBLEMS_MAX`].
    more: Cell<usize>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(path: &'a str, bytes: &'a [u8]) -> Self {
        Self { path, bytes, positions: OnceCell::new(), more: Cell::new(0) }
    }

    /// The number of problems that were left out.
    pub(super) fn more(&self) -> usize {
        self.more.get()
    }

    fn positions_of(&self, document: usize) -> Option<&Arc<yaml::Positions>> {
        let read = || yaml::positions(self.bytes).into_iter().map(Arc::new).collect();
        self.positions.get_or_init(read).get(document)
    }
}

/// Sorts the problems, and adds the number of those that were left out.
pub(super) fn finish(result: &mut FileResult, more: usize) {
    result.problems.sort();
    result.warnings.sort();
    // Most files contain one object, and the results of all files stay in memory.
    result.objects.shrink_to_fit();
    if more > 0 {
        let (file, message) = (result.path.clone(), format!("and {more} more in this file"));
        result.problems.push(Problem { file, message, ..Problem::default() });
    }
}

impl ObjectPosition<'_> {
    fn line_of(&self, field: &str) -> u32 {
        // Kubernetes uses this name for the schema when a definition has only one version.
        let schema = field.strip_prefix("spec.validation.");
        let schema = schema.map(|rest| format!("spec.versions[0].schema.{rest}"));
        let field = schema.as_deref().unwrap_or(field);
        let field = match (self.prefix.as_str(), field) {
            ("", field) => field.to_owned(),
            (prefix, "") => prefix.to_owned(),
            (prefix, field) => format!("{prefix}.{field}"),
        };
        self.reader.positions_of(self.document).map_or(self.line, |p| p.line_of(&field))
    }

    fn problem(&self, field: &str, message: String) -> Problem {
        let line = self.line_of(field);
        Problem {
            file: self.reader.path.to_owned(),
            line,
            field: field.to_owned(),
            message,
            reason: None,
        }
    }
}

/// Renders one file. The file may contain any bytes: errors are reported in the result.
///
/// Costs about as much as parsing the YAML; a file with problems is parsed twice.
pub fn render_file(path: &str, bytes: &[u8]) -> FileResult {
    let mut result = FileResult { path: path.to_owned(), ..FileResult::default() };
    let problem = |line: u32, message: String| Problem {
        file: path.to_owned(),
        line,
        message,
        ..Problem::default()
    };
    if let Some(message) = unreadable(path, bytes) {
        result.problems.push(problem(0, message));
        return result;
    }
    let reader = Reader::new(path, bytes);
    match yaml::read_manifests(bytes) {
        Ok((documents, _)) if !documents.is_empty() && foreign::is_foreign(path, &documents) => {
            result.foreign = true;
        }
        Ok((mut documents, twice)) => match sealed::take(path, bytes, &mut documents) {
            Ok(sealed) => {
                result.warnings.extend(twice.map(|twice| yaml::duplicate_warning(path, twice)));
                result.sealed.extend(sealed.map(Arc::new));
                read_objects(documents, &reader, &mut result);
            }
            Err(problems) => result.problems.extend(problems),
        },
        Err(_) if bytes.len() <= yaml::BYTES_MAX && foreign::is_foreign_text(path, bytes) => {
            result.foreign = true;
        }
        Err(Fault { line, message, .. }) => result.problems.push(problem(line, message)),
    }
    check_seals(&mut result);
    finish(&mut result, reader.more());
    result
}

/// The reason why a file is not read although it should contain manifests.
fn unreadable(path: &str, bytes: &[u8]) -> Option<String> {
    if path.rsplit('/').next() == Some(CHART_FILE) {
        return Some(format!(
            "this Helm chart is not selected: set helm.releaseName in the source (--release-name for \
             `mainstay vet`), sync another directory, or list this file in {}",
            super::IGNORE_FILE
        ));
    }
    let is_pointer = foreign::is_lfs_pointer(bytes) && !path.ends_with(".json");
    is_pointer.then(|| foreign::NOT_IN_GIT.to_owned())
}

fn read_objects(documents: Vec<yaml::Document>, reader: &Reader<'_>, result: &mut FileResult) {
    for (document, yaml::Document { line, value }) in documents.into_iter().enumerate() {
        let object_position = ObjectPosition { document, prefix: String::new(), line, reader };
        read_object(&object_position, value, result);
    }
}

/// The file after its objects of custom kinds were validated by the definitions; `None` when it has
/// no such objects. If the commit `is_partial`, a definition may be in the part that is missing.
pub(super) fn validate_custom(
    file: &FileResult,
    kinds: &Kinds,
    is_partial: bool,
) -> Option<FileResult> {
    if file.custom.is_empty() {
        return None;
    }
    let mut result = file.clone();
    let unknown = std::mem::take(&mut result.custom);
    let path = SmolStr::from(&file.path);
    let mut more = 0;
    for Unknown { value, file: other, line, prefix, positions, chart } in unknown {
        let reader = Reader {
            path: other.as_ref().unwrap_or(&path),
            bytes: &[],
            positions: OnceCell::from(vec![positions]),
            more: Cell::new(0),
        };
        let object_position = ObjectPosition { document: 0, prefix, line, reader: &reader };
        let text = |field: &str| value[field].as_str().unwrap_or_default();
        let kind = GroupKind::from_api_version(text("apiVersion"), text("kind"));
        let is_defined = kinds.lookup(&kind).is_some();
        let unfollowed = unfollowed::message(&value).map(|why| object_position.problem("", why));
        match unfollowed {
            Some(problem) if !is_defined && !is_partial => result.problems.push(problem),
            _ if !is_defined && is_partial => {
                let message = format!(
                    "{kind} was not checked: its CustomResourceDefinition may be in a chart or \
                     base that was not read"
                );
                result.unread.push(unfollowed.unwrap_or(object_position.problem("kind", message)));
            }
            _ => {
                result.unread.extend(unfollowed);
                of_chart(chart.as_ref(), value, &mut result, |value, result| {
                    take_object(&object_position, kinds, value, result);
                });
            }
        }
        more += reader.more();
    }
    finish(&mut result, more);
    Some(result)
}

/// Runs `read` on an object, and explains the new problems if the object comes from a chart.
pub(super) fn of_chart(
    chart: Option<&ChartOrigin>,
    value: Value,
    result: &mut FileResult,
    read: impl FnOnce(Value, &mut FileResult),
) {
    let Some(chart) = chart else { return read(value, result) };
    let (problems, warnings, custom) =
        (result.problems.len(), result.warnings.len(), result.custom.len());
    read(value.clone(), result);
    for problem in result.problems[problems..].iter_mut().chain(&mut result.warnings[warnings..]) {
        problem.line = chart.release.at.line;
        chart.explain(&value, problem);
    }
    result.custom[custom..].iter_mut().for_each(|unknown| unknown.chart = Some(chart.clone()));
}

/// Adds a problem, or only counts it when the list is full: a message costs more than the check.
fn push(
    object_position: &ObjectPosition<'_>,
    list: &mut Vec<Problem>,
    problem: impl FnOnce() -> Problem,
) {
    if list.len() < PROBLEMS_MAX {
        list.push(problem());
    } else {
        object_position.reader.more.set(object_position.reader.more.get() + 1);
    }
}

pub(super) fn read_object(
    object_position: &ObjectPosition<'_>,
    mut value: Value,
    result: &mut FileResult,
) {
    let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
    let (api_version, kind) = (text("apiVersion").to_owned(), text("kind").to_owned());
    if !value.is_object() || (api_version.is_empty() && kind.is_empty()) {
        let message = format!(
            "apiVersion and kind are required: add them, or list the file in {} if it is not a Kubernetes object",
            super::IGNORE_FILE
        );
        push(object_position, &mut result.problems, || object_position.problem("", message));
        return;
    }
    for (right, value_read) in [("apiVersion", &api_version), ("kind", &kind)] {
        if let Some(slip) = foreign::slip(&value, right).filter(|_| value_read.is_empty()) {
            let message = format!("unknown field {slip:?}: did you mean {right:?}?");
            push(object_position, &mut result.problems, || object_position.problem(slip, message));
            return;
        }
    }
    if let Some(items) = list_items(&kind, &mut value) {
        let items = match items {
            Value::Array(items) => items,
            Value::Null => Vec::new(),
            _ => {
                let text = "expected list".to_owned();
                push(object_position, &mut result.problems, || {
                    object_position.problem("items", text)
                });
                return;
            }
        };
        for (i, item) in items.into_iter().enumerate() {
            let prefix = match object_position.prefix.as_str() {
                "" => format!("items[{i}]"),
                outer => format!("{outer}.items[{i}]"),
            };
            let line = object_position.line_of(&format!("items[{i}]"));
            let inner = ObjectPosition {
                document: object_position.document,
                prefix,
                line,
                reader: object_position.reader,
            };
            read_object(&inner, item, result);
        }
        return;
    }
    let api_version = match kinds::modernize(&mut value) {
        Some(warning) => {
            push(object_position, &mut result.warnings, || {
                object_position.problem(&warning.field, warning.detail)
            });
            value["apiVersion"].as_str().unwrap_or_default().to_owned()
        }
        None => api_version,
    };
    let is_known = kinds::lookup(&GroupKind::from_api_version(&api_version, &kind)).is_some();
    if !is_known && (may_be_custom(&api_version) || foreign::is_of_tool(&api_version)) {
        // A parsed file has positions for each of its documents.
        let positions = object_position
            .reader
            .positions_of(object_position.document)
            .cloned()
            .unwrap_or_default();
        let (line, prefix) = (object_position.line, object_position.prefix.clone());
        let file = other_file(object_position, result);
        result.custom.push(Unknown { value, file, line, prefix, positions, chart: None });
        return;
    }
    take_object(object_position, &Kinds::default(), value, result);
}

/// Validates one object by its kind, if the kind is known.
fn take_object(
    object_position: &ObjectPosition<'_>,
    kinds: &Kinds,
    mut value: Value,
    result: &mut FileResult,
) {
    let text = |field: &str| value.get(field).and_then(Value::as_str).unwrap_or_default();
    let (api_version, kind) = (text("apiVersion").to_owned(), text("kind").to_owned());
    let info = kinds.lookup(&GroupKind::from_api_version(&api_version, &kind));
    if info.is_none() && foreign::is_of_tool(&api_version) {
        result.foreign = true;
        return;
    }
    if info.is_none() && sealed_secret::is_one(&api_version, &kind) {
        match sealed_secret::secret_of(&value) {
            Ok(secret) => take_object(object_position, kinds, secret, result),
            Err((field, message)) => {
                push(object_position, &mut result.problems, || {
                    object_position.problem(&field, message)
                });
            }
        }
        return;
    }
    if info.is_none() && may_be_custom(&api_version) {
        let message = format!(
            "Unsupported value: {kind:?}: no CustomResourceDefinition defines this kind in {api_version}: add one \
             to the repository"
        );
        push(object_position, &mut result.problems, || {
            let problem = object_position.problem("kind", message);
            problem.with_reason(model::ProblemReason::DefinitionNotFound)
        });
        return;
    }
    if let Some(info) = info {
        if info.group == "apiregistration.k8s.io" && value["spec"]["service"].is_null() {
            let message = "Required value: built-in and CustomResourceDefinition API groups are registered automatically: \
                 specify a Service, or remove this APIService";
            push(object_position, &mut result.problems, || {
                object_position.problem("spec.service", message.to_owned())
            });
            return;
        }
        if info.runtime {
            let message = format!(
                "Forbidden: {kind} objects are created by the cluster: remove this one from the repository"
            );
            push(object_position, &mut result.problems, || {
                object_position.problem("kind", message)
            });
            return;
        }
        if info.inert {
            let (field, message) = kinds::unsupported(&api_version, &kind);
            push(object_position, &mut result.problems, || object_position.problem(field, message));
            return;
        }
        prepare(info, &mut value);
        name_hook(&result.path, &mut value);
        let is_text = |field: &str| value["metadata"].get(field).is_some_and(Value::is_string);
        if is_text("generateName") && !is_text("name") {
            let message = "Forbidden: a generated name would create a new object on every commit: set metadata.name";
            push(object_position, &mut result.problems, || {
                object_position.problem("metadata.generateName", message.to_owned())
            });
            return;
        }
    }
    admit(object_position, kinds, info.map(|info| &**info), value, result);
}

/// Names a hook that has only `generateName`, as Argo CD allows. The name stays the same from
/// commit to commit, and differs between the files, phases and waves of hooks with the same prefix.
fn name_hook(file: &str, value: &mut Value) {
    /// A Job's name is a label value, and so has at most 63 characters.
    const PREFIX_CHARS_MAX: usize = 58;
    let metadata = &value["metadata"];
    let Some(prefix) = metadata["generateName"].as_str().filter(|_| metadata["name"].is_null())
    else {
        return;
    };
    let prefix: String = prefix.chars().take(PREFIX_CHARS_MAX).collect();
    let mut named = value.clone();
    named["metadata"]["name"] = prefix.as_str().into();
    let Ok(order) = model::Object::from_value(&named).map(|object| kinds::order(&object)) else {
        return;
    };
    let Some(hook) = order.hook else { return };
    let hash = model::fnv1a(format!("{file} {} {}", hook.phase.as_str(), order.wave).as_bytes());
    value["metadata"]["name"] = format!("{prefix}{:05x}", hash >> 44).into();
}

/// Rejects objects with a seal that does not come from a sealed file, and objects that were moved
/// out of the namespace of their seal: otherwise a reader could see values that are sealed for
/// other readers.
pub(super) fn check_seals(result: &mut FileResult) {
    let of_releases = result.releases.iter().filter_map(|one| one.rendered.seal.as_deref());
    let of_files = result.sealed.iter().flat_map(|file| file.seals());
    let seals: BTreeMap<&str, Option<String>> =
        of_files.chain(of_releases.map(|seal| (seal, None))).collect();
    let mut problems = Vec::new();
    for found in &result.objects {
        let Some(text) = found.object.annotation(Seal::NAME) else { continue };
        let namespace = found.object.key().namespace.as_str();
        let message = match seals.get(text) {
            None => {
                format!(
                    "Forbidden: {} is set automatically for sealed files only: remove it",
                    Seal::NAME
                )
            }
            Some(Some(bound)) if bound != namespace => format!(
                "Forbidden: this object is sealed for namespace {bound} and cannot be moved to {namespace}: seal \
                 it again with that namespace, or without a namespace"
            ),
            Some(_) => continue,
        };
        problems.push(Problem {
            file: found.file.as_ref().unwrap_or(&result.path.as_str().into()).to_string(),
            line: found.line,
            field: format!("metadata.annotations[{}]", Seal::NAME),
            message,
            reason: None,
        });
    }
    if !problems.is_empty() {
        result.objects.retain(|found| found.object.annotation(Seal::NAME).is_none());
        result.problems.extend(problems);
    }
}

/// Whether a group may have custom kinds: neither Kubernetes nor mainstay has built-in kinds in it.
/// Definitions may use groups that end in `k8s.io`, as the Gateway API does.
fn may_be_custom(api_version: &str) -> bool {
    let group = api_version.split_once('/').map(|(group, _)| group);
    group.filter(|group| group.contains('.')).is_some_and(|group| {
        !kinds::is_kubernetes_group(group) && kinds::registry().iter().all(|i| i.group != group)
    })
}

/// The items of a `List` (or `PodList`, …); `None` for other kinds.
fn list_items(kind: &str, value: &mut Value) -> Option<Value> {
    let has_items = value.get("items").is_some();
    (kind == "List" || (kind.ends_with("List") && has_items))
        .then(|| value.get_mut("items").map(Value::take).unwrap_or_default())
}

/// Removes fields that only the cluster writes, and sets the namespace of an object without one.
fn prepare(info: &KindInfo, value: &mut Value) {
    let Some(object) = value.as_object_mut() else { return };
    object.remove("status");
    let meta = object.entry("metadata").or_insert_with(|| Value::Object(serde_json::Map::new()));
    let Some(meta) = meta.as_object_mut() else { return };
    for field in SERVER_SET {
        meta.remove(field);
    }
    let bare = meta.get("namespace").is_none_or(|n| n.is_null() || n == "");
    if !info.namespaced {
        // As in Kubernetes' API server.
        meta.remove("namespace");
    } else if bare {
        meta.insert("namespace".to_owned(), DEFAULT_NAMESPACE.into());
    }
}

fn admit(
    object_position: &ObjectPosition<'_>,
    kinds: &Kinds,
    info: Option<&KindInfo>,
    value: Value,
    result: &mut FileResult,
) {
    // A custom resource may hold ciphertext for its operator.
    let is_custom = info.is_some_and(|info| kinds::lookup(&info.group_kind()).is_none());
    if let Some(field) = (!is_custom).then(|| crate::sealed::stray_ciphertext(&value)).flatten() {
        let message = "is encrypted, but its file has no sops block, so the ciphertext would be the value: \
                       restore the block, or write the value again and seal the file";
        return push(object_position, &mut result.problems, || {
            object_position.problem(&field, message.to_owned())
        });
    }
    let open = value["spec"]["replicas"].is_null() && info.is_some_and(KindInfo::is_scaled);
    // The defaults of a custom kind are in its definition: they are written by an author, too.
    let is_built_in = info.is_some() && !is_custom;
    let written = is_built_in.then(|| manifest_hash(&value));
    for (field, message) in crate::own_keys::warnings(&value) {
        push(object_position, &mut result.warnings, || object_position.problem(&field, message));
    }
    let written_fields = WrittenFields::of(&value);
    match kinds.admit(value, Strictness::Strict) {
        Ok(admitted) => {
            for warning in &admitted.warnings {
                push(object_position, &mut result.warnings, || {
                    to_problem(object_position, info, warning)
                });
            }
            for fault in kinds::order_faults(&admitted.object) {
                push(object_position, &mut result.problems, || {
                    let message = format!("{}: {}", fault.annotation, fault.message);
                    object_position.problem("metadata.annotations", message)
                });
            }
            let digest = digest(admitted.object.bytes());
            let manifest_hash = written.unwrap_or_else(|| manifest_hash(&admitted.object.value()));
            let line = object_position.line;
            let (object, file) = (admitted.object.lean(), other_file(object_position, result));
            result.objects.push(FileObject {
                object,
                file,
                line,
                digest,
                manifest_hash,
                open,
                written_fields,
            });
        }
        Err(errors) => {
            for error in &errors {
                push(object_position, &mut result.problems, || {
                    to_problem(object_position, info, error)
                });
            }
        }
    }
}

/// See [`FileObject::file`].
fn other_file(object_position: &ObjectPosition<'_>, result: &FileResult) -> Option<SmolStr> {
    Some(object_position.reader.path).filter(|path| *path != result.path).map(SmolStr::from)
}

fn to_problem(
    object_position: &ObjectPosition<'_>,
    info: Option<&KindInfo>,
    error: &FieldError,
) -> Problem {
    let mut message = error.detail.clone();
    if error.reason == Reason::Unknown {
        let (parent, name) = error.field.rsplit_once('.').unwrap_or(("", &error.field));
        let names = info.map(|i| kinds::field_names(i, parent)).unwrap_or_default();
        message = match suggest::nearest(name, &names) {
            Some(right) => format!("unknown field {name:?}: did you mean {right:?}?"),
            None => format!("unknown field {name:?}: remove it"),
        };
    }
    object_position.problem(&error.field, message)
}
