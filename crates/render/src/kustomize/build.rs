//! Renders one kustomization with everything that it refers to.

mod releases;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use model::{Problem, explain};
use serde_json::Value;

use self::releases::Releases;
pub(super) use self::releases::build_chart;
use super::{
    Files, PathContent,
    budget::{Budget, Excess, Size},
    fields::{Generator, GeneratorOptions, Image, Label, Patch, Replacement, Replica, Texts},
    file::{Kustomization, NAMES},
    folders::{inside, join, resolve},
    generate::{self, Behavior, GeneratedKind},
    name_index::NameIndex,
    patch, references, remote, replace,
    resource::{FilePosition, Resource, Source, append},
    specs::{self, Spec},
    tables::{Tables, with},
    transform::{self, End},
    transformer::Transformer,
    vars::{self, Var},
};
use crate::{
    Fault, foreign,
    helm::Overlay,
    sealed::{self, SealedFile},
    yaml,
};

/// Maximum nesting depth of kustomizations; real chains have about five levels.
const DEPTH_MAX: usize = 32;

/// Maximum number of files that one rendering reads, where each reference counts: when bases refer
/// to the same base several times, the number doubles with each level.
const FILES_MAX: usize = 10_000;

/// Maximum number of objects of one rendering; no real kustomization has more.
const OBJECTS_MAX: usize = 10_000;

/// The steps of the [`Budget`] that a transformer takes for one object.
const TRANSFORM_STEPS: usize = 16;

/// The steps that finding a path in the repository takes.
const FIND_STEPS: usize = 50;

/// Maximum length of a prefix or suffix in bytes, which is the limit for object names.
const AFFIX_BYTES_MAX: usize = 253;

/// The objects of one kustomization.
#[derive(Default)]
pub(super) struct Output {
    pub(super) set: Vec<Resource>,
    /// The problems for which the commit is rejected.
    pub(super) problems: Vec<Problem>,
    /// Warnings for the author.
    pub(super) warnings: Vec<Problem>,
    /// The sealed files that it uses.
    pub(super) sealed: Vec<Arc<SealedFile>>,
    pub(super) releases: Releases,
}

/// Renders one kustomization.
pub(super) fn build(files: &mut dyn Files, folder: &str, budget: &mut Budget) -> Output {
    run(files, folder, budget, false)
}

/// Like [`build`], and records the trail of each object.
pub(super) fn trace(files: &mut dyn Files, folder: &str) -> Output {
    run(files, folder, &mut Budget::default(), true)
}

fn run(files: &mut dyn Files, folder: &str, budget: &mut Budget, traced: bool) -> Output {
    let mut build = Build { traced, budget: *budget, ..Build::new(files) };
    let mut set = Vec::new();
    match build.kustomization(folder) {
        Ok(Some(file)) => set = build.folder(folder, &file, set),
        Ok(None) => {}
        Err(problem) => build.problems.push(problem),
    }
    *budget = build.budget;
    if let Err(excess) = budget.check() {
        return exceeded(folder, excess, build.problems);
    }
    for resource in set.iter_mut().filter(|resource| resource.hashed) {
        let name = format!("{}-{}", resource.name(), generate::hash(&resource.value));
        resource.remember();
        resource.set_name(&name);
    }
    for (number, message) in references::update(&mut set, &build.tables) {
        let position = &set[number].position;
        let (file, line) = (position.source.path.clone(), position.line);
        build.problems.push(Problem { file, line, field: String::new(), message, reason: None });
    }
    build.put_vars(&mut set);
    *budget = build.budget;
    set.retain(|resource| !resource.is_local());
    set.iter_mut().for_each(releases::mark);
    let mut known = BTreeSet::new();
    for twice in set.iter().filter(|resource| !known.insert(resource.id())) {
        let (file, line) = (twice.position.source.path.clone(), twice.position.line);
        let fix =
            if twice.is_in_crds() { "set `includeCRDs: false` in one release" } else { "keep one" };
        let message = format!("the rendered output contains {} twice: {fix}", twice.shown());
        build.problems.push(Problem { file, line, field: String::new(), message, reason: None });
    }
    for resource in &mut set {
        generate::join_base64(&mut resource.value);
        resource.annotations_to_texts();
    }
    build.output(set)
}

