//! The keys of the cluster, and how far their replacement is.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster's CA, and the state of its replacement.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeysReport {
    /// The hash of the CA that signs certificates.
    pub ca: String,
    /// The end of that CA's certificate.
    pub ca_until: String,
    /// The hashes of all accepted CAs.
    pub accepted: Vec<String>,
    /// The number of keys whose tokens of service accounts are valid.
    pub token_keys: usize,
    /// The replacement that is under way.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<ReplacementReport>,
}

/// The state of a replacement of the cluster's keys.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementReport {
    /// The present step: `accept`, `renew` or `show`.
    pub step: String,
    /// The time at which the step began.
    pub since: String,
    /// The time until which servers show certificates of the old CA.
    pub keep_until: String,
    /// What the step waits for, and what to do about it.
    pub waits_for: Vec<String>,
    /// People who still come with a certificate of the old CA, since the new one signs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latecomers: Vec<String>,
}

/// The text of `mainstay keys`.
pub fn keys_text(report: &KeysReport) -> String {
    let KeysReport { ca, ca_until, .. } = report;
    let mut text = format!("CA {ca}, until {ca_until}\n");
    let Some(replacement) = &report.replacement else { return text };
    let ReplacementReport { step, since, keep_until, waits_for, latecomers } = replacement;
    let what = match step.as_str() {
        "accept" => "1 of 3: all machines learn to accept the new CA",
        "renew" => "2 of 3: the new keys sign, and nodes renew their certificates",
        _ => "3 of 3: servers renew their certificates",
    };
    text += &format!("the keys are replaced, step {what}, since {since}\n");
    waits_for.iter().for_each(|one| text += &format!("  waits: {one}\n"));
    if !latecomers.is_empty() {
        text += &format!("  came with a certificate of the old CA: {}\n", latecomers.join(", "));
    }
    if step != "show" {
        text += &format!(
            "the old CA counts until {keep_until}: give people new kubeconfigs until then, or end \
             it earlier with `mainstay keys finish`\n"
        );
    }
    text + "nodes will reject a cluster restored from an earlier backup: run `mainstay backup` now \
            and when the replacement has ended\n"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ca_rotation_status_shows_its_step_and_what_it_waits_for() {
        let idle = KeysReport {
            ca: "sha256:1f".into(),
            ca_until: "2036-01-01T00:00:00Z".into(),
            ..KeysReport::default()
        };
        assert_eq!(keys_text(&idle), "CA sha256:1f, until 2036-01-01T00:00:00Z\n");
        let replacement = ReplacementReport {
            step: "renew".into(),
            waits_for: vec!["node n1 renews its certificate".into()],
            latecomers: vec!["ann".into(), "ci".into()],
            ..ReplacementReport::default()
        };
        let text =
            keys_text(&KeysReport { replacement: Some(replacement.clone()), ..idle.clone() });
        assert!(
            text.contains("step 2 of 3") && text.contains("\n  waits: node n1 renews"),
            "{text}"
        );
        assert!(
            text.contains("old CA: ann, ci\n") && text.contains("mainstay keys finish"),
            "{text}"
        );
        assert!(text.contains("run `mainstay backup`"), "{text}");
        let last = ReplacementReport { step: "show".into(), ..replacement };
        let text = keys_text(&KeysReport { replacement: Some(last), ..idle });
        assert!(text.contains("3 of 3") && !text.contains("finish"), "{text}");
    }
}
