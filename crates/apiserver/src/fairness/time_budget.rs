//! The budgets of time for the [`previews`](crate::previews) of tenants. Pure: the time is an
//! argument.

use std::{collections::BTreeMap, sync::Arc};

use model::Timestamp;
use tokio::sync::Semaphore;

/// How many of a tenant's requests run at once; further ones wait for their turn.
const RUNNING_MAX: usize = 2;

/// The time in a full budget, in milliseconds: as much as one request may take.
const BURST_MS: i64 = 60_000;

/// A budget grows by a millisecond in this many, so a tenant gets a quarter of a core.
const REFILL_PERIOD: i64 = 4;

/// The tenants that have used their budget recently.
#[derive(Default)]
pub(crate) struct Accounts(BTreeMap<String, Account>);

struct Account {
    running: Arc<Semaphore>,
    /// When the budget is full again.
    full_at: Timestamp,
}

impl Accounts {
    /// The permits of a tenant's requests.
    pub(crate) fn permits(&mut self, tenant: &str, now: Timestamp) -> Arc<Semaphore> {
        self.0
            .retain(|_, account| account.full_at > now || Arc::strong_count(&account.running) > 1);
        let new = || Account { running: Arc::new(Semaphore::new(RUNNING_MAX)), full_at: now };
        self.0.entry(tenant.to_owned()).or_insert_with(new).running.clone()
    }

    /// The seconds until a tenant has time left; `None` if it has now.
    pub(crate) fn wait_seconds(&self, tenant: &str, now: Timestamp) -> Option<u32> {
        let missing_ms = self.0.get(tenant)?.full_at.0 - now.0 - BURST_MS * REFILL_PERIOD;
        u32::try_from(missing_ms / 1000 + 1).ok().filter(|_| missing_ms >= 0)
    }

    pub(crate) fn charge(&mut self, tenant: &str, start: Timestamp, end: Timestamp) {
        if let Some(account) = self.0.get_mut(tenant) {
            let cost_ms = (end.0 - start.0).clamp(0, BURST_MS) * REFILL_PERIOD;
            account.full_at = Timestamp(account.full_at.max(start).0 + cost_ms);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spent_budget_refills_and_concerns_one_tenant() {
        let mut accounts = Accounts::default();
        let at = |seconds: i64| Timestamp(seconds * 1000);
        let running = accounts.permits("shop", at(0));
        accounts.charge("shop", at(0), at(50));
        assert_eq!(accounts.wait_seconds("shop", at(50)), None);

        accounts.charge("shop", at(0), at(50));
        accounts.permits("blog", at(50));

        assert_eq!(accounts.wait_seconds("shop", at(50)), Some(111));
        assert_eq!(accounts.wait_seconds("blog", at(50)), None);
        assert_eq!(accounts.wait_seconds("shop", at(161)), None);
        drop(running);
        accounts.permits("blog", at(400));
        assert_eq!(Vec::from_iter(accounts.0.keys()), ["blog"]);
    }
}
