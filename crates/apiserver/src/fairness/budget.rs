//! Rate-limits expensive requests from unauthenticated clients. Pure: the time is an argument.
//!
//! There is a budget per address and a global one. A client that floods the server exhausts its own
//! budget first, and all clients together stay below a fixed limit.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
};

use model::Timestamp;

/// The cost of one request, in thousandths, because budgets grow each millisecond.
const COST_MILLI: i64 = 1000;

/// The number of addresses above which full budgets are evicted. Partly spent budgets are bounded
/// too, by the number of requests that the global budget allows while one budget refills.
const ADDRESSES_MAX: usize = 512;

/// The size of a budget.
#[derive(Clone, Copy, Debug)]
pub(super) struct Allowance {
    /// The burst size, in requests.
    pub(super) burst: i64,
    /// Requests that are added to the budget each second.
    pub(super) per_second: i64,
}

/// The budget of one address. A Git host rarely sends more than one push webhook per second from
/// one address, and a rejected webhook is retried or covered by the next poll.
const EACH: Allowance = Allowance { burst: 60, per_second: 2 };

/// The global budget. The server reads and hashes up to 1 MiB per webhook: eight per second take a
/// few percent of one CPU.
const ALL: Allowance = Allowance { burst: 240, per_second: 8 };

/// The unspent part of a budget.
#[derive(Clone, Copy, Debug)]
struct Budget {
    left_milli: i64,
    at: Timestamp,
}

impl Budget {
    fn full(allowance: Allowance, now: Timestamp) -> Self {
        Self { left_milli: allowance.burst * COST_MILLI, at: now }
    }

    /// The budget at a later time; a clock that goes back adds nothing.
    fn filled(self, allowance: Allowance, now: Timestamp) -> Self {
        let more = now.0.saturating_sub(self.at.0).max(0).saturating_mul(allowance.per_second);
        let left_milli = self.left_milli.saturating_add(more).min(allowance.burst * COST_MILLI);
        Self { left_milli, at: now }
    }

    /// Seconds until the budget allows one request; `None` if it does now.
    fn wait_seconds(self, allowance: Allowance) -> Option<u32> {
        let missing = COST_MILLI - self.left_milli;
        let fills_milli = allowance.per_second * 1000;
        let seconds = (missing + fills_milli - 1) / fills_milli;
        (missing > 0).then_some(u32::try_from(seconds).unwrap_or(u32::MAX))
    }

    fn pay(&mut self) {
        self.left_milli -= COST_MILLI;
    }
}

/// The budgets for hooks.
#[derive(Debug, Default)]
pub(super) struct Budgets {
    all: Option<Budget>,
    each: BTreeMap<IpAddr, Budget>,
}

impl Budgets {
    /// Takes one request from the budgets; an error is the number of seconds to wait.
    pub(super) fn take(&mut self, from: Option<IpAddr>, now: Timestamp) -> Result<(), u32> {
        let from = from.map_or(IpAddr::V6(Ipv6Addr::UNSPECIFIED), network);
        let own = self.each.get(&from).map(|own| own.filled(EACH, now));
        let mut own = own.unwrap_or_else(|| Budget::full(EACH, now));
        let all = self.all.map(|all| all.filled(ALL, now));
        let mut all = all.unwrap_or_else(|| Budget::full(ALL, now));
        if let Some(seconds) = own.wait_seconds(EACH).max(all.wait_seconds(ALL)) {
            return Err(seconds);
        }
        own.pay();
        all.pay();
        self.all = Some(all);
        self.each.insert(from, own);
        if self.each.len() > ADDRESSES_MAX {
            let full = EACH.burst * COST_MILLI;
            self.each.retain(|_, own| own.filled(EACH, now).left_milli < full);
        }
        Ok(())
    }
}

/// The part of an address that a budget belongs to: for IPv6 the /64 network, because one machine
/// can use any address in it.
fn network(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V6(address) => {
            let [a, b, c, d, ..] = address.segments();
            IpAddr::V6(Ipv6Addr::new(a, b, c, d, 0, 0, 0, 0))
        }
        v4 @ IpAddr::V4(_) => v4,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(seconds: i64) -> Timestamp {
        Timestamp(1_700_000_000_000 + seconds * 1000)
    }

    /// The number of accepted requests out of `n`, and the result of the next request.
    fn flood(budgets: &mut Budgets, from: &str, n: usize, now: Timestamp) -> (usize, Option<u32>) {
        let from = Some(from.parse().unwrap());
        let taken = (0..n).filter(|_| budgets.take(from, now).is_ok()).count();
        (taken, budgets.take(from, now).err())
    }

    #[test]
    fn rate_limit_is_per_client_address() {
        let mut budgets = Budgets::default();
        assert_eq!(flood(&mut budgets, "192.0.2.1", 1000, at(0)), (60, Some(1)));
        assert_eq!(flood(&mut budgets, "::ffff:192.0.2.1", 9, at(0)), (0, Some(1)));
        assert_eq!(flood(&mut budgets, "192.0.2.2", 10, at(0)), (10, None));
        // Two more requests each second, and never more than the first budget.
        assert_eq!(flood(&mut budgets, "192.0.2.1", 9, at(1)), (2, Some(1)));
        assert_eq!(flood(&mut budgets, "192.0.2.1", 1000, at(3600)).0, 60);
        // A clock that goes back changes no budget.
        assert_eq!(flood(&mut budgets, "192.0.2.1", 9, at(0)).0, 0);
    }

    #[test]
    fn rate_limit_bounds_total_requests_and_tracked_addresses() {
        let mut budgets = Budgets::default();
        let mut taken = 0;
        for second in 0..100 {
            for host in 0..200 {
                let from = format!("2001:db8:{second}:{host}::1");
                let (some, refused) = flood(&mut budgets, &from, 9, at(second));
                taken += some + usize::from(refused.is_none());
            }
        }
        assert_eq!(taken, 240 + 99 * 8);
        assert!(budgets.each.len() <= ADDRESSES_MAX + 1, "{}", budgets.each.len());
        // All addresses of one network share a budget.
        let mut budgets = Budgets::default();
        assert_eq!(flood(&mut budgets, "2001:db8::1", 60, at(0)).0, 60);
        assert_eq!(flood(&mut budgets, "2001:db8::2", 60, at(0)).0, 0);
    }
}