/// The output of a rendering that ran out of budget. Every later step failed too, so only the first
/// problem is reported.
fn exceeded(folder: &str, excess: Excess, problems: Vec<Problem>) -> Output {
    let message = excess.to_string();
    let first = problems.into_iter().find(|problem| problem.message.contains(&message));
    let file = join(folder, NAMES[0]);
    let problems = vec![first.unwrap_or(Problem { file, message, ..Problem::default() })];
    Output { problems, ..Output::default() }
}

struct Build<'f> {
    files: &'f mut dyn Files,
    problems: Vec<Problem>,
    warnings: Vec<Problem>,
    /// Whether a resource could not be read. Entries for its objects then match nothing, which is
    /// not reported as another problem.
    incomplete: bool,
    sealed: Vec<Arc<SealedFile>>,
    releases: Releases,
    overlay: Overlay,
    /// The additions of `configurations` to the tables, from this kustomization and its bases.
    tables: Tables,
    /// The `vars` so far, each with its position.
    vars: Vec<(Var, Problem)>,
    /// The directories whose kustomizations are being rendered, the outermost first.
    open: Vec<String>,
    read: usize,
    budget: Budget,
    /// Whether each object records its state in each kustomization.
    traced: bool,
}

impl<'f> Build<'f> {
    fn new(files: &'f mut dyn Files) -> Self {
        Self {
            files,
            problems: Vec::new(),
            warnings: Vec::new(),
            incomplete: false,
            sealed: Vec::new(),
            releases: Releases::default(),
            overlay: Overlay::default(),
            tables: Tables::default(),
            vars: Vec::new(),
            open: Vec::new(),
            read: 0,
            budget: Budget::default(),
            traced: false,
        }
    }

    fn output(self, set: Vec<Resource>) -> Output {
        let Self { problems, warnings, sealed, releases, .. } = self;
        Output { set, problems, warnings, sealed, releases }
    }

    fn report(&mut self, file: &Kustomization, field: &str, message: impl Into<String>) {
        self.problems.push(file.problem(field, message));
    }

    /// Reports the error in a field, if there is one.
    fn check(&mut self, file: &Kustomization, field: &str, result: Result<(), String>) {
        if let Err(message) = result {
            self.report(file, field, message);
        }
    }

    /// Ignores an error that may only be the result of a missing resource.
    fn excused(&self, why: String) -> Result<(), String> {
        if self.incomplete { Ok(()) } else { Err(why) }
    }

    /// Counts the visit of a transformer to each object; it counts what it writes itself.
    fn may_visit(&mut self, set: &[Resource]) -> Result<(), String> {
        Ok(self.budget.work(set.len() * TRANSFORM_STEPS)?)
    }

    fn find(&mut self, path: &str) -> Result<PathContent, String> {
        self.read += 1;
        if self.read > FILES_MAX {
            return Err(format!("more than {FILES_MAX} files are read: reference fewer files"));
        }
        self.budget.work(FIND_STEPS)?;
        let found = self.files.find(path);
        if let PathContent::File(bytes) = &found {
            self.budget.grow(Size { bytes: bytes.len(), values: 0 })?;
        }
        Ok(found)
    }

    /// Reads a file in the directory of a kustomization or below it.
    fn bytes(&mut self, folder: &str, reference: &str) -> Result<(String, Arc<[u8]>), String> {
        let path = resolve(folder, reference)?;
        match self.find(&path)? {
            PathContent::File(bytes) => inside(folder, &path).map(|()| (path, bytes)),
            PathContent::SourceDirectory => Err(format!("{path} is a directory, expected a file")),
            PathContent::Nothing => Err(format!("file {path} not found")),
            PathContent::Unusable(why) => Err(format!("{path} {why}")),
        }
    }

    fn source(&mut self, folder: &str, reference: &str) -> Result<Arc<Source>, String> {
        let (path, bytes) = self.bytes(folder, reference)?;
        Ok(Arc::new(Source { path, bytes }))
    }

