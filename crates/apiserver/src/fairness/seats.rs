//! Seats that users share, and the queue for them: pure.

use std::collections::{BTreeMap, VecDeque};

/// The limits of a lane.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Bounds {
    /// Seats of all users together.
    pub(super) seats: usize,
    /// Seats of one user.
    pub(super) seats_user: usize,
    /// The number of waiting requests, of all users.
    pub(super) waiting: usize,
}

/// Seats, and a queue per user. A `T` is the ticket used to wake a waiting request.
///
/// Free seats are assigned round-robin: a user with a thousand requests and a user with a single
/// request get the next two seats. While a seat is free, only users at their per-user limit wait.
#[derive(Debug)]
pub(super) struct Seats<T> {
    bounds: Bounds,
    seated: BTreeMap<String, usize>,
    waiting: BTreeMap<String, VecDeque<T>>,
    /// Users with waiting requests, each once; the first one gets the next seat.
    turn: VecDeque<String>,
}

impl<T> Seats<T> {
    /// Seats that are all free.
    pub(super) fn new(bounds: Bounds) -> Self {
        let (seated, waiting, turn) = (BTreeMap::new(), BTreeMap::new(), VecDeque::new());
        Self { bounds, seated, waiting, turn }
    }

    /// The number of taken seats.
    pub(super) fn seated(&self) -> usize {
        self.seated.values().sum()
    }

    /// The number of waiting requests.
    pub(super) fn waiting(&self) -> usize {
        self.waiting.values().map(VecDeque::len).sum()
    }

    /// Takes a seat for a user; false when the user must wait.
    pub(super) fn sit(&mut self, user: &str) -> bool {
        let free = self.seated() < self.bounds.seats && self.may_sit(user);
        if free {
            *self.seated.entry(user.to_owned()).or_default() += 1;
        }
        free
    }

    /// Queues a request; returns its ticket as an error if the queue has no space.
    ///
    /// If the queue is full, a request of the user with the most waiting requests is evicted: `Ok`
    /// then contains the evicted request's ticket.
    pub(super) fn wait(&mut self, user: &str, ticket: T) -> Result<Option<T>, T> {
        let mut turned_away = None;
        if self.waiting() >= self.bounds.waiting {
            let own = self.waiting.get(user).map_or(0, VecDeque::len);
            let longest = self.waiting.values_mut().max_by_key(|queue| queue.len());
            match longest {
                Some(queue) if queue.len() > own + 1 => turned_away = queue.pop_back(),
                _ => return Err(ticket),
            }
        }
        let queue = self.waiting.entry(user.to_owned()).or_default();
        if queue.is_empty() {
            self.turn.push_back(user.to_owned());
        }
        queue.push_back(ticket);
        Ok(turned_away)
    }

    /// Releases a user's seat. The returned request already has the seat.
    pub(super) fn leave(&mut self, user: &str) -> Option<(String, T)> {
        if let Some(seated) = self.seated.get_mut(user) {
            *seated -= 1;
            if *seated == 0 {
                self.seated.remove(user);
            }
        }
        let at = self.turn.iter().position(|user| self.may_sit(user))?;
        let next = self.turn.remove(at)?;
        let queue = self.waiting.get_mut(&next)?;
        let ticket = queue.pop_front()?;
        if queue.is_empty() {
            self.waiting.remove(&next);
        } else {
            self.turn.push_back(next.clone());
        }
        *self.seated.entry(next.clone()).or_default() += 1;
        Some((next, ticket))
    }

    /// Removes requests that no longer wait.
    pub(super) fn prune(&mut self, gone: impl Fn(&T) -> bool) {
        self.waiting.retain(|_, queue| {
            queue.retain(|ticket| !gone(ticket));
            !queue.is_empty()
        });
        self.turn.retain(|user| self.waiting.contains_key(user));
    }

    fn may_sit(&self, user: &str) -> bool {
        self.seated.get(user).is_none_or(|seated| *seated < self.bounds.seats_user)
    }
}
