//! An object with everything that is known about its origin, and the search for the place to write
//! a change: the first candidate whose files have exactly the wanted effect is used.

use model::{Key, Object, Problem};
use serde_json::Value;

use super::{
    Delta, Repository,
    document::{Fault, ObjectPosition, UNSUITED, key_of},
    proof::{Expectation, Miss, Rewritten, prove},
    tree::Tree,
};
use crate::{
    RenderedObject,
    helm::CommitRelease,
    kustomize::{self, FilePosition, Stage, Trail},
};

/// An object, and its origin.
pub(super) struct Site<'a> {
    pub(super) repository: &'a Repository<'a>,
    /// The commit with all earlier writes.
    pub(super) now: &'a Rewritten,
    pub(super) key: Key,
    /// The current state of the object.
    pub(super) found: RenderedObject,
    /// The kustomizations that changed the object; `None` for an object that comes unchanged from
    /// its file.
    pub(super) trail: Option<Trail>,
}

/// Files that may have the wanted effect.
pub(super) struct Candidate<'a> {
    /// The position that a user would edit; it has no message yet.
    pub(super) at: Problem,
    pub(super) tree: Result<Tree<'a>, Fault>,
}

/// The wanted change of an object.
pub(super) struct Change<'a> {
    pub(super) delta: &'a Delta,
    pub(super) old: Value,
    pub(super) new: Value,
}

/// Finds all places of one kind in which a change can be written.
pub(super) type FindCandidates = for<'a> fn(&Site<'a>, &Change<'_>) -> Vec<Candidate<'a>>;

impl<'a> Site<'a> {
    /// Finds the origin of an object.
    pub(super) fn of(
        repository: &'a Repository<'a>,
        now: &'a Rewritten,
        key: &Key,
    ) -> Option<Self> {
        let kinds = repository.kinds;
        let whole = now.manifests.with_custom(kinds, &mut std::collections::BTreeSet::new());
        let found = whole.object(key)?;
        let is_it = |value: &Value| key_of(kinds, value) == *key;
        let trail = found.made_by.as_deref().filter(|_| repository.helm.is_none()).and_then(|by| {
            let (folder, _) = by.rsplit_once('/').unwrap_or(("", by));
            kustomize::trail(folder, &mut Tree::new(repository, now.files.clone()), &is_it)
        });
        Some(Self { repository, now, key: key.clone(), found, trail })
    }