    /// Reads the kustomization of a directory, under any of its names; `None` when there is none.
    fn kustomization(&mut self, folder: &str) -> Result<Option<Kustomization>, Problem> {
        let mut found = Vec::new();
        for name in NAMES {
            let path = join(folder, name);
            let at =
                |message: String| Problem { file: path.clone(), message, ..Problem::default() };
            match self.find(&path).map_err(at)? {
                PathContent::File(bytes) => found.push((path, bytes)),
                PathContent::Unusable(why) => return Err(at(why)),
                PathContent::SourceDirectory | PathContent::Nothing => {}
            }
        }
        let two = found.len() > 1;
        let Some((path, bytes)) = found.pop() else { return Ok(None) };
        if two {
            let message =
                format!("the directory contains more than one of {}: keep one", NAMES.join(", "));
            return Err(Problem { file: path, message, ..Problem::default() });
        }
        Kustomization::read(Arc::new(Source { path, bytes })).map(Some)
    }

    /// Applies the kustomization of a directory to the objects so far.
    fn folder(
        &mut self,
        folder: &str,
        file: &Kustomization,
        mut set: Vec<Resource>,
    ) -> Vec<Resource> {
        self.open.push(folder.to_owned());
        let outer = self.overlay.clone();
        self.overlay = outer.with(file);
        self.problems.extend(file.misfits());
        self.warnings.extend(file.warning.clone());
        self.resources(folder, file, &mut set);
        self.configurations(folder, file);
        self.generators(folder, file, &mut set);
        self.charts(folder, file, &mut set);
        for (field, reference) in file.list::<String>("components", &mut self.problems) {
            set = self.component(folder, file, &field, &reference, set);
        }
        self.transform(folder, file, &mut set);
        self.transformers(folder, file, &mut set);
        self.vars(file, &mut set);
        self.overlay = outer;
        self.open.pop();
        set
    }

    fn resources(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let mut all = file.list::<String>("resources", &mut self.problems);
        all.extend(file.list::<String>("bases", &mut self.problems));
        let mut known = set.iter().enumerate().map(|(i, resource)| (resource.id(), i)).collect();
        for (field, reference) in all {
            let more = match self.resource(folder, &reference) {
                Ok(more) => more,
                Err(message) => {
                    self.incomplete = true;
                    self.report(file, &field, message);
                    continue;
                }
            };
            if set.len() + more.len() > OBJECTS_MAX {
                self.report(file, &field, format!("there are more than {OBJECTS_MAX} objects"));
                return;
            }
            for (twice, before) in append(set, &mut known, more) {
                let message = format!(
                    "{} is already defined at {}:{}: keep one of the two",
                    twice.shown(),
                    before.source.path,
                    before.line
                );
                self.report(file, &field, message);
            }
        }
    }

    /// The objects of a file, or of the kustomization in a directory.
    fn resource(&mut self, folder: &str, reference: &str) -> Result<Vec<Resource>, String> {
        let path = resolve(folder, reference)?;
        match self.find(&path)? {
            PathContent::File(bytes) => {
                inside(folder, &path)?;
                Ok(self.objects(Arc::new(Source { path, bytes })))
            }
            PathContent::SourceDirectory => {
                self.may_open(&path)?;
                match self.kustomization(&path) {
                    Ok(None) => Err(no_kustomization(&path)),
                    Ok(Some(base)) if base.is_component() => Err(format!(
                        "{path} is a Component: list it in components instead of resources"
                    )),
                    Ok(Some(base)) => {
                        // The additions of a base to the tables also apply here, but not the other
                        // way round.
                        let mut here = std::mem::take(&mut self.tables);
                        let set = self.folder(&path, &base, Vec::new());
                        let added = here.add(std::mem::take(&mut self.tables));
                        self.tables = here;
                        added.map(|()| set)
                    }
                    Err(problem) => {
                        self.incomplete = true;
                        self.problems.push(problem);
                        Ok(Vec::new())
                    }
                }
            }
            PathContent::Nothing if remote::names_host(reference) => Err(format!(
                "directory {path} not found in the repository; for a remote base, use https://{reference}"
            )),
            PathContent::Nothing => {
                Err(format!("file or directory {path} not found in the repository"))
            }
            PathContent::Unusable(why) => Err(format!("{path} {why}")),
        }
    }

