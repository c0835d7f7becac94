//! The files of one commit, stored so that the cost of the next commit depends only on its changes.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use imbl::{OrdMap, OrdSet};
use k8s_openapi::{
    api::core::v1::Namespace,
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kinds::Kinds;
use model::{GroupKind, Key, Problem, ProblemReason};
use smol_str::SmolStr;

use super::{
    FileResult, Layout, RenderedObject,
    file::validate_custom,
    helm::{self, CommitRelease},
};

/// Namespaces that every cluster has.
const BUILT_IN: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// Maximum number of problems (and of warnings) of one commit: they are stored in its status,
/// which is written to the Raft log.
const PROBLEMS_MAX: usize = 1000;

/// The state of the cluster for which a commit is rendered.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The existing namespaces that this commit would not prune.
    pub live_namespaces: BTreeSet<String>,
}

/// The objects of all files of one commit: which file contains which object, the number of objects
/// of each kind, and the files with problems or warnings.
///
/// The cost of adding a file depends on that file and on the logarithm of the number of others; a
/// clone shares all data. The order in which files are added makes no difference (a property test
/// checks this).
#[derive(Clone, Debug, Default)]
pub struct Manifests {
    files: OrdMap<SmolStr, Arc<FileResult>>,
    writers: OrdMap<Key, Writers>,
    /// Keys that are written more than once.
    twice: OrdSet<Key>,
    /// Files with problems or warnings.
    with_problems: OrdSet<SmolStr>,
    /// Files with objects of kinds that are not built in.
    custom: OrdSet<SmolStr>,
    /// Files with Helm releases.
    with_releases: OrdSet<SmolStr>,
    namespaces: OrdMap<SmolStr, usize>,
    kinds: OrdMap<GroupKind, u64>,
}

/// The places that contain one key, in order; the first one is used.
#[derive(Clone, Debug)]
struct Writers {
    first: Writer,
    rest: Vec<Writer>,
}

/// The file of an object, and the object's number in it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Writer {
    path: SmolStr,
    number: usize,
}

impl Manifests {
    /// Adds a file, or replaces the one at its path. Adds every key of the old and the new file to
    /// `touched`.
    pub fn put(&mut self, file: Arc<FileResult>, touched: &mut BTreeSet<Key>) {
        self.remove(&file.path, touched);
        let path = SmolStr::from(&file.path);
        for (number, found) in file.objects.iter().enumerate() {
            touched.insert(found.object.key().clone());
            self.write(found.object.key(), Writer { path: path.clone(), number });
        }
        if !file.problems.is_empty() || !file.warnings.is_empty() || !file.unread.is_empty() {
            self.with_problems.insert(path.clone());
        }
        if !file.custom.is_empty() {
            self.custom.insert(path.clone());
        }
        if !file.releases.is_empty() {
            self.with_releases.insert(path.clone());
        }
        self.files.insert(path, file);
    }

    /// Removes a file, and adds its keys to `touched`.
    pub fn remove(&mut self, path: &str, touched: &mut BTreeSet<Key>) {
        let Some(file) = self.files.remove(path) else { return };
        self.with_problems.remove(path);
        self.custom.remove(path);
        self.with_releases.remove(path);
        for (number, found) in file.objects.iter().enumerate() {
            touched.insert(found.object.key().clone());
            self.unwrite(found.object.key(), &Writer { path: path.into(), number });
        }
    }

    fn write(&mut self, key: &Key, writer: Writer) {
        let Some(writers) = self.writers.get_mut(key) else {
            self.writers.insert(key.clone(), Writers { first: writer, rest: Vec::new() });
            *self.namespaces.entry(key.namespace.clone()).or_default() += 1;
            *self.kinds.entry(key.kind.clone()).or_default() += 1;
            return;
        };
        writers.rest.push(writer);
        writers.rest.sort();
        if writers.rest[0] < writers.first {
            std::mem::swap(&mut writers.rest[0], &mut writers.first);
        }
        self.twice.insert(key.clone());
    }

    fn unwrite(&mut self, key: &Key, writer: &Writer) {
        let Some(writers) = self.writers.get_mut(key) else { return };
        if writers.rest.is_empty() {
            self.writers.remove(key);
            fewer(&mut self.namespaces, &key.namespace, |n| n.checked_sub(1).filter(|n| *n > 0));
            fewer(&mut self.kinds, &key.kind, |n| n.checked_sub(1).filter(|n| *n > 0));
            return;
        }
        if writers.first == *writer {
            writers.first = writers.rest.remove(0);
        } else {
            writers.rest.retain(|other| other != writer);
        }
        if writers.rest.is_empty() {
            self.twice.remove(key);
        }
    }

