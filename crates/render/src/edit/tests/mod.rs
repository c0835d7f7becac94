//! Tests with repositories in memory: the files after an edit.

mod kustomizations;
mod objects;
mod provenance;
mod random;
mod text;

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use kinds::Kinds;
use model::{Key, Problem};
use serde_json::Value;

use super::{Delta, Edit, Repository, Rewritten, new_file, rewrite};
use crate::{
    Layout, Manifests, MemoryFiles, Options, PathContent, RenderedObject, render_file,
    render_kustomization,
};

/// The files of a commit, by path.
#[derive(Clone, Debug, Default)]
struct Files(BTreeMap<String, String>);

/// Files that record which paths were requested.
struct WatchedFiles<'a> {
    files: MemoryFiles<'a>,
    paths: BTreeSet<String>,
}

impl crate::Files for WatchedFiles<'_> {
    fn find(&mut self, path: &str) -> PathContent {
        self.paths.insert(path.to_owned());
        self.files.find(path)
    }
}

impl Files {
    fn of(files: &[(&str, &str)]) -> Self {
        Self(files.iter().map(|(path, text)| ((*path).to_owned(), (*text).to_owned())).collect())
    }

    fn held(&self) -> MemoryFiles<'_> {
        self.0.iter().map(|(path, text)| (path.as_str(), text.as_bytes())).collect()
    }

    fn layout(&self) -> Layout {
        let mut layout = Layout::default();
        for (path, text) in self.0.iter().filter(|(path, _)| Layout::is_kustomization(path)) {
            layout.put(path, text.as_bytes());
        }
        layout
    }

    /// The manifests of the files, and for each path the kustomizations that requested it.
    fn manifests(&self) -> (Manifests, BTreeMap<String, Vec<String>>) {
        let (mut manifests, mut touched) = (Manifests::default(), BTreeSet::new());
        let (layout, mut readers) = (self.layout(), BTreeMap::<String, Vec<String>>::new());
        for (path, text) in self.0.iter().filter(|(path, _)| is_plain(&layout, path)) {
            manifests.put(Arc::new(render_file(path, text.as_bytes())), &mut touched);
        }
        for folder in layout.roots() {
            let mut files_read = WatchedFiles { files: self.held(), paths: BTreeSet::new() };
            manifests.put(Arc::new(render_kustomization(&folder, &mut files_read)), &mut touched);
            for path in files_read.paths {
                readers.entry(path).or_default().push(folder.to_string());
            }
        }
        (manifests, readers)
    }

    fn object(&self, key: &str) -> Option<RenderedObject> {
        self.manifests().0.object(&Key::parse(key).unwrap())
    }

    fn rewrite(&self, key: &str, edit: &Edit) -> Result<Rewritten, Problem> {
        self.with_repository(|repository, now| {
            rewrite(repository, now, &Key::parse(key).unwrap(), edit)
        })
    }

    fn with_repository<T>(&self, work: impl FnOnce(&Repository<'_>, &Rewritten) -> T) -> T {
        let (manifests, readers) = self.manifests();
        let layout = self.layout();
        let mut kinds = Kinds::default();
        manifests.definitions().for_each(|d| kinds.promise(&d.object, None, std::iter::empty()));
        let options = Options::default();
        assert_eq!(manifests.with_custom(&kinds, &mut BTreeSet::new()).problems(&options), []);
        let repository = Repository {
            helm: None,
            release: &crate::helm::without_helm,
            options: &options,
            kinds: &kinds,
            root: "",
            find: &|path| crate::Files::find(&mut self.held(), path),
            is_plain: &|path| is_plain(&layout, path),
            readers: &|path| readers.get(path).cloned().unwrap_or_default(),
            stays_in_root: false,
            new_file: &|value| Ok(new_file(&kinds, value)),
        };
        work(&repository, &Rewritten::nothing(manifests))
    }

    /// The files after the edit.
    fn with(&self, made: &Rewritten) -> Self {
        let mut files = self.clone();
        for (path, new) in &made.files {
            match new {
                Some(bytes) => {
                    files.0.insert(path.clone(), String::from_utf8(bytes.clone()).unwrap());
                }
                None => drop(files.0.remove(path)),
            }
        }
        files
    }

    /// The changed lines, file by file.
    fn lines_to(&self, made: &Rewritten) -> String {
        let mut all = String::new();
        for (path, new) in &made.files {
            let old = self.0.get(path).map(String::as_bytes);
            let patch = git::patch(path, old, new.as_deref()).unwrap();
            all += &match (old, new) {
                (None, _) => format!("{path} comes\n"),
                (_, None) => format!("{path} goes\n"),
                _ => format!("{path}\n"),
            };
            let differs = |line: &&str| line.starts_with(['+', '-', '\\']);
            let lines = patch.lines().skip_while(|line| !line.starts_with("@@"));
            let lines = lines.filter(differs).filter(|_| new.is_some());
            all.extend(lines.map(|line| format!("  {line}\n")));
        }
        all
    }
}

fn is_plain(layout: &Layout, path: &str) -> bool {
    let is_manifest = [".yaml", ".yml", ".json"].iter().any(|end| path.ends_with(end));
    is_manifest && layout.is_plain(path)
}

fn between(old: Value, new: Value) -> Edit {
    Edit::Change(Delta::between(&old, &new))
}