    fn component(
        &mut self,
        folder: &str,
        file: &Kustomization,
        field: &str,
        reference: &str,
        set: Vec<Resource>,
    ) -> Vec<Resource> {
        let found = resolve(folder, reference).and_then(|path| match self.find(&path)? {
            PathContent::SourceDirectory => self.may_open(&path).map(|()| path),
            PathContent::File(_) => Err(format!("{path} is a file, expected a directory")),
            PathContent::Nothing => Err(format!("directory {path} not found in the repository")),
            PathContent::Unusable(why) => Err(format!("{path} {why}")),
        });
        let path = match found {
            Ok(path) => path,
            Err(message) => {
                self.incomplete = true;
                self.report(file, field, message);
                return set;
            }
        };
        match self.kustomization(&path) {
            Ok(Some(part)) if part.is_component() => self.folder(&path, &part, set),
            Ok(None) => {
                self.report(file, field, no_kustomization(&path));
                set
            }
            Ok(Some(_)) => {
                let message = format!(
                    "{path} is not a Component: list it in resources, or set kind: Component in its kustomization"
                );
                self.report(file, field, message);
                set
            }
            Err(problem) => {
                self.problems.push(problem);
                set
            }
        }
    }

    /// Rejects a directory that leads back to a kustomization in progress, or that is nested too
    /// deep.
    fn may_open(&self, path: &str) -> Result<(), String> {
        let holds = |open: &&String| inside(path, open).is_ok() || path == open.as_str();
        if let Some(open) = self.open.iter().find(holds) {
            let cycle: Vec<&str> = self.open.iter().map(String::as_str).chain([path]).collect();
            return Err(match open == path {
                true => format!("cycle detected in kustomizations: {}", cycle.join(" -> ")),
                false => {
                    format!("{path:?} contains {open:?}, which references it: move one of them")
                }
            });
        }
        match self.open.len() < DEPTH_MAX {
            true => Ok(()),
            false => Err(format!("kustomizations are nested more than {DEPTH_MAX} levels deep")),
        }
    }

    /// The objects of a file.
    fn objects(&mut self, source: Arc<Source>) -> Vec<Resource> {
        let read = match foreign::is_lfs_pointer(&source.bytes) {
            true => Err(Fault {
                line: 0,
                message: foreign::NOT_IN_GIT.to_owned(),
                is_duplicate_key: false,
            }),
            false => yaml::read_resources(&source.bytes),
        };
        let mut documents = match read {
            Ok((documents, twice)) => {
                self.warnings
                    .extend(twice.map(|twice| yaml::duplicate_warning(&source.path, twice)));
                documents
            }
            Err(Fault { line, message, .. }) => {
                let file = source.path.clone();
                self.incomplete = true;
                self.problems.push(Problem {
                    file,
                    line,
                    field: String::new(),
                    message,
                    reason: None,
                });
                return Vec::new();
            }
        };
        let mut size = Size::default();
        documents.iter().for_each(|document| size.add(&document.value));
        // The bytes of the file are counted already; aliases add to them.
        size.bytes = size.bytes.saturating_sub(source.bytes.len());
        if let Err(excess) = self.budget.grow(size) {
            let (file, message) = (source.path.clone(), excess.to_string());
            self.problems.push(Problem { file, message, ..Problem::default() });
            return Vec::new();
        }
        match sealed::take(&source.path, &source.bytes, &mut documents) {
            Ok(sealed) => self.sealed.extend(sealed.map(Arc::new)),
            Err(problems) => {
                self.problems.extend(problems);
                return Vec::new();
            }
        }
        let mut objects = Vec::new();
        for (document, yaml::Document { line, value }) in documents.into_iter().enumerate() {
            let source = source.clone();
            let position = FilePosition { source, document, prefix: String::new(), line };
            self.flatten(value, position, &mut objects);
        }
        objects
    }

    /// Adds an object, or the objects of a list.
    fn flatten(&mut self, mut value: Value, position: FilePosition, objects: &mut Vec<Resource>) {
        let is_list = value["kind"].as_str().is_some_and(|kind| kind.ends_with("List"));
        if let (true, Some(items)) = (is_list, value.get_mut("items").map(Value::take)) {
            let Value::Array(items) = items else { return };
            for (i, item) in items.into_iter().enumerate() {
                let prefix = match position.prefix.as_str() {
                    "" => format!("items[{i}]"),
                    outer => format!("{outer}.items[{i}]"),
                };
                self.flatten(item, FilePosition { prefix, ..position.clone() }, objects);
            }
            return;
        }
        let resource = Resource::new(value, position);
        let missing = match () {
            () if resource.kind().is_empty() => "kind",
            () if resource.name().is_empty() => "metadata.name",
            () => return objects.push(resource),
        };
        let position = &resource.position;
        self.problems.push(Problem {
            file: position.source.path.clone(),
            line: position.line,
            field: missing.to_owned(),
            message: format!("Required value: objects in a kustomization must have {missing}"),
            reason: None,
        });
    }

