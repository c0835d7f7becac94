//! Writes the records of Helm releases. A record comes before its commit, so that no pod ever
//! starts with a password that is not recorded.

use std::collections::BTreeSet;

use delivery::{admit, admit::Candidate, release_hooks, release_hooks::record_owner};
use helm::record::Record;
use model::{Object, Problem};
use render::helm::CommitRelease;
use state::{Command, Expect, Op, Part, Refusal, View};

use crate::{
    error::{Error, done},
    source::SourceSync,
};

/// Maximum number of attempts to write a record while the hook controller writes it too.
const WRITE_ATTEMPTS_MAX: u32 = 10;

impl SourceSync {
    /// Records the new revisions of a candidate, or returns the problems that reject it.
    pub(crate) async fn record_releases(
        &self,
        view: &View,
        candidate: &Candidate,
    ) -> Result<Vec<Problem>, Error> {
        let (now, mut changed, mut problems) = (self.store.view(), Vec::new(), Vec::new());
        let finished = release_hooks::finished(view, candidate);
        let commands_for = |view: &View, one: &CommitRelease| {
            let hooks = finished.get(one.release.id.as_str()).cloned().unwrap_or_default();
            self.record_commands(view, one, hooks)
        };
        for one in &candidate.releases {
            match commands_for(&now, one)? {
                Ok(commands) => changed.extend((!commands.is_empty()).then_some((one, commands))),
                Err(problem) => problems.push(problem),
            }
        }
        if !changed.is_empty() {
            problems.extend(admit::trial(view, candidate));
        }
        for (one, commands) in changed.into_iter().filter(|_| problems.is_empty()) {
            let mut result = self.propose_each(commands).await;
            for _ in 1..WRITE_ATTEMPTS_MAX {
                let Err(Error::Refused(Refusal::Conflict { .. })) = result else { break };
                let commands = commands_for(&self.store.view(), one)?.map_err(Error::Base)?;
                result = self.propose_each(commands).await;
            }
            result?;
        }
        Ok(problems)
    }

    fn record_commands(
        &self,
        view: &View,
        one: &CommitRelease,
        finished_hooks: BTreeSet<String>,
    ) -> Result<Result<Vec<Command>, Problem>, Error> {
        let record =
            Record::of(view, &self.keyring, record_owner(view, &self.name), &one.release.id);
        if !record.accepts(&one.rendered) {
            // An entry of the previous leader was applied late: the commit is rendered again.
            let found = view.head_of(&self.name).map(|head| head.commit.clone());
            return Err(Error::Refused(Refusal::HeadMoved { found }));
        }
        Ok(record.apply(&one.rendered, finished_hooks).map_err(|why| one.release.problem(why)))
    }

    /// Encrypts the source's records for the current age keys, so that an old key can be removed,
    /// and completes those of earlier releases. A record that cannot be decrypted is reported when
    /// its release is rendered.
    pub(crate) async fn reseal_releases(&self) -> Result<(), Error> {
        let view = self.store.view();
        let records = Record::all(&view, &self.keyring, &self.name);
        let commands =
            Vec::from_iter(records.flat_map(|record| record.refresh().unwrap_or_default()));
        self.propose_each(commands).await
    }

    /// Stores the records of the previous cluster.
    pub(crate) async fn restore_releases(&self, records: Vec<Object>) -> Result<(), Error> {
        let view = self.store.view();
        let missing = records.into_iter().filter(|record| view.object(record.key()).is_none());
        let put = |object| {
            Command::Write(vec![Op::Put { object, expect: Expect::Absent, part: Part::Main }])
        };
        self.propose_each(missing.map(helm::record::restored).map(put).collect()).await?;
        self.reseal_releases().await
    }

    pub(crate) async fn propose_each(&self, commands: Vec<Command>) -> Result<(), Error> {
        for command in commands {
            done(self.store.propose(vec![command]).await?)?;
        }
        Ok(())
    }
}
