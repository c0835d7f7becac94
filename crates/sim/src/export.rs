//! The leader's work on the branches of the repository, as directed by [`leader`].

use leader::PublishWork;
use model::Timestamp;
use state::Command;

use super::{defect::Defect, event::SimEvent, leadership::Push, repository::LOST, world::World};

impl World {
    /// Schedules the next work on the branches of the repository.
    pub(super) fn export_in_time(&mut self) {
        let (clock, view) = (self.clocks().now, self.view());
        let (Some(leading), Some(view)) = (&mut self.leading, view) else { return };
        let commits = leading.sources.values().filter_map(|s| s.pusher.wake_at(&view, clock));
        let notices = leading.notifier.as_ref().and_then(|n| n.wake_at(&view, clock));
        let due = commits.chain(leading.publisher.wake_at(&view, clock)).chain(notices).min();
        let Some(due) = due else { return };
        self.export_by(self.time_of(due));
    }

    fn export_by(&mut self, at: Timestamp) {
        let Some(leading) = &mut self.leading else { return };
        let term = leading.term;
        if leading.export_at.is_none_or(|before| at < before) {
            leading.export_at = Some(at);
            self.schedule(at, SimEvent::Export { term });
        }
    }

    /// Does the due work: pushes commits, the status branch and the notes.
    pub(super) fn export(&mut self) {
        let (now, delay) = (self.now, self.repository.delay);
        let Some(leading) = &mut self.leading else { return };
        if leading.export_at.is_none_or(|at| at > now) {
            return;
        }
        leading.export_at = None;
        // A notification does not wait for the pushes that are due.
        self.notify();
        let Some(leading) = &mut self.leading else { return };
        let mut late = leading.late_push.take();
        if let Some((at, _)) = late.as_ref().filter(|(at, _)| *at > now) {
            // The push is in progress, and the others wait for it.
            let at = *at;
            leading.late_push = late;
            return self.export_by(at);
        }
        loop {
            let push = match late.take() {
                Some((_, push)) => push,
                None => match self.next_push() {
                    None => break,
                    Some(push) if delay.is_zero() => push,
                    Some(push) => {
                        let Some(leading) = &mut self.leading else { return };
                        leading.late_push = Some((now + delay, push));
                        return self.export_by(now + delay);
                    }
                },
            };
            self.push(push);
        }
        self.export_in_time();
    }

    fn next_push(&mut self) -> Option<Push> {
        let clock = self.clocks().now;
        let (leading, view) = self.leads()?;
        let commits = leading.next_push(&view, clock);
        commits.or_else(|| leading.publisher.next(&view, clock).map(Push::Export))
    }

    fn push(&mut self, push: Push) {
        let clock = self.clocks().now;
        match push {
            Push::Commits { source, name, push } => {
                // After a failure the commits are still unpushed, and are tried again.
                let _failure = self.push_pending(&name, &push);
                if let Some(source) = self.followed(&source) {
                    source.pusher.tried(&name, &push, clock);
                }
            }
            Push::Export(work) => {
                let ended = self.write_to_git(work);
                let Some(leading) = &mut self.leading else { return };
                match ended {
                    Err(why) if why == LOST => leading.publisher.lost(),
                    ended => leading.publisher.ended(ended.is_ok(), clock),
                }
            }
        }
    }

    /// Writes to the status branch or the notes, and records it.
    fn write_to_git(&mut self, work: PublishWork) -> Result<(), String> {
        let commands = match work {
            PublishWork::Notify(commands) => commands,
            PublishWork::PushStatus(view, scope) => {
                let term = self.log.term;
                let Some(commit) = leader::status_commit(&view, term, scope) else { return Ok(()) };
                if self.planted == Some(Defect::EarlyExport) {
                    drop(self.propose(vec![Command::Exported(view.revision())]));
                }
                let message = commit.message.clone();
                let written = self.repository.write_status(commit, self.now);
                let effects = std::mem::take(&mut self.repository.effects);
                effects.into_iter().for_each(|effect| self.history.effect(effect));
                if written? {
                    let subject = message.lines().next().unwrap_or_default().to_owned();
                    self.story.tell(self.now, "status:", &subject);
                }
                self.crash_between()?;
                vec![Command::Exported(view.revision())]
            }
            PublishWork::Note(notes, commands) => {
                if self.planted == Some(Defect::EarlyDone) {
                    drop(self.propose(commands.clone()));
                }
                if self.servers_die && rand::Rng::random_ratio(&mut self.rng, 1, 8) {
                    return Err("the remote accepted the branch, but not the notes".to_owned());
                }
                self.repository.write_notes(notes)?;
                self.crash_between()?;
                commands
            }
        };
        self.propose(commands).map(drop).map_err(|_| "leadership lost".to_owned())
    }

    /// Stops the leader at random, or on request, between a push and its acknowledgement.
    pub(super) fn crash_between(&mut self) -> Result<(), String> {
        let random = self.chaos && self.servers_die;
        let random = random && rand::Rng::random_ratio(&mut self.rng, 1, 100);
        if (std::mem::take(&mut self.dies_after_push) || random)
            && let Some(leader) = self.log.leader
        {
            self.kill_server(leader);
            return Err("died after the push".to_owned());
        }
        Ok(())
    }

    /// Whether all changes of State have been exported.
    pub(super) fn has_exported(&self) -> bool {
        let Some(view) = self.view() else { return false };
        let is_idle = self.leading.as_ref().is_some_and(|leading| leading.publisher.is_idle());
        is_idle && view.outbox().next().is_none()
    }
}
