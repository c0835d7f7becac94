//! The state machine of a release.
//!
//! Each step waits for its pods, gets its weight, and ends after its time if the analysis has
//! passed, or when a person says so. Then the new version is promoted.

use std::collections::BTreeMap;

use kinds::canary::CanaryDecision;
use model::{Key, Timestamp};

use crate::{Action, Member, Phase, Release, analysis::Verdict, observation::Observations};

/// Who makes automatic decisions.
const CLUSTER: &str = "mainstay";

/// How long a version without traffic keeps its pods at least, so that they finish their requests.
pub const DRAIN_SECONDS: u32 = 5;

/// Maximum length of the reason for a decision.
const REASON_CHARS_MAX: usize = 1000;

/// What the next state depends on.
pub struct Facts<'a> {
    /// The leader's clock.
    pub now: Timestamp,
    /// The time some seconds after a stored time, regardless of steps of the clock.
    pub after: &'a dyn Fn(Timestamp, i64) -> Timestamp,
    /// How long pods may take to become available.
    pub deadline_seconds: i64,
    /// The stable ReplicaSets that lose all traffic with the promotion, and how long they then keep
    /// their pods. The others are replaced in a rolling update.
    pub standby_seconds: BTreeMap<Key, u32>,
    /// The time from which the observations are those of this leader.
    pub observed_from: Timestamp,
    /// Why a Deployment cannot continue: it is paused, scaled to zero, or waits for a node.
    pub stopped: Option<String>,
    /// The pods that the step lacks.
    pub missing: Option<String>,
    /// The freeze that applies, and its end.
    pub freeze: Option<(String, Timestamp)>,
    /// The result of the analysis.
    pub verdict: Verdict,
}

impl Release {
    /// Makes the next transition, if one is due. Returns when time alone can cause another.
    pub fn advance(&mut self, facts: &Facts<'_>) -> Option<Timestamp> {
        if self.status.phase != Phase::Progressing {
            let seconds = self.keep_seconds?;
            let end = (facts.after)(*self.since.get_or_insert(facts.now), seconds.into());
            self.keep_seconds.take_if(|_| end <= facts.now);
            return self.keep_seconds.and(Some(end));
        }
        if let Verdict::Failed(evidence) = &facts.verdict {
            self.end(Phase::Aborted, CLUSTER, evidence, facts.now);
            return None;
        }
        let since = self.since.take().unwrap_or(facts.now);
        match (&facts.stopped, &facts.missing, self.status.step_started_at) {
            (Some(why), ..) => self.pause(why.clone()),
            (None, Some(missing), _) => return self.await_pods(missing, since, facts),
            (None, None, Some(start)) => return self.continue_step(Timestamp(start), facts),
            (None, None, None) => self.start_step(facts),
        }
        None
    }

    fn await_pods(
        &mut self,
        missing: &str,
        since: Timestamp,
        facts: &Facts<'_>,
    ) -> Option<Timestamp> {
        let deadline = (facts.after)(since, facts.deadline_seconds);
        if deadline <= facts.now {
            self.end(
                Phase::Aborted,
                CLUSTER,
                &format!("timed out after {} s waiting for {missing}", facts.deadline_seconds),
                facts.now,
            );
            return None;
        }
        self.since = Some(since);
        self.report(format!("waiting for {missing}"));
        Some(deadline)
    }

    fn start_step(&mut self, facts: &Facts<'_>) {
        if let Some(step) = self.status.steps.get(self.status.step) {
            (self.status.weight, self.status.step_started_at) = (step.weight, Some(facts.now.0));
            self.observed = Observations::default();
            return self.report("analyzing".to_owned());
        }
        let (by, reason) = match self.status.decisions.pop() {
            Some(last) => (last.by, last.reason),
            None => (CLUSTER.to_owned(), "the commit is deployed without canary steps".to_owned()),
        };
        self.end(Phase::Promoted, &by, &reason, facts.now);
        self.keep_seconds = facts.standby_seconds.values().copied().chain([DRAIN_SECONDS]).max();
        self.retired.extend(facts.standby_seconds.keys().cloned());
    }

