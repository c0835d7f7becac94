//! The cluster's keys, and the progress of their rotation.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The cluster's CA, and the state of its rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct KeysReport {
    /// The hash of the CA that signs certificates.
    pub ca: String,
    /// When the CA's certificate expires.
    pub ca_until: String,
    /// The hashes of all accepted CAs.
    pub accepted: Vec<String>,
    /// The number of keys accepted for service account tokens.
    pub token_keys: usize,
    /// The rotation in progress.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replacement: Option<ReplacementReport>,
}

/// The state of a key rotation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplacementReport {
    /// The current step: `accept`, `renew` or `show`.
    pub step: String,
    /// When the step started.
    pub since: String,
    /// The time until which servers present certificates from the old CA.
    pub keep_until: String,
    /// What the step waits for, and what to do about it.
    pub waits_for: Vec<String>,
    /// Users who have connected with a certificate from the old CA since the new CA started
    /// signing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub latecomers: Vec<String>,
}

/// The text of `mainstay keys`.
pub fn keys_text(report: &KeysReport) -> String {
    let KeysReport { ca, ca_until, .. } = report;
    let mut text = format!("CA {ca}, valid until {ca_until}\n");
    let Some(replacement) = &report.replacement else { return text };
    let ReplacementReport { step, since, keep_until, waits_for, latecomers } = replacement;
    let what = match step.as_str() {
        "accept" => "1 of 3: distributing the new CA to all hosts",
        "renew" => "2 of 3: signing with the new keys and renewing node certificates",
        _ => "3 of 3: renewing server certificates",
    };
    text += &format!("key rotation in progress, step {what}, since {since}\n");
    waits_for.iter().for_each(|one| text += &format!("  waiting: {one}\n"));
    if !latecomers.is_empty() {
        text += &format!(
            "  users still connecting with a certificate from the old CA: {}\n",
            latecomers.join(", ")
        );
    }
    if step != "show" {
        text += &format!(
            "the old CA remains valid until {keep_until}; issue new kubeconfigs to users before then, or retire \
             it early with `mainstay keys finish`\n"
        );
    }
    text + "nodes will reject a cluster restored from an earlier backup; run `mainstay backup` now and again after \
         the rotation completes\n"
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
        assert_eq!(keys_text(&idle), "CA sha256:1f, valid until 2036-01-01T00:00:00Z\n");
        let replacement = ReplacementReport {
            step: "renew".into(),
            waits_for: vec!["node n1 renews its certificate".into()],
            latecomers: vec!["ann".into(), "ci".into()],
            ..ReplacementReport::default()
        };
        let text =
            keys_text(&KeysReport { replacement: Some(replacement.clone()), ..idle.clone() });
        assert!(
            text.contains("step 2 of 3") && text.contains("\n  waiting: node n1 renews"),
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
