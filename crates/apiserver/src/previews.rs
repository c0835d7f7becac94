//! Limits the requests of a tenant that make the server render or read Git history: plans, diffs,
//! previews, blames and syncs.
//!
//! Their cost depends on files that the tenant writes, so the budget is time and not a number of
//! requests. Users who may plan every source have no budget.

use std::sync::{MutexGuard, PoisonError};

use model::Timestamp;
use state::MAIN_SOURCE;
use tokio::sync::OwnedSemaphorePermit;

use crate::{Api, Failure, User, authz, fairness::time_budget::Accounts};

/// A running request of a tenant. Its time is charged when it is dropped, also if the client left.
pub(crate) struct Turn<'a> {
    api: &'a Api,
    tenant: String,
    start: Timestamp,
    _permit: OwnedSemaphorePermit,
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        accounts(self.api).charge(&self.tenant, self.start, self.api.backend.now());
    }
}

/// Waits for the turn of a user's request; 429 if the budget is spent.
pub(crate) async fn turn<'a>(api: &'a Api, user: &User) -> Result<Option<Turn<'a>>, Failure> {
    turn_for(api, user, "plans, diffs and previews").await
}

/// As [`turn`], with a separate budget, so that a tenant's diffs never hold up its repairs.
pub(crate) async fn operation_turn<'a>(
    api: &'a Api,
    user: &User,
) -> Result<Option<Turn<'a>>, Failure> {
    turn_for(api, user, "syncs and previews of rollbacks").await
}

async fn turn_for<'a>(
    api: &'a Api,
    user: &User,
    purpose: &str,
) -> Result<Option<Turn<'a>>, Failure> {
    if authz::can_plan(&api.view(), user, MAIN_SOURCE) {
        return Ok(None);
    }
    // Whoever can create ServiceAccounts does not get a budget with each.
    let tenant = match user.service_account() {
        Some((namespace, _)) => {
            format!("the ServiceAccounts of namespace {namespace} for {purpose}")
        }
        None => format!("user {} for {purpose}", user.name),
    };
    let permits = accounts(api).permits(&tenant, api.backend.now());
    let permit =
        permits.acquire_owned().await.map_err(|error| Failure::internal(error.to_string()))?;
    let start = api.backend.now();
    if let Some(seconds) = accounts(api).wait_seconds(&tenant, start) {
        let text = format!("the time budget of {tenant} is spent: retry in {seconds} s");
        return Err(Failure::too_many_for(seconds, text));
    }
    Ok(Some(Turn { api, tenant, start, _permit: permit }))
}

fn accounts(api: &Api) -> MutexGuard<'_, Accounts> {
    api.shares.previews.lock().unwrap_or_else(PoisonError::into_inner)
}
