//! The leader's work for API writes that become commits, and for `mainstay rollback`, as directed
//! by [`leader`].

use delivery::{
    freeze,
    purpose::{OPERATION_TRAILER, Operation},
    repository::Repository as _,
    rollback, unpushed,
};
use kinds::UnpushedCommit;
use leader::{PushEnd, WriteKind, WriteWork, Writer};
use model::{CommitFailure, CommitId, Key, Problem};
use render::edit::{Delta, Edit};
use serde_json::json;
use state::{MAIN_SOURCE, View};

use super::{
    commands::{CommandResult, Stage},
    manifest,
    mirror::Mirror,
    repository::{Delivery, PROTECTED, Tree, UNREACHABLE, changed},
    rollback::problems_of,
    source::Reading,
    world::World,
};

/// A writer's request.
enum Request {
    /// The changes between two sets of files.
    Files { before: Tree, after: Tree },
    /// An operational change of a workload.
    Operation { key: Key, operation: Operation, delta: Delta },
    /// A rollback to this commit, or to the default target.
    Rollback(Option<CommitId>),
    /// The revert of the commits at fault for the latest blocked rollback.
    RevertFailed,
}

impl Stage {
    /// Applies the changes of the working copy as an API write.
    pub(super) fn write_commit(&mut self, name: &str) {
        let before = self.world.repository.tree_of(self.pulled.as_ref());
        self.request(name, &Request::Files { before, after: self.tree.clone() });
    }

    /// Scales a workload, or restarts it when there is no number, as kubectl does.
    pub(super) fn operate(
        &mut self,
        workload: &str,
        replicas: Option<u32>,
        name: &str,
    ) -> CommandResult {
        let view = self.world.view().ok_or("no leader")?;
        let (namespace, app) = manifest::split(workload);
        let mut keys = kinds::workloads().into_iter().map(|kind| Key::new(kind, namespace, app));
        let key = keys.find(|key| view.origin_in(MAIN_SOURCE, key).is_some());
        let key = key.ok_or_else(|| format!("there is no workload {workload}"))?;
        let set = |path: &[&str], value| {
            let wrap = |delta, field: &&str| Delta::Map(vec![((*field).to_owned(), delta)]);
            path.iter().rev().fold(Delta::Set(value), wrap)
        };
        let restarted =
            ["spec", "template", "metadata", "annotations", "kubectl.kubernetes.io/restartedAt"];
        let (operation, delta) = match replicas {
            Some(replicas) => (Operation::Scale, set(&["spec", "replicas"], json!(replicas))),
            None => (Operation::Restart, set(&restarted, json!(name))),
        };
        self.request(name, &Request::Operation { key, operation, delta });
        Ok(())
    }

    /// Runs `mainstay rollback`.
    pub(super) fn roll_back(&mut self, target: Option<&str>, name: &str) -> CommandResult {
        let target = target.map(|target| self.commit_id(target)).transpose()?;
        self.request(name, &Request::Rollback(target));
        Ok(())
    }

    /// Runs `mainstay rollback --failed`.
    pub(super) fn revert_failed(&mut self, name: &str) {
        self.request(name, &Request::RevertFailed);
    }

    fn request(&mut self, name: &str, request: &Request) {
        let (tip, cluster) = (self.world.repository.tip.clone(), self.world.log.term);
        let result = self.world.commit_request(name, request);
        let is_interrupted = self.world.log.term != cluster || self.world.view().is_none();
        let is_mine = |id: &CommitId| self.world.story.names.of(id.as_str()) == name;
        let is_pushed = self.world.repository.tip != tip
            && self.world.repository.tip.as_ref().is_some_and(is_mine);
        let answer = match result {
            Ok(commit) => {
                self.world.examine_write(name, request, &commit);
                "succeeded".to_owned()
            }
            Err(CommitFailure::Unavailable(why)) => format!("has an unknown outcome: {why}"),
            Err(failure) if is_pushed && !is_interrupted => {
                return self.world.fail(format!("{name} was pushed, but failed: {failure:?}"));
            }
            Err(CommitFailure::Forbidden(why)) => format!("is forbidden: {why}"),
            Err(CommitFailure::Refused(problems)) => {
                let all: Vec<&str> = problems.iter().map(|problem| &*problem.message).collect();
                format!("was rejected: {}", all.join("; "))
            }
            Err(other) => format!("failed: {other:?}"),
        };
        self.world.story.tell(self.world.now, "write", &format!("{name} {answer}"));
        self.push(self.world.repository.tip.clone());
    }
}