    /// The manifests together with their objects of custom kinds, which `kinds` validates; adds the
    /// keys of these objects to `touched`. Without this call the objects do not count. The cost
    /// depends on the files with such objects.
    #[must_use]
    pub fn with_custom(&self, kinds: &Kinds, touched: &mut BTreeSet<Key>) -> Self {
        let mut whole = self.clone();
        let files = self.custom.iter().filter_map(|path| self.files.get(path));
        let is_partial = self.telling().any(|file| file.is_partial);
        let judged = files.filter_map(|file| validate_custom(file, kinds, is_partial));
        judged.for_each(|file| whole.put(Arc::new(file), touched));
        whole
    }

    /// The Helm releases.
    pub fn releases(&self) -> impl Iterator<Item = &CommitRelease> {
        self.with_releases.iter().flat_map(|path| &self.files[path].releases)
    }

    /// The Helm release with an ID.
    pub fn release(&self, id: &str) -> Option<&CommitRelease> {
        self.releases().find(|one| one.release.id == id)
    }

    /// The warnings about manifests that the commit points to and that were not read.
    pub fn unread(&self) -> impl Iterator<Item = &Problem> {
        self.telling().flat_map(|file| &file.unread)
    }

    /// Whether every file has yielded all its objects.
    pub fn is_complete(&self) -> bool {
        self.telling().all(|file| file.problems.is_empty() && !file.is_partial)
    }

    /// The definitions of custom kinds.
    pub fn definitions(&self) -> impl Iterator<Item = RenderedObject> {
        self.of_kind(GroupKind::of::<CustomResourceDefinition>())
    }

    /// The objects of one kind, by key. The cost depends only on their number.
    pub fn of_kind(&self, kind: GroupKind) -> impl Iterator<Item = RenderedObject> {
        let first = Key::new(kind.clone(), "", "");
        let found = self.writers.range(first..).take_while(move |(key, _)| key.kind == kind);
        found.map(|(_, writers)| self.found(&writers.first))
    }

    /// The objects and problems of a file; `None` for an unknown path.
    pub fn file(&self, path: &str) -> Option<&Arc<FileResult>> {
        self.files.get(path)
    }

    /// The paths of files of other tools, which are not read. Checks every file.
    pub fn foreign(&self) -> impl Iterator<Item = &str> {
        self.files.values().filter(|file| file.foreign).map(|file| file.path.as_str())
    }

    /// The object with a key, and its position.
    pub fn object(&self, key: &Key) -> Option<RenderedObject> {
        Some(self.found(&self.writers.get(key)?.first))
    }

    fn found(&self, writer: &Writer) -> RenderedObject {
        let file = &self.files[&writer.path];
        let found = &file.objects[writer.number];
        RenderedObject {
            object: found.object.clone(),
            file: found.file.as_ref().map_or_else(|| file.path.clone(), SmolStr::to_string),
            line: found.line,
            made_by: file.built.then(|| file.path.clone()),
            digest: found.digest,
            manifest_hash: found.manifest_hash.clone(),
            written_fields: found.written_fields.clone(),
            open: found.open,
        }
    }

    /// Every object, by key.
    pub fn objects(&self) -> impl Iterator<Item = (&Key, RenderedObject)> {
        self.writers.iter().map(|(key, writers)| (key, self.found(&writers.first)))
    }

    /// The key of every object, in order.
    pub fn keys(&self) -> impl Iterator<Item = &Key> {
        self.writers.keys()
    }

    /// Whether a file contains an object with this key.
    pub fn contains(&self, key: &Key) -> bool {
        self.writers.contains_key(key)
    }

    /// The number of objects.
    pub fn len(&self) -> usize {
        self.writers.len()
    }

    /// Whether there is no object.
    pub fn is_empty(&self) -> bool {
        self.writers.is_empty()
    }

    /// The number of objects of each kind.
    pub fn kinds(&self) -> impl Iterator<Item = (&GroupKind, u64)> {
        self.kinds.iter().map(|(kind, count)| (kind, *count))
    }

    /// The problems for which the commit cannot be accepted, in the order of files and lines:
    /// errors in files, objects that are written twice, missing namespaces. The cost depends on the
    /// files with problems, and on the namespaces.
    pub fn problems(&self, options: &Options) -> Vec<Problem> {
        let mut problems: Vec<Problem> =
            self.telling().flat_map(|f| f.problems.iter().cloned()).collect();
        self.doubles(&mut problems);
        problems.extend(helm::duplicates(self.releases()));
        self.lost(options, &mut problems);
        settle(&mut problems);
        problems
    }

    /// Warnings for the author of a commit that can be accepted.
    pub fn warnings(&self) -> Vec<Problem> {
        let of_files = self.telling().flat_map(|file| &file.warnings);
        let mut warnings = of_files.chain(self.unread()).cloned().collect();
        settle(&mut warnings);
        warnings
    }

    fn telling(&self) -> impl Iterator<Item = &Arc<FileResult>> {
        self.with_problems.iter().filter_map(|path| self.files.get(path))
    }