    fn generators(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let all: GeneratorOptions = file.one("generatorOptions", &mut self.problems);
        let lists = [
            ("configMapGenerator", GeneratedKind::ConfigMap),
            ("secretGenerator", GeneratedKind::Secret),
        ];
        for (list, made) in lists {
            for (field, generator) in file.list::<Generator>(list, &mut self.problems) {
                let options = generator.options.with(&all);
                let mut read = |reference: &str| {
                    let (path, bytes) = self.bytes(folder, reference)?;
                    if foreign::is_lfs_pointer(&bytes) {
                        let message = format!("{path} {}", foreign::NOT_IN_GIT);
                        self.warnings.push(file.problem(&field, message));
                    }
                    sealed::reject_sealed_part(&path, &bytes).map(|()| bytes)
                };
                let object = generate::object(made, &generator, &options, &mut read);
                match object {
                    Ok(value) => {
                        // The files are counted already; every object repeats the options.
                        let size =
                            Size { bytes: Size::of(&value["metadata"]).bytes, ..Size::of(&value) };
                        let counted = self.budget.work(set.len()).and(self.budget.grow(size));
                        if let Err(excess) = counted {
                            return self.report(file, &field, excess);
                        }
                        let mut resource = Resource::new(value, file.position(&field));
                        resource.hashed = !options.disable_name_suffix_hash;
                        let absorbed = absorb(set, resource, &generator.behavior);
                        self.check(file, &field, absorbed.or_else(|why| self.excused(why)));
                    }
                    Err((inner, message)) => {
                        self.report(file, &format!("{field}.{inner}"), message);
                    }
                }
            }
        }
    }

    /// Applies a kustomization to its objects, in kustomize's order.
    fn transform(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        self.merge_patches(folder, file, set);
        self.patches(folder, file, set);
        if self.traced {
            set.iter_mut().for_each(|resource| resource.enter(folder, &file.source));
        }
        let tables = self.tables.clone();
        let namespace: String = file.one("namespace", &mut self.problems);
        if !namespace.is_empty() {
            let specs = with(specs::NAMESPACES, &tables.namespace);
            let set_all = self
                .may_visit(set)
                .and_then(|()| transform::namespace(set, &namespace, &specs, &mut self.budget));
            self.check(file, "namespace", set_all);
        }
        for (field, end, more) in [
            ("namePrefix", End::Prefix, &tables.name_prefix),
            ("nameSuffix", End::Suffix, &tables.name_suffix),
        ] {
            let text: String = file.one(field, &mut self.problems);
            let done = self.rename(set, &text, end, &with(specs::OWN_NAMES, more));
            self.check(file, field, done);
        }
        self.labels(file, set, &tables);
        self.json_patches(folder, file, set);
        for (field, replica) in file.list::<Replica>("replicas", &mut self.problems) {
            let specs = with(specs::REPLICAS, &tables.replicas);
            let done = self.may_visit(set).and_then(|()| {
                transform::replicas(set, &replica, &specs).or_else(|why| self.excused(why))
            });
            self.check(file, &field, done);
        }
        let mut images = file.list::<Image>("images", &mut self.problems);
        images.extend(file.list::<Image>("imageTags", &mut self.problems));
        for (field, image) in images {
            let done = self.may_visit(set).and_then(|()| {
                transform::image(set, &image, &with(&[], &tables.images), &mut self.budget)
            });
            self.check(file, &field, done);
        }
        self.replacements(folder, file, set);
    }

