//! What a container has printed, which may contain its secrets.
//!
//! It reaches State in termination messages and in some events. Whatever is shown to users who may
//! not read logs, or leaves the cluster, takes those messages without it.

use base64::{Engine as _, engine::general_purpose::STANDARD};
use k8s_openapi::api::core::v1::ContainerStateTerminated;

/// The reason of a terminated container whose message is the runtime's, and not its own.
pub const CANNOT_RUN: &str = "ContainerCannotRun";

/// The reason of the event with the last output of a container that failed.
pub const CRASHED: &str = "Crashed";

/// The reasons of the events whose messages have output after their first colon.
const EVENTS_WITH_OUTPUT: [&str; 5] =
    [CRASHED, "Unhealthy", "ProbeWarning", "FailedPostStartHook", "FailedPreStopHook"];

/// The beginnings of the results of probes that the node has worded.
const PROBE_RESULTS: [&str; 6] = [
    "HTTP probe failed",
    "dial tcp ",
    "Get \"",
    "timed out",
    "command timed out",
    "service unhealthy",
];

/// Minimum length of a text that is redacted. Shorter ones occur by chance, and the gaps would give
/// them away.
const REDACTED_CHARS_MIN: usize = 4;

/// Minimum length of a word within a secret that is also redacted alone.
const WORD_CHARS_MIN: usize = 8;

/// Whether the message of an event with this reason may have output.
pub fn has_output(reason: &str) -> bool {
    EVENTS_WITH_OUTPUT.contains(&reason)
}

/// The message of an event without the output of a container or a probe.
pub fn without_output<'a>(reason: &str, message: &'a str) -> &'a str {
    // Earlier agents report a failed post-start hook with another reason.
    let has_output = has_output(reason) || message.starts_with("PostStartHook ");
    let is_probe_result =
        |rest: &str| reason == "Unhealthy" && PROBE_RESULTS.iter().any(|one| rest.starts_with(one));
    match message.split_once(": ") {
        Some((start, rest)) if has_output && !is_probe_result(rest) => start,
        _ => message,
    }
}

/// The output of an exec probe, marked if [`without_output`] would take it for the node's words.
pub fn marked_as_output(output: &str) -> String {
    let seconds =
        output.strip_prefix("command timed out after ").and_then(|rest| rest.strip_suffix('s'));
    let is_timeout = seconds.is_some_and(|seconds| seconds.parse::<u64>().is_ok());
    let is_ambiguous = !is_timeout && PROBE_RESULTS.iter().any(|one| output.starts_with(one));
    if is_ambiguous { format!("output: {output}") } else { output.to_owned() }
}

/// The message of a terminated container if the runtime wrote it, and otherwise nothing.
pub fn runtime_message(ended: &ContainerStateTerminated) -> &str {
    let is_of_runtime =
        matches!(ended.reason.as_deref(), Some(CANNOT_RUN | "ContainerStatusUnknown"));
    ended.message.as_deref().filter(|_| is_of_runtime).unwrap_or_default()
}

/// A text without some secrets, their lines, and their quoted, base64 and URL forms. A secret may
/// be a URL or a file, so its words that could be passwords are redacted too.
pub fn redact(text: &str, secrets: &[String]) -> String {
    let forms = secrets.iter().flat_map(|secret| {
        let parts = secret.lines().map(str::trim).chain(possible_passwords(secret));
        let encoded =
            [STANDARD.encode(secret), secret.escape_debug().to_string(), url_encoded(secret)];
        parts.map(str::to_owned).chain(encoded)
    });
    let mut forms = Vec::from_iter(
        forms.filter(|form| form.len() >= REDACTED_CHARS_MIN && text.contains(form)),
    );
    forms.sort_by_key(|form| std::cmp::Reverse(form.len()));
    forms.iter().fold(text.to_owned(), |text, form| text.replace(form, "(secret)"))
}

fn possible_passwords(secret: &str) -> impl Iterator<Item = &str> {
    let words = secret.split(|c: char| c.is_whitespace() || "\"'=:@,;&<>".contains(c));
    words.filter(|word| {
        word.len() >= WORD_CHARS_MIN && word.chars().any(|c| c.is_ascii_digit() || c.is_uppercase())
    })
}

fn url_encoded(secret: &str) -> String {
    let encoded = |byte: u8| match byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    secret.bytes().map(encoded).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_cut_from_events_but_the_results_of_probes_stay() {
        for (reason, message, expected) in [
            (CRASHED, "Container web exited with code 1: a: b", "Container web exited with code 1"),
            ("Unhealthy", "Liveness probe failed: AUTH x failed", "Liveness probe failed"),
            (
                "HostLimits",
                "PostStartHook of container a failed: x",
                "PostStartHook of container a failed",
            ),
            ("Unhealthy", "Startup probe failed: timed out", "Startup probe failed: timed out"),
            ("Failed", "Error: ErrImagePull", "Error: ErrImagePull"),
        ] {
            assert_eq!(without_output(reason, message), expected);
        }
    }

    #[test]
    fn output_of_an_exec_probe_never_passes_for_a_result() {
        let shown = |output| {
            let message = format!("Readiness probe failed: {}", marked_as_output(output));
            without_output("Unhealthy", &message).to_owned()
        };
        assert_eq!(shown("Get \"http://db?token=x\": refused"), "Readiness probe failed");
        assert_eq!(
            shown("command timed out after 1s"),
            "Readiness probe failed: command timed out after 1s"
        );
    }

    #[test]
    fn secrets_are_redacted_in_their_usual_forms() {
        let secrets = ["p@ss/word", "port 1\nrequirepass Xy12ab34cd\n", "no"].map(str::to_owned);
        let text = "no: p@ss/word p%40ss%2Fword cEBzcy93b3Jk 'requirepass \"Xy12ab34cd\"'";
        let expected = "no: (secret) (secret) (secret) 'requirepass \"(secret)\"'";
        assert_eq!(redact(text, &secrets), expected);
    }
}
