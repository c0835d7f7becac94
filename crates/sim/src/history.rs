//! Validates the responses that clients received from a cluster. Simulated and real runs record
//! them in the same way.
//!
//! In: calls with their responses, watch events, and effects outside the cluster, in the order in
//! which they happened. Out: every violated guarantee.
//!
//! - The responses for one object are linearizable: they are explained by one order of all calls,
//!   in which no call precedes another that had ended before it started. So nothing acknowledged is
//!   lost.
//! - A watch delivers every change once, in order.
//! - No external effect happens twice.
//!
//! Called by the simulator and by the tests of real servers. No clocks are used: the recording
//! order is enough.

mod order;

use std::collections::{BTreeMap, BTreeSet};

use model::Revision;

/// The content of an object; each write in a history has a unique number. `None` for no object.
pub type Content = Option<u64>;

/// A client's operation on an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Operation {
    /// Reads it.
    Read,
    /// Overwrites it unconditionally; `None` deletes it.
    Write(Content),
    /// Compare-and-swap: replaces `from` with `to`.
    Exchange {
        /// What the client has read.
        from: Content,
        /// The new content.
        to: Content,
    },
}

/// The response that a client receives.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Answer {
    /// No response: a write may or may not take effect, now or later.
    Silence,
    /// The object has this content.
    Found(Content),
    /// The write took effect, and created this revision.
    Done(Revision),
    /// The content did not match, so nothing changed.
    Refused,
}

/// One call, with its start and end positions in the history.
#[derive(Clone, Debug)]
struct Call {
    object: String,
    operation: Operation,
    answer: Answer,
    begin: u64,
    /// `None` if no response arrived.
    end: Option<u64>,
}

/// One watch of all objects.
#[derive(Clone, Debug)]
struct Watch {
    /// The revision after which the watch begins.
    from: Revision,
    /// The revision up to which it is complete.
    upto: Revision,
    events: Vec<(Revision, String, Content)>,
}

/// The clients' calls and responses, and the cluster's external effects.
#[derive(Clone, Debug, Default)]
pub struct History {
    /// The number of records so far.
    length: u64,
    calls: Vec<Call>,
    watches: Vec<Watch>,
    effects: BTreeMap<String, u32>,
}

impl History {
    fn next(&mut self) -> u64 {
        self.length += 1;
        self.length
    }

    /// Records the start of a call. Returns the number of the call.
    pub fn begin(&mut self, object: &str, operation: Operation) -> usize {
        let begin = self.next();
        let object = object.to_owned();
        self.calls.push(Call { object, operation, answer: Answer::Silence, begin, end: None });
        self.calls.len() - 1
    }

    /// Records the response to a call.
    pub fn end(&mut self, call: usize, answer: Answer) {
        let end = self.next();
        if let Some(call) = self.calls.get_mut(call).filter(|_| answer != Answer::Silence) {
            (call.answer, call.end) = (answer, Some(end));
        }
    }

    /// Records a watch that starts after a revision. Returns the number of the watch.
    pub fn watch(&mut self, from: Revision) -> usize {
        self.watches.push(Watch { from, upto: from, events: Vec::new() });
        self.watches.len() - 1
    }

    /// Records a watch event.
    pub fn event(&mut self, watch: usize, revision: Revision, object: &str, content: Content) {
        if let Some(watch) = self.watches.get_mut(watch) {
            watch.events.push((revision, object.to_owned(), content));
        }
    }

    /// Records that a watch has delivered all changes up to a revision.
    pub fn reached(&mut self, watch: usize, upto: Revision) {
        if let Some(watch) = self.watches.get_mut(watch) {
            watch.upto = watch.upto.max(upto);
        }
    }

    /// Records an effect outside the cluster, under a unique name.
    pub fn effect(&mut self, name: String) {
        *self.effects.entry(name).or_default() += 1;
    }

