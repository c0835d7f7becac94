//! ResourceQuotas: the total amounts that the objects of a namespace may use
//! (kubernetes.io/docs/concepts/policy/resource-quotas).
//!
//! Usage is computed from the View on each write, so no counter can drift. The new usage is written
//! to the quota's status in the same command as the object, conditional on the version that was
//! read: when two writes read the same version, the Raft log accepts one, and the other recomputes
//! the usage.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{ResourceQuota, ResourceQuotaSpec};
use kinds::usage::{self, Amounts};
use model::{Key, Object};
use serde_json::Value;
use state::{Expect, Op, Part, View};

use super::{Attempt, Refusal};

/// The usage that several objects, admitted together, add to the quotas of their namespaces.
pub struct Ledger<'a> {
    view: &'a View,
    pages: BTreeMap<Key, Page<'a>>,
}

/// One quota, with its current usage.
struct Page<'a> {
    stored: &'a Object,
    hard: Amounts,
    used: Amounts,
    charged: bool,
}

impl<'a> Ledger<'a> {
    /// A ledger with the usage in a View.
    pub fn new(view: &'a View) -> Self {
        Self { view, pages: BTreeMap::new() }
    }

    /// Charges a new object, or the growth of a changed one, to every quota of its namespace. If
    /// any quota is exceeded, the object is rejected and no quota is charged.
    pub(super) fn charge(
        &mut self,
        attempt: &Attempt<'_>,
        object: &Object,
        value: &Value,
    ) -> Result<(), Refusal> {
        if !concerns(attempt) {
            return Ok(());
        }
        let mut added = Vec::new();
        for (stored, quota) in self.view.list::<ResourceQuota>(Some(&object.key().namespace)) {
            let scoped = |spec: &&ResourceQuotaSpec| usage::in_scope(spec, object, value);
            let Some(spec) = quota.spec.as_ref().filter(scoped) else { continue };
            let (kinds, hard) = (self.view.kinds(), usage::hard(spec));
            let adds: Amounts = match attempt.live {
                Some(live) => usage::growth(kinds, spec, &hard, live, object),
                None => {
                    specified(attempt, stored, object, value, &hard)?;
                    usage::counted(kinds, object, value, &hard)
                }
            };
            if !adds.is_empty() {
                let page = self.pages.entry(stored.key().clone());
                let page = page.or_insert_with(|| Page::of(self.view, stored, spec));
                check_quota(attempt, page, object, &adds)?;
                added.push((stored.key().clone(), adds));
            }
        }
        for (key, adds) in added {
            if let Some(page) = self.pages.get_mut(&key) {
                usage::add(&mut page.used, &adds);
                page.charged = true;
            }
        }
        Ok(())
    }

    /// The operations that write the new usage of each quota, conditional on the version that was
    /// read. They must precede the objects in the same command. When two servers charge the same
    /// quota concurrently, one is rejected and recomputes the usage.
    pub fn charges(self) -> Vec<Op> {
        let charged = self.pages.into_values().filter(|page| page.charged);
        charged.filter_map(|page| page.written()).collect()
    }
}

/// Whether quotas apply to a write.
pub(super) fn concerns(attempt: &Attempt<'_>) -> bool {
    let may_grow = || {
        ["pods", "persistentvolumeclaims", "services"].iter().any(|plural| attempt.is("", plural))
    };
    attempt.info.namespaced && (attempt.live.is_none() || may_grow()) && !attempt.is("", "events")
}

impl<'a> Page<'a> {
    fn of(view: &View, stored: &'a Object, spec: &ResourceQuotaSpec) -> Self {
        let hard = usage::hard(spec);
        let kinds = usage::counted_kinds(view.kinds(), &hard);
        let namespace = stored.key().namespace.as_str();
        let all = kinds.iter().flat_map(|kind| view.of_kind(kind, Some(namespace)));
        let used = usage::used(view.kinds(), spec, &hard, all);
        Self { stored, hard, used, charged: false }
    }

    fn written(&self) -> Option<Op> {
        let mut value = self.stored.value();
        value["status"] = usage::status(&self.hard, &self.used);
        let object = Object::from_value(&value).ok()?;
        Some(Op::Put { object, expect: Expect::At(self.stored.revision()), part: Part::Status })
    }
}

/// Checks that every container sets the compute resources that a quota limits.
fn specified(
    attempt: &Attempt<'_>,
    quota: &Object,
    object: &Object,
    value: &Value,
    hard: &Amounts,
) -> Result<(), Refusal> {
    if !attempt.is("", "pods") || !value["spec"]["resources"].is_null() {
        return Ok(());
    }
    let mut missing: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for name in hard.keys() {
        let (which, resource) = match name.split_once('.') {
            Some((which @ ("requests" | "limits"), resource)) => (which, resource),
            _ => ("requests", name.as_str()),
        };
        if !usage::COMPUTE.contains(&resource) {
            continue;
        }
        let lists = ["containers", "initContainers"];
        let all = lists.iter().flat_map(|list| usage::containers(&value["spec"], list));
        let silent = all.filter(|c| c["resources"][which][resource].is_null());
        let silent: Vec<String> =
            silent.filter_map(|c| c["name"].as_str().map(str::to_owned)).collect();
        if !silent.is_empty() {
            missing.insert(name.clone(), silent);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let text = |(name, of): (&String, &Vec<String>)| format!("{name} for: {}", of.join(","));
    let list: Vec<String> = missing.iter().map(text).collect();
    let why = format!("failed quota: {}: must specify {}", quota.key().name, list.join("; "));
    Err(attempt.refused(&object.key().name, &why))
}

/// Rejects an object that would exceed a quota.
fn check_quota(
    attempt: &Attempt<'_>,
    Page { stored, hard, used, .. }: &Page<'_>,
    object: &Object,
    adds: &Amounts,
) -> Result<(), Refusal> {
    let of = |amounts: &Amounts, name: &str| amounts.get(name).copied().unwrap_or_default();
    let over =
        |name: &&String| of(used, name).plus(of(adds, name)).quantity > of(hard, name).quantity;
    let over: Vec<&String> = adds.keys().filter(over).collect();
    if over.is_empty() {
        return Ok(());
    }
    let list = |amounts: &Amounts| {
        let each: Vec<String> =
            over.iter().map(|name| format!("{name}={}", of(amounts, name))).collect();
        each.join(",")
    };
    let why = format!(
        "exceeded quota: {}, requested: {}, used: {}, limited: {}",
        stored.key().name,
        list(adds),
        list(used),
        list(hard)
    );
    Err(attempt.refused(&object.key().name, &why))
}
