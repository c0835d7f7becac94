//! Tells from the message of a failed `helm pull` what the author of a commit has to do.

use std::sync::LazyLock;

use regex::Regex;

use crate::support::pattern;

/// Maximum length of a message; a registry may put anything into one.
const MESSAGE_CHARS_MAX: usize = 400;

/// Why Helm did not download a chart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PullError {
    /// The server requires credentials.
    Denied,
    /// The server's certificate is from an unknown CA.
    UnknownAuthority,
    /// The registry has no TLS.
    PlainHttp,
    /// The URL is not that of a chart repository.
    NotAnIndex,
    /// The version is neither a version nor a range.
    InvalidVersion,
    /// The download exceeds the limit on files.
    TooLarge,
    /// The repository lacks the chart or the version, which may be published later.
    NotFound,
    /// The sandbox has blocked a connection to this host.
    Loopback,
    /// A later attempt may succeed.
    Other,
}

impl PullError {
    pub(super) fn of(message: &str) -> Self {
        let message = message.to_lowercase();
        let phrases: [(Self, &[&str]); 8] = [
            (Self::Loopback, &["connect: permission denied"]),
            (
                Self::NotAnIndex,
                &[
                    "error converting yaml",
                    "unmarshal",
                    "no api version specified",
                    "empty index.yaml",
                ],
            ),
            (Self::UnknownAuthority, &["unknown authority"]),
            (Self::PlainHttp, &["http response to https client"]),
            (
                Self::Denied,
                &[
                    "unauthorized",
                    "forbidden",
                    "code 401",
                    "code 403",
                    "credential not found",
                    "no basic auth",
                    "access denied",
                ],
            ),
            (Self::InvalidVersion, &["improper constraint"]),
            (Self::TooLarge, &["file too large"]),
            (
                Self::NotFound,
                &[
                    "not found",
                    "no chart",
                    "code 404",
                    "could not locate a version",
                    "unable to locate any tags",
                ],
            ),
        ];
        let found =
            phrases.iter().find(|(_, all)| all.iter().any(|phrase| message.contains(phrase)));
        found.map_or(Self::Other, |(error, _)| *error)
    }
}

/// The error among what Helm has printed, in one line. The user and the query of a URL are left
/// out, since they may be confidential, and so is the advice to run Helm.
pub(super) fn message(printed: &str, errors: &str) -> String {
    static NOISE: LazyLock<Regex> =
        LazyLock::new(|| pattern(r#"\?[^\s"]+|(://)[^/\s]*@|\.? \(try 'helm[^)]*\)"#));
    // `helm repo update` prints the cause on a line of its own, and then a summary as its error.
    let cause = printed.lines().find_map(|line| line.strip_prefix('\t'));
    let error =
        cause.unwrap_or_else(|| errors.rsplit_once("Error: ").map_or(errors, |(_, error)| error));
    let line = Vec::from_iter(error.split_whitespace()).join(" ");
    NOISE.replace_all(&line, "$1").chars().take(MESSAGE_CHARS_MAX).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_has_the_cause_and_no_signature() {
        let printed = "Hang tight\n...Unable to get an update:\n\tfailed to fetch https://u:p@a/index.yaml?sig=x : 401 Unauthorized\n";
        let text = message(printed, "Error: failed to update the following repositories\n");
        assert_eq!(text, "failed to fetch https://a/index.yaml : 401 Unauthorized");
        assert_eq!(PullError::of(&text), PullError::Denied);
    }
}