    /// Clears the calls and watches: a new cluster starts, and is not bound by this one's
    /// guarantees.
    pub fn restart(&mut self) {
        self.calls.clear();
        self.watches.clear();
    }

    /// The number of calls.
    pub fn calls(&self) -> usize {
        self.calls.len()
    }

    /// Finds every violated guarantee.
    pub fn judge(&self) -> Vec<String> {
        let mut broken = Vec::new();
        let mut objects: BTreeMap<&str, Vec<&Call>> = BTreeMap::new();
        for call in &self.calls {
            objects.entry(&call.object).or_default().push(call);
        }
        broken.extend(objects.values().filter_map(|calls| order::unexplained(calls)));
        broken.extend(self.steps_back());
        self.check_watches(&mut broken);
        let twice = self.effects.iter().filter(|(_, count)| **count > 1);
        broken.extend(twice.map(|(name, count)| format!("{name} happened {count} times")));
        broken
    }

    /// A write with a lower revision than one that had ended before it began.
    fn steps_back(&self) -> Option<String> {
        let done = |call: &Call| match call.answer {
            Answer::Done(revision) => Some((call.end?, revision)),
            _ => None,
        };
        let mut ended: Vec<(u64, Revision)> = self.calls.iter().filter_map(done).collect();
        ended.sort_unstable();
        let mut newest = Vec::new();
        for (end, revision) in ended {
            let before = newest.last().map_or(Revision(0), |(_, newest)| *newest);
            newest.push((end, revision.max(before)));
        }
        let is_back = |call: &&Call| {
            let before = newest.partition_point(|(end, _)| *end < call.begin);
            let floor = before.checked_sub(1).map(|at| newest[at].1);
            done(call).zip(floor).is_some_and(|((_, revision), floor)| revision <= floor)
        };
        let call = self.calls.iter().find(is_back)?;
        Some(format!("{}: {:?} is older than an earlier write", call.object, call.answer))
    }