impl World {
    fn commit_request(&mut self, name: &str, request: &Request) -> Result<CommitId, CommitFailure> {
        let is_change = matches!(request, Request::Files { .. });
        let mut writer = Writer::new(
            model::MAIN_SOURCE,
            None,
            if is_change { WriteKind::Change } else { WriteKind::Operation },
        );
        loop {
            let view = self.view().ok_or_else(|| CommitFailure::not_now("no leader"))?;
            match writer.next(&view)? {
                WriteWork::Fetch if !self.repository.answers() => {
                    writer.failed(CommitFailure::not_now(UNREACHABLE))?;
                }
                WriteWork::Fetch => {
                    let tip = self.repository.tip.clone();
                    tip.iter().try_for_each(|tip| self.consider_main(tip))?;
                    writer.fetched(tip);
                }
                WriteWork::Push(parent) => {
                    match self.store_commit(&view, name, request, parent.as_ref())? {
                        None => writer.pushed(PushEnd::Nothing),
                        Some(commit) => match self.push_commit(&view, parent.as_ref(), commit) {
                            Ok(end) => writer.pushed(end),
                            Err(failure) => writer.failed(failure)?,
                        },
                    }
                }
                WriteWork::Apply(parent) => {
                    match self.store_commit(&view, name, request, Some(&parent))? {
                        None => writer.pushed(PushEnd::Nothing),
                        Some(commit) => writer.pushed(self.apply_commit(&view, &parent, commit)?),
                    }
                }
                WriteWork::Admit(commit) => {
                    self.crash_between().map_err(CommitFailure::not_now)?;
                    self.consider_main(&commit)?;
                }
                // The leader's State applies each entry immediately, so waiting would not help.
                WriteWork::Wait(late) => return Err(late),
                WriteWork::Answer(commit) => return Ok(commit),
            }
        }
    }

    fn consider_main(&mut self, commit: &CommitId) -> Result<(), CommitFailure> {
        let considered = self.consider(MAIN_SOURCE, &self.source(), commit);
        considered.map_err(|(_, why)| CommitFailure::not_now(why))
    }

