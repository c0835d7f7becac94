//! The progress of a canary or blue-green release, as users see it.

use std::fmt;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The progress of a canary or blue-green release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase", default)]
pub struct CanaryStatus {
    /// How the new version is released.
    pub strategy: CanaryStrategy,
    /// The state of the release.
    pub phase: CanaryPhase,
    /// The Deployments that are released together, as `namespace/name`.
    pub deployments: Vec<String>,
    /// The steps before the promotion.
    pub steps: Vec<CanaryStep>,
    /// The number of finished steps.
    pub step: usize,
    /// When the current step got its traffic, in milliseconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub step_started_at: Option<i64>,
    /// The percentage of traffic that the new version receives.
    pub weight: u8,
    /// Whether the release needs a person or more data in order to continue.
    pub paused: bool,
    /// What the release is waiting for, or how it ended.
    pub message: String,
    /// Who advanced or ended the release and why, oldest first.
    pub decisions: Vec<CanaryDecision>,
}

/// How a new version is released.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CanaryStrategy {
    /// Its share of the traffic grows in steps.
    #[default]
    Canary,
    /// It starts at full size without traffic, and then gets all of it.
    BlueGreen,
}

/// The state of a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CanaryPhase {
    /// Both versions are running.
    #[default]
    Progressing,
    /// The new version has all traffic, or is replacing the last stable pods.
    Promoted,
    /// The stable version has all traffic.
    Aborted,
    /// A later commit changed one of the Deployments.
    Superseded,
}

/// One step of a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CanaryStep {
    /// The percentage of traffic for the new version.
    pub weight: u8,
    /// The minimum duration. Not set for a step that only a person can end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub seconds: Option<u32>,
}

/// A change in the progress of a release.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default)]
pub struct CanaryDecision {
    /// The time, in milliseconds since the Unix epoch.
    pub at: i64,
    /// What was decided.
    pub action: CanaryAction,
    /// The percentage of traffic that the new version had until then.
    pub weight: u8,
    /// The name of the user, or `mainstay`.
    pub by: String,
    /// The user's reason, or the result of the analysis.
    pub reason: String,
}

/// What a decision does to a release.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum CanaryAction {
    /// Ends a step.
    #[default]
    Advanced,
    /// Gives the new version all traffic.
    Promoted,
    /// Returns all traffic to the stable version.
    Aborted,
}

impl fmt::Display for CanaryDecision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let verb = match self.action {
            CanaryAction::Advanced => "advanced from",
            CanaryAction::Promoted => "promoted from",
            CanaryAction::Aborted => "aborted at",
        };
        let colon = if self.reason.is_empty() { "" } else { ": " };
        write!(f, "{verb} {}% by {}{colon}{}", self.weight, self.by, self.reason)
    }
}

/// `canary at 10% (step 1 of 2): waiting for …`
impl fmt::Display for CanaryStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { weight, step, steps, message, .. } = self;
        let is_canary = self.strategy == CanaryStrategy::Canary;
        let (name, paused) = (
            if is_canary { "canary" } else { "blue-green release" },
            if self.paused { " paused" } else { "" },
        );
        match self.phase {
            CanaryPhase::Progressing if is_canary && *step < steps.len() => {
                write!(
                    f,
                    "{name}{paused} at {weight}% (step {} of {}): {message}",
                    step + 1,
                    steps.len()
                )
            }
            CanaryPhase::Progressing => write!(f, "{name}{paused} at {weight}%: {message}"),
            _ => write!(f, "{name} {message}"),
        }
    }
}