    /// Compares each watch with all changes that some client knows of.
    fn check_watches(&self, broken: &mut Vec<String>) {
        let mut changes: BTreeMap<Revision, (&str, Content)> = BTreeMap::new();
        let writes = self.calls.iter().filter_map(|call| match (call.answer, call.operation) {
            (Answer::Done(revision), Operation::Write(to) | Operation::Exchange { to, .. }) => {
                Some((revision, call.object.as_str(), to))
            }
            _ => None,
        });
        let events = self.watches.iter().flat_map(|watch| &watch.events);
        let events = events.map(|(revision, object, content)| (*revision, &**object, *content));
        for (revision, object, content) in writes.chain(events) {
            let known = *changes.entry(revision).or_insert((object, content));
            if known != (object, content) {
                let other = (object, content);
                broken.push(format!("revision {revision} is both {known:?} and {other:?}"));
            }
        }
        for (number, watch) in self.watches.iter().enumerate() {
            let seen: Vec<Revision> = watch.events.iter().map(|(revision, ..)| *revision).collect();
            if seen.first().is_some_and(|first| *first <= watch.from)
                || !seen.is_sorted_by(|a, b| a < b)
            {
                broken.push(format!("watch {number} is out of order: {seen:?}"));
            }
            let seen: BTreeSet<Revision> = seen.into_iter().collect();
            let due = changes.range(watch.from.next()..=watch.upto.max(watch.from.next()));
            let missing = due.filter(|(at, _)| **at <= watch.upto && !seen.contains(at));
            let missing: Vec<&Revision> = missing.map(|(revision, _)| revision).collect();
            if !missing.is_empty() {
                broken.push(format!("watch {number} is missing events for revisions {missing:?}"));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One client after the other.
    fn calls(all: &[(Operation, Answer)]) -> Vec<String> {
        let mut history = History::default();
        for (operation, answer) in all {
            let call = history.begin("a", *operation);
            history.end(call, *answer);
        }
        history.judge()
    }

    const ONE: (Operation, Answer) = (Operation::Write(Some(1)), Answer::Done(Revision(1)));
    const TWO: (Operation, Answer) = (Operation::Write(Some(2)), Answer::Done(Revision(2)));

    fn read(content: Content) -> (Operation, Answer) {
        (Operation::Read, Answer::Found(content))
    }

    #[test]
    fn read_must_return_the_last_acknowledged_write() {
        assert_eq!(calls(&[read(None), ONE, read(Some(1)), TWO, read(Some(2))]), [""; 0]);
        let old = calls(&[ONE, TWO, read(Some(1))]);
        assert!(old[0].contains("no order of the calls explains Found(Some(1))"), "{old:?}");
        assert_eq!(calls(&[ONE, read(None)]).len(), 1);
        assert_eq!(calls(&[TWO, ONE]).len(), 1, "a later write has a higher revision");
    }

    #[test]
    fn unacknowledged_write_may_take_effect_but_cannot_be_undone() {
        let silent = (Operation::Write(Some(2)), Answer::Silence);
        assert_eq!(calls(&[ONE, silent, read(Some(1)), read(Some(2))]), [""; 0]);
        assert_eq!(calls(&[ONE, silent, read(Some(1)), read(Some(1))]), [""; 0]);
        assert_eq!(calls(&[ONE, silent, read(Some(2)), read(Some(1))]).len(), 1);
    }

    #[test]
    fn only_one_of_two_conflicting_compare_and_swaps_may_succeed() {
        let exchange = |to, answer| (Operation::Exchange { from: Some(1), to: Some(to) }, answer);
        let second = exchange(2, Answer::Done(Revision(2)));
        assert_eq!(calls(&[ONE, second, exchange(3, Answer::Refused)]), [""; 0]);
        assert_eq!(calls(&[ONE, second, exchange(3, Answer::Done(Revision(3)))]).len(), 1);
        assert_eq!(calls(&[ONE, exchange(3, Answer::Refused)]).len(), 1);
    }

    #[test]
    fn concurrent_calls_may_be_linearized_in_any_order() {
        let mut history = History::default();
        let write = history.begin("a", Operation::Write(Some(1)));
        for content in [None, Some(1)] {
            let read = history.begin("a", Operation::Read);
            history.end(read, Answer::Found(content));
        }
        history.end(write, Answer::Done(Revision(1)));
        assert_eq!(history.judge(), [""; 0]);
        let read = history.begin("a", Operation::Read);
        history.end(read, Answer::Found(None));
        assert_eq!(history.judge().len(), 1);
    }

    #[test]
    fn watch_must_deliver_each_change_once_and_in_order() {
        let watch = |events: &[u64], upto| {
            let mut history = History::default();
            for n in 1..=3 {
                let call = history.begin("a", Operation::Write(Some(n)));
                history.end(call, Answer::Done(Revision(n)));
            }
            let watch = history.watch(Revision(1));
            for n in events {
                history.event(watch, Revision(*n), "a", Some(*n));
            }
            history.reached(watch, Revision(upto));
            history.judge()
        };
        assert_eq!(watch(&[2, 3], 3), [""; 0]);
        assert_eq!(watch(&[2], 2), [""; 0]);
        assert_eq!(watch(&[], 1), [""; 0]);
        assert!(watch(&[3], 3)[0].contains("is missing events for revisions"));
        assert!(watch(&[3, 2], 3)[0].contains("out of order"));
        assert!(watch(&[1, 2, 3], 3)[0].contains("out of order"));
    }

    #[test]
    fn duplicate_side_effect_is_reported() {
        let mut history = History::default();
        history.effect("the revert of c2".to_owned());
        assert_eq!(history.judge(), [""; 0]);
        history.effect("the revert of c2".to_owned());
        assert_eq!(history.judge(), ["the revert of c2 happened 2 times"]);
    }
}