    pub(super) fn tree(&self) -> Tree<'a> {
        Tree::new(self.repository, self.now.files.clone())
    }

    /// The kustomizations that changed the object, the outermost first.
    pub(super) fn stages(&self) -> &[Stage] {
        self.trail.as_ref().map_or(&[], |trail| &trail.stages)
    }

    /// The Helm release that the object belongs to.
    pub(super) fn release(&self) -> Option<&'a CommitRelease> {
        self.found.made_by.as_ref()?;
        self.now.manifests.release(kinds::helm::release_of(&self.found.object)?)
    }

    /// The generator entries that produced the object, the last one first.
    pub(super) fn generators(&self) -> impl Iterator<Item = &FilePosition> {
        let positions = self.trail.iter().flat_map(|trail| &trail.positions);
        positions.filter(|position| position.prefix.contains("Generator["))
    }

    /// The position of the object in a file.
    pub(super) fn object_position(&self) -> Result<ObjectPosition, Fault> {
        if let Some(CommitRelease { release, .. }) = self.release() {
            let values = release.layers().find(|layer| !layer.path.is_empty());
            let file = values.map_or(&release.at.file, |layer| &layer.path);
            return Err(format!(
                "no value of release {} was found that controls this field; edit the values in {file}",
                release.id
            ));
        }
        let Some(trail) = &self.trail else {
            let text = self.tree().text(&self.found.file)?;
            return ObjectPosition::find(&self.found.file, &text, self.repository.kinds, &self.key);
        };
        let is_file = |position: &&FilePosition| !position.prefix.contains("Generator[");
        let position =
            trail.positions.iter().find(is_file).ok_or("the object is created by a generator")?;
        let number = |part: &str| part.strip_suffix(']')?.parse().ok();
        let steps = position.prefix.split("items[").skip(1);
        let steps = steps.map(|part| number(part.trim_end_matches('.')));
        Ok(ObjectPosition {
            file: position.source.path.clone(),
            document: position.document,
            list_path: steps.collect::<Option<_>>().ok_or(UNSUITED)?,
        })
    }

    /// The position of the object's file.
    pub(super) fn at(&self) -> Problem {
        let (file, line) = (self.found.file.clone(), self.found.line);
        Problem { file, line, ..Problem::default() }
    }

    /// Returns the first candidate whose files have the wanted effect; otherwise the place that a
    /// user would have to edit, and the reason.
    pub(super) fn first(
        &self,
        candidates: impl IntoIterator<Item = Candidate<'a>>,
        wanted: Expectation<'_>,
    ) -> Result<(Rewritten, Key), Refusal> {
        let mut refusal = Refusal::default();
        for Candidate { at, tree } in candidates {
            let proven = tree
                .and_then(|tree| self.confined(tree))
                .map_err(Miss::Unsuited)
                .and_then(|tree| prove(self.repository, self.now, &self.key, tree, wanted));
            match proven {
                Ok(made) => return Ok(made),
                Err(miss) => refusal.add(at, miss),
            }
        }
        Err(refusal)
    }

    /// Rejects a candidate that changes a file outside the directory that the edit must stay in.
    fn confined(&self, tree: Tree<'a>) -> Result<Tree<'a>, String> {
        let root = self.repository.root.trim_matches('/');
        let is_inside = |path: &str| path.strip_prefix(root).is_some_and(|p| p.starts_with('/'));
        let is_free = !self.repository.stays_in_root || root.is_empty();
        match tree.changes.keys().find(|path| !is_free && !is_inside(path)) {
            Some(path) => Err(format!("{path} is outside the source's directory {root}")),
            None => Ok(tree),
        }
    }

    /// Writes a change in the first possible place that these searches find.
    pub(super) fn write(
        &self,
        searches: &[FindCandidates],
        change: &Change<'_>,
        wanted: &Object,
    ) -> Result<(Rewritten, Key), Refusal> {
        let candidates = searches.iter().flat_map(|search| search(self, change));
        self.first(candidates, Expectation::Exactly(wanted))
    }
}

/// The most helpful reason why no candidate worked.
#[derive(Debug, Default)]
pub(super) struct Refusal(Option<Box<(Problem, Miss)>>);

impl Refusal {
    /// The rejection of a change after which the object would not be valid.
    pub(super) fn invalid(at: Problem, problem: &Problem) -> Self {
        let message = format!("{}: edit the file and commit", problem.message);
        let problem = Problem { message, ..at.clone() };
        Self(Some(Box::new((at, Miss::Invalid(problem)))))
    }

    fn add(&mut self, at: Problem, miss: Miss) {
        let rank = |miss: &Miss| match miss {
            // This is the right place, but it also affects other objects: a user has to decide.
            Miss::Other(..) => 3,
            Miss::Renamed(_) => 2,
            Miss::Invalid(_) => 1,
            Miss::Unlike | Miss::Unsuited(_) => 0,
        };
        if self.0.as_ref().is_none_or(|before| rank(&miss) > rank(&before.1)) {
            self.0 = Some(Box::new((at, miss)));
        }
    }

    /// The more helpful of two rejections.
    pub(super) fn or(mut self, other: Self) -> Self {
        if let Some(other) = other.0 {
            let (at, miss) = *other;
            self.add(at, miss);
        }
        self
    }

    /// The place to edit, for the author of the write.
    pub(super) fn problem(self, key: &Key) -> Problem {
        let otherwise =
            format!("{key} would be rendered differently than requested: edit the file and commit");
        let Some(found) = self.0 else {
            return Problem { message: otherwise, ..Problem::default() };
        };
        let (at, miss) = *found;
        match miss {
            Miss::Invalid(problem) => problem,
            Miss::Unsuited(why) => {
                Problem { message: format!("{why}: edit the file and commit"), ..at }
            }
            Miss::Other(other, _) if !at.field.is_empty() => {
                let message =
                    format!("{other} would also change: to change both, edit the file and commit");
                Problem { message, ..at }
            }
            Miss::Other(other, position) => {
                let (file, line) = position.unwrap_or((at.file, at.line));
                let message = format!("{other} would also change: edit both manually and commit");
                Problem { file, line, message, ..Problem::default() }
            }
            Miss::Unlike | Miss::Renamed(_) => Problem { message: otherwise, ..at },
        }
    }
}
