//! The leader's work for a write through the API that becomes a commit, as [`lead`] says.

use lead::{PushEnd, WriteWork, Writer};
use model::{CommitFailure, CommitId};
use state::MAIN_SOURCE;

use super::{
    repository::{PROTECTED, Tree, UNREACHABLE, changed},
    verbs::Stage,
    world::World,
};

/// A write: the name of its commit, and the files before and after it.
struct Edit<'a> {
    name: &'a str,
    before: Tree,
    after: Tree,
}

impl Stage {
    /// Makes the changes of the working copy by a write through the API.
    pub(super) fn write_commit(&mut self, name: &str) {
        let before = self.world.repository.tree_of(self.pulled.as_ref());
        let edit = Edit { name, before, after: self.tree.clone() };
        let answer = match self.world.commit_edit(&edit) {
            Ok(commit) => {
                self.world.examine_edit(&edit, &commit);
                "is done".to_owned()
            }
            Err(CommitFailure::Unavailable(why)) => format!("is not known to be done: {why}"),
            Err(CommitFailure::Forbidden(why)) => format!("is forbidden: {why}"),
            Err(CommitFailure::Refused(problems)) => {
                let all: Vec<&str> = problems.iter().map(|problem| &*problem.message).collect();
                format!("is refused: {}", all.join("; "))
            }
            Err(other) => format!("fails: {other:?}"),
        };
        self.world.story.tell(self.world.now, "write", &format!("{name} {answer}"));
        self.push(self.world.repository.tip.clone());
    }
}

impl World {
    fn commit_edit(&mut self, edit: &Edit<'_>) -> Result<CommitId, CommitFailure> {
        let mut writer = Writer::new(None, false);
        loop {
            let view = self.view().ok_or_else(|| CommitFailure::not_now("nobody leads"))?;
            match writer.next(&view)? {
                WriteWork::Look if !self.repository.answers() => {
                    return Err(CommitFailure::not_now(UNREACHABLE));
                }
                WriteWork::Look => {
                    let tip = self.repository.tip.clone();
                    tip.iter().try_for_each(|tip| self.consider_main(tip))?;
                    writer.looked(tip);
                }
                WriteWork::Push(base) => writer.pushed(self.push_edit(edit, base)?),
                WriteWork::Admit(commit) => {
                    self.crash_between().map_err(CommitFailure::not_now)?;
                    self.consider_main(&commit)?;
                }
                // The leader's State has each entry at once, so no wait would help.
                WriteWork::Wait(late) => return Err(late),
                WriteWork::Answer(commit) => return Ok(commit),
            }
        }
    }

    fn consider_main(&mut self, commit: &CommitId) -> Result<(), CommitFailure> {
        let considered = self.consider(MAIN_SOURCE, &self.source(), commit);
        considered.map_err(|(_, why)| CommitFailure::not_now(why))
    }

    /// Pushes a commit on top of `base`, as `git::Mirror::change` does.
    fn push_edit(
        &mut self,
        edit: &Edit<'_>,
        base: Option<CommitId>,
    ) -> Result<PushEnd, CommitFailure> {
        let remote = &mut self.repository;
        let files = remote.tree_of(base.as_ref());
        let tree = changed(files.clone(), &edit.before, &edit.after);
        let end = match () {
            () if tree == files => return Ok(PushEnd::Nothing),
            () if remote.is_down => return Err(CommitFailure::not_now(UNREACHABLE)),
            () if remote.is_protected => {
                return Err(CommitFailure::Forbidden(PROTECTED.to_owned()));
            }
            () if remote.tip != base => PushEnd::Moved,
            () => {
                let id = remote.commit(tree, &format!("{}\n", edit.name), base, self.now);
                self.story.names.give(id.as_str(), edit.name);
                self.story.names.give(id.short(), edit.name);
                remote.tip = Some(id.clone());
                PushEnd::Done(id)
            }
        };
        remote.answer(end).map_err(CommitFailure::not_now)
    }

    /// Checks that an acknowledged write is in the commit that the answer names, and that State
    /// knows this commit.
    fn examine_edit(&mut self, edit: &Edit<'_>, commit: &CommitId) {
        let files = self.repository.tree_of(Some(commit));
        let is_known =
            self.view().is_some_and(|view| view.commit_of(MAIN_SOURCE, commit).is_some());
        if !is_known || changed(files.clone(), &edit.before, &edit.after) != files {
            self.fail(format!("the write {} was acknowledged and is lost", edit.name));
        }
    }
}