    fn continue_step(&mut self, start: Timestamp, facts: &Facts<'_>) -> Option<Timestamp> {
        let first = &self.members.first()?.deployment;
        let command = format!("`mainstay canary promote {} -n {}`", first.name, first.namespace);
        let seconds = self.status.steps.get(self.status.step)?.seconds;
        let end =
            seconds.map(|seconds| (facts.after)(start, seconds.into()).max(facts.observed_from));
        match (end, &facts.freeze, &facts.verdict) {
            (None, ..) => self.pause(format!("waiting for {command}")),
            (Some(end), ..) if end > facts.now => self.report("analyzing".to_owned()),
            (_, Some((name, until)), _) => {
                self.pause(format!("blocked by freeze \"{name}\" until {until}"))
            }
            (.., Verdict::Passed(evidence)) => self.finish_steps(1, CLUSTER, evidence, facts.now),
            (.., Verdict::Pending(why)) => self.report(why.clone()),
            (.., Verdict::Inconclusive(why) | Verdict::Failed(why)) => {
                self.pause(format!("{why}; {command} continues anyway"))
            }
        }
        end.into_iter()
            .chain(facts.freeze.as_ref().map(|(_, until)| *until))
            .find(|at| *at > facts.now)
    }

    /// Ends the current step on behalf of a person, or all steps.
    pub fn promote(
        &mut self,
        is_full: bool,
        by: &str,
        reason: &str,
        now: Timestamp,
    ) -> Result<(), String> {
        let status = &self.status;
        let left = status.steps.len().saturating_sub(status.step);
        match status.phase {
            Phase::Aborted => {
                return Err("the release was aborted: push a fix, or revert its commit".to_owned());
            }
            _ if left == 0 => return Err(format!("no step is left: {status}")),
            _ if status.step_started_at.is_none() && !is_full => {
                return Err(format!(
                    "the step has not started ({}): try again later, or skip all steps with --full",
                    status.message
                ));
            }
            _ => self.finish_steps(if is_full { left } else { 1 }, by, reason, now),
        }
        Ok(())
    }

    /// Returns all traffic to the stable version on behalf of a person.
    pub fn abort(&mut self, by: &str, reason: &str, now: Timestamp) -> Result<(), String> {
        match self.status.phase {
            Phase::Promoted => return Err(
                "the release is already promoted: use `mainstay rollback`, or revert its commit"
                    .to_owned(),
            ),
            Phase::Progressing => self.end(Phase::Aborted, by, reason, now),
            Phase::Aborted | Phase::Superseded => {}
        }
        Ok(())
    }

    /// Gives up the members. What is left to do is to remove the retired pods and
    /// the copies of the configuration.
    pub fn supersede(&mut self, message: &str) {
        if self.status.phase == Phase::Progressing {
            (self.status.phase, self.status.weight) = (Phase::Superseded, 0);
            self.report(message.to_owned());
        }
        self.deferred.extend(self.members.iter().flat_map(Member::copies));
        (self.members, self.since, self.keep_seconds) = (Vec::new(), None, Some(DRAIN_SECONDS));
    }

    fn finish_steps(&mut self, count: usize, by: &str, reason: &str, now: Timestamp) {
        self.decide(Action::Advanced, by, reason, now);
        self.status.step += count;
        self.report("scaling up the new version".to_owned());
    }

    fn end(&mut self, phase: Phase, by: &str, reason: &str, now: Timestamp) {
        let (action, weight) =
            if phase == Phase::Promoted { (Action::Promoted, 100) } else { (Action::Aborted, 0) };
        self.decide(action, by, reason, now);
        (self.status.phase, self.status.weight, self.keep_seconds) =
            (phase, weight, Some(DRAIN_SECONDS));
    }

    fn decide(&mut self, action: Action, by: &str, reason: &str, now: Timestamp) {
        // A reason becomes part of a commit message, where a new line could add a trailer.
        let line = |text: &str| {
            text.replace(char::is_control, " ").trim().chars().take(REASON_CHARS_MAX).collect()
        };
        let decision = CanaryDecision {
            at: now.0,
            action,
            weight: self.status.weight,
            by: line(by),
            reason: line(reason),
        };
        self.report(decision.to_string());
        self.status.decisions.push(decision);
        (self.status.step_started_at, self.since) = (None, None);
    }

    fn report(&mut self, message: String) {
        self.status.paused = false;
        self.status.message = message;
    }

    fn pause(&mut self, message: String) {
        self.status.paused = true;
        self.status.message = message;
    }
}