    /// Adds a prefix or suffix to every name, unless it is empty.
    fn rename(
        &mut self,
        set: &mut [Resource],
        text: &str,
        end: End,
        specs: &[Spec<'_>],
    ) -> Result<(), String> {
        match text.len() {
            0 => Ok(()),
            1..=AFFIX_BYTES_MAX => transform::rename(set, text, end, specs, &mut self.budget),
            _ => Err(format!("is longer than {AFFIX_BYTES_MAX} bytes")),
        }
    }

    fn labels(&mut self, file: &Kustomization, set: &mut [Resource], tables: &Tables) {
        for (field, label) in file.list::<Label>("labels", &mut self.problems) {
            let put = self.put(set, &label.pairs, &transform::label_specs(&label, tables));
            self.check(file, &field, put);
        }
        let common = with(&transform::common_label_specs(), &tables.common_labels);
        let annotations = with(specs::ANNOTATIONS, &tables.common_annotations);
        for (field, specs) in [("commonLabels", common), ("commonAnnotations", annotations)] {
            let texts: Texts = file.one(field, &mut self.problems);
            let put = self.put(set, &texts, &specs);
            self.check(file, field, put);
        }
    }

    fn put(
        &mut self,
        set: &mut [Resource],
        texts: &Texts,
        specs: &[Spec<'_>],
    ) -> Result<(), String> {
        self.may_visit(set)?;
        transform::put(set, texts, specs, &mut self.budget)
    }

    /// Adds the content of the files in `configurations` to the tables.
    fn configurations(&mut self, folder: &str, file: &Kustomization) {
        for (field, text) in file.list::<String>("configurations", &mut self.problems) {
            let added = self.bytes(folder, &text).and_then(|(path, bytes)| {
                let fault = |fault: Fault| format!("{path}:{}: {}", fault.line, fault.message);
                let document = yaml::documents(&bytes).map_err(fault)?.pop().unwrap_or_default();
                serde_json::from_value::<Option<Tables>>(document)
                    .map_err(|e| format!("{path}: {}", explain(&e.to_string())))
            });
            let done = added.and_then(|tables| self.tables.add(tables.unwrap_or_default()));
            self.check(file, &field, done);
        }
    }

    /// Applies the objects in `transformers`.
    fn transformers(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        for (field, text) in file.list::<String>("transformers", &mut self.problems) {
            let read = match text.contains('\n') {
                true => Ok(self.objects(Arc::new(Source {
                    path: file.source.path.clone(),
                    bytes: Arc::from(text.as_bytes()),
                }))),
                false => self.resource(folder, &text),
            };
            let done = read.and_then(|objects| {
                objects.iter().try_for_each(|object| {
                    let named = |why| format!("{}: {why}", object.shown());
                    let (all, fields) = Transformer::read(object).map_err(named)?;
                    self.budget.work((fields + TRANSFORM_STEPS) * set.len())?;
                    all.iter().try_for_each(|one| {
                        let done = self.do_one(folder, file, &field, one, set);
                        done.or_else(|why| self.excused(why)).map_err(named)
                    })
                })
            });
            self.check(file, &field, done);
        }
    }

    fn do_one(
        &mut self,
        folder: &str,
        file: &Kustomization,
        field: &str,
        transformer: &Transformer,
        set: &mut Vec<Resource>,
    ) -> Result<(), String> {
        let patch =
            |build: &mut Self, path: &str, text: &str| build.load(folder, file, field, path, text);
        match transformer {
            Transformer::Prefix(affix) => {
                self.rename(set, &affix.prefix, End::Prefix, &with(&[], &affix.field_specs))
            }
            Transformer::Suffix(affix) => {
                self.rename(set, &affix.suffix, End::Suffix, &with(&[], &affix.field_specs))
            }
            Transformer::Namespace(namespace) if namespace.name().is_empty() => Ok(()),
            Transformer::Namespace(namespace) => {
                self.may_visit(set)?;
                transform::namespace(
                    set,
                    namespace.name(),
                    &with(&[], &namespace.field_specs),
                    &mut self.budget,
                )
            }
            Transformer::Labels(marks) | Transformer::Annotations(marks) => {
                self.put(set, marks.texts(), &with(&[], &marks.field_specs))
            }
            Transformer::Image(images) => {
                let image = &images.image_tag;
                self.may_visit(set)?;
                transform::image(set, image, &with(&[], &images.field_specs), &mut self.budget)
            }
            Transformer::Replicas(replicas) => {
                self.may_visit(set)?;
                transform::replicas(set, &replicas.replica, &with(&[], &replicas.field_specs))
            }
            Transformer::Patch(one) => {
                let patch = patch(self, &one.path, &one.patch)?;
                let set = &mut NameIndex::new(set);
                patch::apply(set, &patch, one.target.as_ref(), one.options, &mut self.budget)
            }
            Transformer::JsonPatch(one) => {
                let patch = patch(self, &one.path, &one.patch)?;
                patch::json_only(
                    &mut NameIndex::new(set),
                    &patch,
                    one.target.as_ref(),
                    &mut self.budget,
                )
            }
            Transformer::MergePatches(all) => {
                let set = &mut NameIndex::new(set);
                let texts = [("", all.patches.as_str())].into_iter();
                let paths = all.paths.iter().map(|path| (path.as_str(), ""));
                for (path, text) in paths.chain(texts.filter(|(_, text)| !text.is_empty())) {
                    let patch = patch(self, path, text)?;
                    patch::apply(set, &patch, None, Default::default(), &mut self.budget)?;
                }
                Ok(())
            }
            Transformer::Replacements(all) => {
                let all = all.replacements.iter().cloned();
                all.into_iter().try_for_each(|one| self.replace(folder, one, set))
            }
        }
    }

    /// Stores the `vars` of a kustomization, and marks the objects from which they take their
    /// values.
    fn vars(&mut self, file: &Kustomization, set: &mut [Resource]) {
        for (field, var) in file.list::<Var>("vars", &mut self.problems) {
            let done = match self.vars.iter().find(|(known, _)| known.name == var.name) {
                Some((_, at)) => {
                    Err(format!("{:?} is already defined at {}:{}", var.name, at.file, at.line))
                }
                None => var.mark(set),
            };
            self.vars.push((var, file.problem(&field, "")));
            self.check(file, &field, done);
        }
    }

    /// Replaces the names of all `vars` by their values.
    fn put_vars(&mut self, set: &mut [Resource]) {
        let vars = std::mem::take(&mut self.vars);
        let mut values = BTreeMap::new();
        for (var, at) in &vars {
            match var.value(set) {
                Ok(value) => drop(values.insert(var.name.as_str(), value)),
                Err(_) if self.incomplete => {}
                Err(message) => self.problems.push(Problem { message, ..at.clone() }),
            }
        }
        let Some((_, at)) = vars.first().filter(|_| !values.is_empty()) else { return };
        let size = |set: &[Resource]| {
            let mut size = Size::default();
            set.iter().for_each(|resource| size.add(&resource.value));
            size
        };
        let before = size(set);
        let put = vars::put(set, &values, &self.tables.var_reference, self.budget.bytes_left());
        let counted = self.budget.change(before, size(set)).map_err(String::from);
        if let Err(message) = counted.and(put) {
            self.problems.push(Problem { message, ..at.clone() });
        }
    }

    /// Reads a patch from a file, or from the kustomization itself.
    fn load(
        &mut self,
        folder: &str,
        file: &Kustomization,
        field: &str,
        path: &str,
        text: &str,
    ) -> Result<patch::Patch, String> {
        let (position, bytes) = match (path, text.trim()) {
            ("", "") => return Err("a patch must set either path or patch".to_owned()),
            ("", text) => (file.position(field), Arc::from(text.as_bytes())),
            (path, "") => {
                let source = self.source(folder, path)?;
                let bytes = source.bytes.clone();
                (FilePosition { source, document: 0, prefix: String::new(), line: 1 }, bytes)
            }
            _ => return Err("a patch cannot set both path and patch: remove one".to_owned()),
        };
        self.budget.work(bytes.len())?;
        if sealed::is_sealed(&bytes) {
            return Err(format!(
                "{} is encrypted, and patches cannot be decrypted: put the whole Secret into one encrypted \
                 file, and list that in resources instead of the Secret of the base",
                position.source.path
            ));
        }
        let fault = |fault: Fault| match path {
            "" => format!("line {} of the patch: {}", fault.line, fault.message),
            path => format!("{path}:{}: {}", fault.line, fault.message),
        };
        let mut documents = yaml::read_texts(&bytes).map_err(fault)?;
        // JSON patches are parsed in the same way as the kustomization itself.
        if documents.iter().any(|document| document.value.is_array()) {
            documents = yaml::read(&bytes).map_err(fault)?;
        }
        patch::Patch::of(documents.into_iter().map(|document| document.value).collect(), &position)
    }

    /// `patchesStrategicMerge`: each entry is a path, or the patch itself.
    fn merge_patches(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let set = &mut NameIndex::new(set);
        for (field, text) in file.list::<String>("patchesStrategicMerge", &mut self.problems) {
            let itself = yaml::documents(text.as_bytes());
            let is_patch = itself.is_ok_and(|all| all.iter().any(Value::is_object));
            let (path, inline) = if is_patch { ("", text.as_str()) } else { (text.as_str(), "") };
            let done = self.load(folder, file, &field, path, inline).and_then(|patch| {
                match self.incomplete && !patch.finds_all(set) {
                    true => Ok(()),
                    false => patch::apply(set, &patch, None, Default::default(), &mut self.budget),
                }
            });
            self.check(file, &field, done);
        }
    }

    fn patches(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let set = &mut NameIndex::new(set);
        for (field, entry) in file.list::<Patch>("patches", &mut self.problems) {
            let done =
                self.load(folder, file, &field, &entry.path, &entry.patch).and_then(|patch| {
                    match self.incomplete && !patch.finds_all(set) {
                        true if entry.target.is_none() => Ok(()),
                        _ => patch::apply(
                            set,
                            &patch,
                            entry.target.as_ref(),
                            entry.options,
                            &mut self.budget,
                        ),
                    }
                });
            self.check(file, &field, done);
        }
    }

    fn json_patches(&mut self, folder: &str, file: &Kustomization, set: &mut Vec<Resource>) {
        let set = &mut NameIndex::new(set);
        for (field, entry) in file.list::<Patch>("patchesJson6902", &mut self.problems) {
            let done =
                self.load(folder, file, &field, &entry.path, &entry.patch).and_then(|patch| {
                    patch::json_only(set, &patch, entry.target.as_ref(), &mut self.budget)
                });
            self.check(file, &field, done);
        }
    }

    fn replacements(&mut self, folder: &str, file: &Kustomization, set: &mut [Resource]) {
        for (field, entry) in file.list::<Replacement>("replacements", &mut self.problems) {
            let done = self.replace(folder, entry, set);
            self.check(file, &field, done);
        }
    }

    /// Applies one entry of `replacements`, which may refer to a file with replacements.
    fn replace(
        &mut self,
        folder: &str,
        entry: Replacement,
        set: &mut [Resource],
    ) -> Result<(), String> {
        let all = match entry.path.as_str() {
            "" => vec![entry],
            path => listed(&*self.source(folder, path)?)?,
        };
        all.iter().try_for_each(|one| {
            self.may_visit(set)?;
            replace::apply(set, one, &mut self.budget).or_else(|why| self.excused(why))
        })
    }
}

/// The replacements in a file: a single one, or a list.
fn listed(source: &Source) -> Result<Vec<Replacement>, String> {
    let fault = |fault: Fault| format!("{}:{}: {}", source.path, fault.line, fault.message);
    let mut documents = yaml::documents(&source.bytes).map_err(fault)?;
    let items = match documents.pop() {
        Some(Value::Array(items)) => items,
        Some(item) => vec![item],
        None => Vec::new(),
    };
    let read = |item| {
        serde_json::from_value(item)
            .map_err(|e| format!("{}: {}", source.path, explain(&e.to_string())))
    };
    items.into_iter().map(read).collect()
}

/// Adds a generated object to the others, or combines it with the object of the same name.
fn absorb(set: &mut Vec<Resource>, mut new: Resource, behavior: &str) -> Result<(), String> {
    let behavior = Behavior::parse(behavior)?;
    let id = new.id();
    let meant: Vec<usize> = (0..set.len()).filter(|i| set[*i].has_id(&id)).collect();
    match (meant.as_slice(), behavior) {
        ([], Behavior::Create) => set.push(new),
        ([], _) => {
            return Err(format!("cannot merge or replace {}: it does not exist", new.shown()));
        }
        ([_], Behavior::Create) => {
            return Err(format!(
                "{} already exists: set behavior to merge or replace",
                new.shown()
            ));
        }
        ([at], behavior) => {
            generate::combine(&set[*at].value, &mut new.value, behavior);
            new.inherit(&set[*at]);
            set[*at] = new;
        }
        (several, _) => return Err(format!("found {} matches for {}", several.len(), new.shown())),
    }
    Ok(())
}

fn no_kustomization(folder: &str) -> String {
    format!("directory {folder} has no {}: add one, or list its files", NAMES[0])
}
