//! Searches for one order of all calls on an object that explains their responses.
//!
//! The search makes one pass through the history, and keeps all orders that explain it so far. A
//! call is placed when it ends, or when a call that ends needs it first (Lowe, "Testing for
//! linearizability", 2017).
//!
//! A write without a response may take effect at any later time, so `n` of them allow `2^n` orders.
//! Two rules prune most of them. Such writes are interchangeable if no client sees their content.
//! And of two orders that differ only in their use of such writes, it is enough to keep the one
//! with more left.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::{Answer, Call, Content, Operation};

/// Represents any content that no client has seen.
const UNSEEN: Content = Some(u64::MAX);

/// Counts of writes without a response.
type UnackedWrites = BTreeMap<Operation, usize>;

/// What an order of the calls so far means for later calls.
#[derive(Clone, Debug, Default)]
struct Order {
    content: Content,
    /// The calls that are placed but have not ended yet.
    early: BTreeSet<usize>,
    used: UnackedWrites,
}

/// The search state at one position in the history.
struct Search<'a> {
    calls: &'a [&'a Call],
    /// The calls that have started and are awaiting their response.
    open: BTreeSet<usize>,
    silent: UnackedWrites,
    orders: Vec<Order>,
}

/// Describes the first call that no order explains.
pub(super) fn unexplained(calls: &[&Call]) -> Option<String> {
    let seen: BTreeSet<Content> = calls.iter().filter_map(|call| call.seen()).collect();
    let blur = |to: Content| if to.is_none() || seen.contains(&to) { to } else { UNSEEN };
    let begins = calls.iter().enumerate().map(|(number, call)| (call.begin, number));
    let ends = calls.iter().enumerate().filter_map(|(number, call)| Some((call.end?, number)));
    let places: BTreeMap<u64, usize> = begins.chain(ends).collect();
    let (open, silent) = Default::default();
    let mut search = Search { calls, open, silent, orders: vec![Order::default()] };
    for (place, number) in places {
        let Call { object, operation, answer, end, .. } = calls[number];
        match (end, *operation) {
            (None, Operation::Read) => {}
            (None, Operation::Write(to)) => search.allow(Operation::Write(blur(to))),
            (None, Operation::Exchange { from, to }) => {
                search.allow(Operation::Exchange { from, to: blur(to) });
            }
            (Some(end), _) if *end != place => drop(search.open.insert(number)),
            (Some(_), _) => {
                let content = search.orders.first()?.content;
                if !search.end(number) {
                    let what = format!("{answer:?} to {operation:?}: {content:?}");
                    return Some(format!(
                        "{object}: not linearizable: no order of the calls explains {what}"
                    ));
                }
            }
        }
    }
    None
}

impl Search<'_> {
    /// Allows one more write to take effect at any later time, or never.
    fn allow(&mut self, write: Operation) {
        *self.silent.entry(write).or_default() += 1;
    }

    /// Places a call in each order, in every possible way. Returns whether any order remains.
    fn end(&mut self, number: usize) -> bool {
        let (mut waiting, mut tried) = (VecDeque::from(std::mem::take(&mut self.orders)), vec![]);
        while let Some(mut order) = waiting.pop_front() {
            if order.early.remove(&number) {
                keep(&mut self.orders, &order);
            } else if keep(&mut tried, &order) {
                waiting.extend(self.with_open_call(&order));
                waiting.extend(self.with_unacked_write(&order));
            }
        }
        self.open.remove(&number);
        self.forget_used();
        !self.orders.is_empty()
    }

    /// The order with each open call that can come next.
    fn with_open_call(&self, order: &Order) -> Vec<Order> {
        let next = self.open.difference(&order.early).filter_map(|number| {
            let content = self.calls[*number].after(order.content)?;
            let mut next = Order { content, ..order.clone() };
            next.early.insert(*number);
            Some(next)
        });
        next.collect()
    }

    /// The order extended with each unacknowledged write that can come next.
    fn with_unacked_write(&self, order: &Order) -> impl Iterator<Item = Order> {
        let exchange = |to| Operation::Exchange { from: order.content, to };
        let blind = self.silent.range(Operation::Write(None)..=Operation::Write(UNSEEN));
        let all = blind.chain(self.silent.range(exchange(None)..=exchange(UNSEEN)));
        all.filter(|(write, count)| order.uses(write) < **count).filter_map(|(write, _)| {
            let (Operation::Write(content) | Operation::Exchange { to: content, .. }) = *write
            else {
                return None;
            };
            let mut next = Order { content, ..order.clone() };
            // A content value never recurs, so its exchange needs no count.
            if !matches!(write, Operation::Exchange { from: Some(_), .. }) {
                *next.used.entry(*write).or_default() += 1;
            }
            Some(next)
        })
    }

    /// Forgets the writes that all orders have used.
    fn forget_used(&mut self) {
        let used = self.orders.first().map(|order| order.used.clone()).unwrap_or_default();
        for write in used.keys() {
            let count = self.orders.iter().map(|order| order.uses(write)).min().unwrap_or(0);
            let orders = self.orders.iter_mut().map(|order| &mut order.used);
            for writes in orders.chain([&mut self.silent]) {
                let left = writes.remove(write).unwrap_or(0) - count;
                writes.extend((left > 0).then_some((*write, left)));
            }
        }
    }
}

