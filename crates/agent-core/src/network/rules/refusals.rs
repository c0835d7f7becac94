//! Counts the connections that NetworkPolicies reject.
//!
//! In: listings of the filter table with the kernel's counters. Out: the rejections by policy. The
//! kernel resets its counters whenever a chain is written, so only increases are counted.

use std::collections::BTreeMap;

use super::isolation::REJECT_COMMENT_PREFIX;

/// The packets rejected by each policy since the agent started.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RejectCounts {
    /// The last count of each rule.
    last: BTreeMap<String, u64>,
    by_policy: BTreeMap<String, u64>,
}

impl RejectCounts {
    /// Adds the increases in a listing of `iptables-save -c`. A rejection counts for each policy
    /// that isolates the pod, since none of them allows the connection.
    pub fn add(&mut self, listing: &str) {
        let mut last = BTreeMap::new();
        for line in listing.lines() {
            let Some((count, rule)) = line.strip_prefix('[').and_then(|l| l.split_once("] "))
            else {
                continue;
            };
            let comment =
                rule.split('"').nth(1).and_then(|text| text.strip_prefix(REJECT_COMMENT_PREFIX));
            let packets = count.split(':').next().and_then(|count| count.parse::<u64>().ok());
            let Some((policies, packets)) = comment.zip(packets) else { continue };
            let before = self.last.get(rule).copied().unwrap_or_default();
            let new = if packets >= before { packets - before } else { packets };
            for policy in policies.split_whitespace() {
                *self.by_policy.entry(policy.to_owned()).or_default() += new;
            }
            last.insert(rule.to_owned(), packets);
        }
        self.last = last;
    }

    /// The rejected packets by policy (`shop/deny`).
    pub fn by_policy(&self) -> &BTreeMap<String, u64> {
        &self.by_policy
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reject_counter_deltas_are_added_to_each_policy() {
        let line = |count: u64, policies: &str| {
            format!(
                "*filter\n:KUBE-FORWARD - [0:0]\n[{count}:60] -A KUBE-POD-X -p tcp -m comment \
                 --comment \"refused by {policies}\" -j REJECT\n[9:9] -A KUBE-FORWARD -j ACCEPT\n"
            )
        };
        let mut refusals = RejectCounts::default();
        for (count, policies) in
            [(2, "shop/a shop/b"), (5, "shop/a shop/b"), (1, "shop/a shop/b"), (4, "shop/a")]
        {
            refusals.add(&line(count, policies));
        }
        let of = |policy: &str| refusals.by_policy()[policy];
        assert_eq!((of("shop/a"), of("shop/b")), (10, 6));
    }
}