    /// Reports objects that are written more than once.
    fn doubles(&self, problems: &mut Vec<Problem>) {
        let mut made: BTreeMap<Vec<&str>, Vec<&Key>> = BTreeMap::new();
        for key in &self.twice {
            let Some(Writers { first, rest }) = self.writers.get(key) else { continue };
            let object = |writer: &Writer| &self.files[&writer.path].objects[writer.number].object;
            if rest.iter().all(|other| helm::is_shared_definition(object(first), object(other))) {
                continue;
            }
            let paths = || std::iter::once(first).chain(rest).map(|writer| writer.path.as_str());
            if paths().any(|path| self.files[path].built) {
                let files: BTreeSet<&str> = paths().collect();
                made.entry(files.into_iter().collect()).or_default().push(key);
                continue;
            }
            let first = self.found(first);
            problems.extend(rest.iter().map(|writer| {
                let again = self.found(writer);
                let message = format!(
                    "{key} is already defined at {}:{}: keep one of the two",
                    first.file, first.line
                );
                let field = "metadata.name".to_owned();
                Problem { file: again.file, line: again.line, field, message, reason: None }
            }));
        }
        problems.extend(made.iter().map(|(paths, keys)| undecided(paths, keys)));
    }

    /// Reports each missing namespace once, at its first object.
    fn lost(&self, options: &Options, problems: &mut Vec<Problem>) {
        let exists = |namespace: &str| {
            namespace.is_empty()
                || BUILT_IN.contains(&namespace)
                || options.live_namespaces.contains(namespace)
                || self.contains(&Key::of::<Namespace>("", namespace))
        };
        let lost = self.namespaces.keys().filter(|namespace| !exists(namespace));
        // The file, line and kustomization of each object in the missing namespaces.
        let mut lost: BTreeMap<&SmolStr, Vec<_>> =
            lost.map(|namespace| (namespace, Vec::new())).collect();
        if lost.is_empty() {
            return;
        }
        for (key, found) in self.objects() {
            if let Some(positions) = lost.get_mut(&key.namespace) {
                positions.push((found.file, found.line, found.made_by));
            }
        }
        for (namespace, positions) in lost {
            let Some((file, line, made_by)) = positions.iter().min().cloned() else { continue };
            let wanted = match positions.len() {
                1 => String::new(),
                n => format!(" (used by {n} objects)"),
            };
            let by = made_by.map(|by| format!(" (as rendered by {by})")).unwrap_or_default();
            let message = format!(
                "namespaces {:?} not found{wanted}: add a Namespace to the repository{by}",
                namespace.as_str()
            );
            let field = "metadata.namespace".to_owned();
            problems.push(Problem {
                file,
                line,
                field,
                message,
                reason: Some(ProblemReason::NamespaceNotFound),
            });
        }
    }
}

/// The problem that several kustomizations (or a kustomization and a file) produce the same
/// objects, and that no setting selects one of them.
fn undecided(paths: &[&str], keys: &[&Key]) -> Problem {
    let folder = |path: &str| match path.rsplit_once('/') {
        _ if !Layout::is_kustomization(path) => path.to_owned(),
        Some((folder, _)) => folder.to_owned(),
        None => "the repository root".to_owned(),
    };
    let names: Vec<String> = paths.iter().map(|path| folder(path)).collect();
    let (last, others) = names.split_last().map_or(("", &[][..]), |(l, o)| (l.as_str(), o));
    let what = match keys {
        [key] => key.to_string(),
        [key, ..] => format!("the same {} objects (including {key})", keys.len()),
        [] => String::new(),
    };
    let message = match others {
        [] => format!("produces {what} twice: keep one"),
        others => format!(
            "{} and {last} produce {what}, and no setting selects one of them: sync one directory (`source.path: \
             {last}` in server.yaml, `--path` of `mainstay bootstrap`), add a kustomization.yaml at the root that \
             references one, or list the others in {}",
            others.join(", "),
            super::IGNORE_FILE
        ),
    };
    let file = paths.last().copied().unwrap_or_default().to_owned();
    Problem { file, line: 1, message, ..Problem::default() }
}

/// Reduces a count by one, and removes it at zero.
fn fewer<K: Ord + Clone, N: Copy>(
    counts: &mut OrdMap<K, N>,
    key: &K,
    less: impl Fn(N) -> Option<N>,
) {
    match counts.get(key).copied().and_then(less) {
        Some(left) => counts.insert(key.clone(), left),
        None => counts.remove(key),
    };
}

/// Sorts by file and line (problems without a line last), and drops the problems beyond the limit.
fn settle(problems: &mut Vec<Problem>) {
    let position = |p: &Problem| (p.line.wrapping_sub(1), p.field.clone());
    problems.sort_by(|a, b| a.file.cmp(&b.file).then_with(|| position(a).cmp(&position(b))));
    // Several kustomizations that read the same file report its problems more than once.
    problems.dedup();
    let more = problems.len().saturating_sub(PROBLEMS_MAX);
    if more > 0 {
        problems.truncate(PROBLEMS_MAX);
        let message = format!("and {more} more in this commit");
        problems.push(Problem { message, ..Problem::default() });
    }
}