/// Adds an order in place of those that it covers, unless another one covers it. Returns whether
/// it was added.
fn keep(orders: &mut Vec<Order>, order: &Order) -> bool {
    let is_new = !orders.iter().any(|other| other.covers(order));
    if is_new {
        orders.retain(|other| !order.covers(other));
        orders.push(order.clone());
    }
    is_new
}

impl Order {
    fn uses(&self, write: &Operation) -> usize {
        self.used.get(write).copied().unwrap_or(0)
    }

    /// Whether this order can continue in every way that the other one can.
    fn covers(&self, other: &Self) -> bool {
        (self.content, &self.early) == (other.content, &other.early)
            && self.used.iter().all(|(write, count)| *count <= other.uses(write))
    }
}

impl Call {
    /// The content that the client has read, or expects.
    fn seen(&self) -> Option<Content> {
        match (self.operation, self.answer) {
            (_, Answer::Found(content)) | (Operation::Exchange { from: content, .. }, _) => {
                Some(content)
            }
            _ => None,
        }
    }

    /// The content after the call, if its response is consistent with the content before it.
    fn after(&self, before: Content) -> Option<Content> {
        match (self.operation, self.answer) {
            (Operation::Read, Answer::Found(found)) => (found == before).then_some(before),
            (Operation::Read, _) => Some(before),
            (Operation::Write(None), Answer::Refused) => before.is_none().then_some(None),
            (Operation::Write(None), Answer::Done(_)) => before.is_some().then_some(None),
            (Operation::Write(to), Answer::Done(_) | Answer::Silence) => Some(to),
            (Operation::Exchange { from, to }, Answer::Done(_) | Answer::Silence) => {
                (from == before).then_some(to)
            }
            (Operation::Exchange { from, .. }, Answer::Refused) => {
                (from != before).then_some(before)
            }
            (Operation::Write(_), Answer::Refused | Answer::Found(_))
            | (Operation::Exchange { .. }, Answer::Found(_)) => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use model::Revision;
    use rand::{Rng, SeedableRng, rngs::StdRng};

    use super::{super::History, *};

    /// Three clients operate on an object. A third of their calls get no response, and half of
    /// those take effect.
    fn history(rng: &mut StdRng, count: u64) -> History {
        let (mut history, mut content, mut read) = (History::default(), None, None);
        let mut open: Vec<(usize, Answer)> = vec![];
        for number in 1..=count {
            let operations =
                [None, read].map(|from| Operation::Exchange { from, to: Some(number) });
            let operations = [
                operations,
                [Operation::Write(Some(number)), Operation::Write(None)],
                [Operation::Read; 2],
            ];
            let operation = operations.as_flattened()[rng.random_range(0..6)];
            let call = history.begin("a", operation);
            let (answer, after) = match operation {
                Operation::Read => (Answer::Found(content), content),
                Operation::Write(None) if content.is_none() => (Answer::Refused, content),
                Operation::Exchange { from, .. } if from != content => (Answer::Refused, content),
                Operation::Write(to) | Operation::Exchange { to, .. } => {
                    (Answer::Done(Revision(number)), to)
                }
            };
            let fate = rng.random_range(0..6);
            content = if fate == 0 { content } else { after };
            if fate > 1 {
                read = if operation == Operation::Read { content } else { read };
                open.push((call, answer));
            }
            while open.len() > if number == count { 0 } else { rng.random_range(0..3) } {
                let (call, answer) = open.swap_remove(rng.random_range(0..open.len()));
                history.end(call, answer);
            }
        }
        history
    }

    fn is_explained(history: &History) -> bool {
        unexplained(&history.calls.iter().collect::<Vec<_>>()).is_none()
    }

    /// Tries every order of the calls.
    fn has_order(calls: &[&Call], content: Content) -> bool {
        let Some(end) = calls.iter().filter_map(|call| call.end).min() else { return true };
        (0..calls.len()).filter(|first| calls[*first].begin < end).any(|first| {
            let rest = [&calls[..first], &calls[first + 1..]].concat();
            calls[first].after(content).is_some_and(|content| has_order(&rest, content))
        })
    }

    #[test]
    fn linearizability_search_agrees_with_brute_force() {
        let (mut rng, mut wrong) = (StdRng::seed_from_u64(1), 0);
        for _ in 0..3_000 {
            let mut history = history(&mut rng, 9);
            assert!(is_explained(&history), "{history:?}");
            let (other, call) = (rng.random_range(0..9), rng.random_range(0..9));
            let call = &mut history.calls[call];
            call.answer = match call.answer {
                Answer::Silence => Answer::Silence,
                Answer::Found(_) => Answer::Found((other > 0).then_some(other)),
                Answer::Done(_) => Answer::Refused,
                Answer::Refused => Answer::Done(Revision(1)),
            };
            let expected = has_order(&history.calls.iter().collect::<Vec<_>>(), None);
            assert_eq!(is_explained(&history), expected, "{history:?}");
            wrong += usize::from(!expected);
        }
        assert!((500..2_500).contains(&wrong), "{wrong}");
    }

    /// The search must terminate even if no order exists.
    #[test]
    fn linearizability_check_terminates_on_long_histories_with_lost_responses() {
        let mut history = history(&mut StdRng::seed_from_u64(1), 600);
        assert!(is_explained(&history));
        let call = history.begin("a", Operation::Read);
        history.end(call, Answer::Found(Some(601)));
        assert!(!is_explained(&history));
    }
}