    /// Stores and checks the commit for a request; `None` when it changes no file.
    fn store_commit(
        &mut self,
        view: &View,
        name: &str,
        request: &Request,
        parent: Option<&CommitId>,
    ) -> Result<Option<CommitId>, CommitFailure> {
        let refused =
            |message| CommitFailure::Refused(vec![Problem { message, ..Problem::default() }]);
        let files = self.repository.tree_of(parent);
        let mut mirror = Mirror { world: self, view, source: MAIN_SOURCE };
        let (tree, message) = match (request, parent) {
            (Request::Files { before, after }, _) => {
                (changed(files.clone(), before, after), format!("{name}\n"))
            }
            (_, None) => return Err(CommitFailure::Gone),
            (Request::Operation { key, operation, delta }, Some(parent)) => {
                let changes = mirror.edit(parent, key, &Edit::Change(delta.clone()));
                let changes =
                    changes.map_err(CommitFailure::not_now)?.ok_or(CommitFailure::Gone)?;
                let edited = mirror.scratch(parent, &changes).map_err(CommitFailure::not_now)?;
                let message = format!("{name}\n\n{OPERATION_TRAILER}: {}\n", operation.as_str());
                (self.repository.tree_of(Some(&edited)), message)
            }
            (Request::Rollback(_) | Request::RevertFailed, Some(parent)) => {
                let built = self.for_source(view, MAIN_SOURCE, |git| match request {
                    Request::Rollback(Some(target)) => rollback::to_commit(git, parent, target),
                    Request::Rollback(None) => rollback::to_commit(
                        git,
                        parent,
                        &rollback::default_target(view, MAIN_SOURCE)?,
                    ),
                    _ => rollback::of_failed(
                        git,
                        parent,
                        &rollback::failed_commit(view, MAIN_SOURCE, "")?,
                    ),
                });
                let built = built.map_err(|why| refused(format!("nothing to roll back: {why}")))?;
                (self.repository.tree_of(Some(&built.files)), built.message)
            }
        };
        if tree == files && !matches!(request, Request::Rollback(_)) {
            return Ok(None);
        }
        let commit = self.own_commit(name, tree, &message, parent);
        let candidate =
            self.take(MAIN_SOURCE, &commit, view, &Reading::New).ok_or(CommitFailure::Gone)?;
        let problems = problems_of(view, &candidate);
        match candidate.held {
            _ if !problems.is_empty() => Err(CommitFailure::Refused(problems)),
            Some(hold) => Err(CommitFailure::Forbidden(freeze::hold_message(&hold))),
            None => Ok(Some(commit)),
        }
    }

    /// Pushes a commit, together with the unpushed commits below it.
    fn push_commit(
        &mut self,
        view: &View,
        parent: Option<&CommitId>,
        commit: CommitId,
    ) -> Result<PushEnd, CommitFailure> {
        let Some((parent, base)) = parent.zip(unpushed::base(view, MAIN_SOURCE)) else {
            self.repository.tip = Some(commit.clone());
            return Ok(PushEnd::Done(commit));
        };
        match self.repository.deliver(&base, &commit) {
            Ok(Delivery::Done) => Ok(PushEnd::Done(commit)),
            Ok(Delivery::Moved) => Ok(PushEnd::Moved),
            Ok(Delivery::Unconfirmed) => self.apply_commit(view, parent, commit),
            Err(PROTECTED) => Err(CommitFailure::Forbidden(PROTECTED.to_owned())),
            Err(why) => Err(CommitFailure::not_now(why)),
        }
    }

    /// Makes a commit the head before it is pushed.
    fn apply_commit(
        &mut self,
        view: &View,
        parent: &CommitId,
        commit: CommitId,
    ) -> Result<PushEnd, CommitFailure> {
        let candidate =
            self.take(MAIN_SOURCE, &commit, view, &Reading::New).ok_or(CommitFailure::Gone)?;
        let (id, subject) = (commit.to_string(), candidate.spec.subject.clone());
        let entry = UnpushedCommit { id, subject, ..UnpushedCommit::default() };
        let commits = unpushed::extended(view, MAIN_SOURCE, parent, entry);
        let commits = commits.ok_or_else(|| CommitFailure::not_now(unpushed::too_many()))?;
        let verdict = self.admit_unpushed(view, candidate, commits);
        self.examine_own_commit(&commit, verdict.map_err(|(_, why)| CommitFailure::not_now(why))?);
        Ok(PushEnd::Applied(commit))
    }

    /// Checks that an acknowledged write is in the commit given in the response, and that State
    /// knows this commit.
    fn examine_write(&mut self, name: &str, request: &Request, commit: &CommitId) {
        let files = self.repository.tree_of(Some(commit));
        let is_known =
            self.view().is_some_and(|view| view.commit_of(MAIN_SOURCE, commit).is_some());
        let is_missing = match request {
            Request::Files { before, after } => changed(files.clone(), before, after) != files,
            Request::Operation { .. } | Request::Rollback(_) | Request::RevertFailed => false,
        };
        if !is_known || is_missing {
            self.fail(format!("write {name} was acknowledged, but then lost"));
        }
    }
}
