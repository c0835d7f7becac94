//! Commit notifications: commit statuses on Git hosts, and webhooks. Builds the parts of a request;
//! the sender adds the credentials.

use kinds::{CommitState, GitSource, NoticeKind};
use model::CommitName;
use serde_json::{Value, json};
use state::{Notice, View};

use super::history::state_word;

/// Maximum length of a status description on GitHub; other hosts allow more.
const DESCRIPTION_CHARS_MAX: usize = 140;

/// Maximum length of the key of a status on Bitbucket.
const BITBUCKET_KEY_CHARS_MAX: usize = 40;

/// Maximum problems in a webhook; the note on the commit lists all of them.
const PROBLEMS_MAX: usize = 20;

/// A `POST` without its credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NotificationRequest {
    /// The path below the receiver's address.
    pub path: String,
    /// The JSON body.
    pub body: String,
}

/// The request that notifies a receiver of a commit. `context` is the name of this cluster's status
/// on a Git host, where other systems also set statuses.
pub fn notice(
    view: &View,
    kind: NoticeKind,
    context: &str,
    notice: &Notice,
) -> NotificationRequest {
    let status = format!("/statuses/{}", notice.commit.id);
    let description = described(notice);
    let context = context_of(context, &notice.commit);
    let (path, body) = match kind {
        NoticeKind::Github => {
            let state = github(notice.state);
            // GitHub rejects the characters that take four bytes in UTF-8, such as emoji.
            let description = description.replace(|c: char| c.len_utf8() == 4, "\u{fffd}");
            (status, json!({ "state": state, "context": context, "description": description }))
        }
        NoticeKind::Gitea => {
            let state = gitea(notice.state);
            (status, json!({ "state": state, "context": context, "description": description }))
        }
        NoticeKind::Gitlab => {
            let state = gitlab(notice.state);
            (status, json!({ "state": state, "name": context, "description": description }))
        }
        NoticeKind::Bitbucket => {
            let body = json!({
                "state": bitbucket(notice.state), "key": bitbucket_key(&context), "name": context,
                "description": description, "url": bitbucket_page(view, notice),
            });
            (format!("/commit/{}/statuses/build", notice.commit.id), body)
        }
        NoticeKind::AzureDevops => {
            let body = json!({
                "state": azure_devops(notice.state), "context": { "name": context },
                "description": description,
            });
            (format!("/commits/{}/statuses?api-version=6.0", notice.commit.id), body)
        }
        NoticeKind::Webhook => (String::new(), event(view, notice)),
        NoticeKind::Slack => (String::new(), json!({ "text": line(view, notice) })),
    };
    NotificationRequest { path, body: body.to_string() }
}

/// Each source and unit has a status of its own on a commit.
fn context_of(context: &str, commit: &CommitName) -> String {
    if commit.is_main() { context.to_owned() } else { format!("{context}/{}", commit.source) }
}

/// A context that is too long ends with its hash.
fn bitbucket_key(context: &str) -> String {
    if context.chars().count() <= BITBUCKET_KEY_CHARS_MAX {
        return context.to_owned();
    }
    let hash = format!("-{:016x}", model::fnv1a(context.as_bytes()));
    context.chars().take(BITBUCKET_KEY_CHARS_MAX - hash.len()).collect::<String>() + &hash
}

/// The ID of a notification. It is the same for every attempt of one delivery, whichever server is
/// the leader, so that a receiver can skip duplicates.
pub fn notification_id(view: &View, notice: &Notice) -> String {
    let cluster = view.config().map(|config| config.cluster_id.as_str()).unwrap_or_default();
    format!("{cluster}-{}-{}", notice.commit.id.short(), notice.note)
}

fn github(state: CommitState) -> &'static str {
    match state {
        CommitState::Admitted | CommitState::Progressing | CommitState::Held => "pending",
        CommitState::Healthy => "success",
        CommitState::Degraded => "failure",
        CommitState::Refused | CommitState::Superseded => "error",
    }
}

fn gitea(state: CommitState) -> &'static str {
    match state {
        CommitState::Superseded => "warning",
        other => github(other),
    }
}

fn gitlab(state: CommitState) -> &'static str {
    match state {
        CommitState::Held => "pending",
        CommitState::Admitted | CommitState::Progressing => "running",
        CommitState::Healthy => "success",
        CommitState::Degraded | CommitState::Refused => "failed",
        CommitState::Superseded => "canceled",
    }
}

fn bitbucket(state: CommitState) -> &'static str {
    match state {
        CommitState::Admitted | CommitState::Progressing | CommitState::Held => "INPROGRESS",
        CommitState::Healthy => "SUCCESSFUL",
        CommitState::Degraded | CommitState::Refused => "FAILED",
        CommitState::Superseded => "STOPPED",
    }
}

/// The link that Bitbucket requires in a status: the commit's page.
fn bitbucket_page(view: &View, notice: &Notice) -> String {
    let url =
        view.get::<GitSource>("", &notice.commit.source).map_or("", |source| &source.spec.url);
    let path = url.splitn(4, '/').nth(3).unwrap_or_default().trim_end_matches('/');
    format!("https://bitbucket.org/{}/commits/{}", path.trim_end_matches(".git"), notice.commit.id)
}

fn azure_devops(state: CommitState) -> &'static str {
    match state {
        CommitState::Admitted | CommitState::Progressing | CommitState::Held => "pending",
        CommitState::Healthy => "succeeded",
        CommitState::Degraded => "failed",
        CommitState::Refused => "error",
        CommitState::Superseded => "notApplicable",
    }
}

/// `Degraded: Deployment shop/web: 1 of 2 pods are available`, cut to the limit.
fn described(notice: &Notice) -> String {
    let word = state_word(notice.state);
    let text = match notice.message.is_empty() {
        true => word.to_owned(),
        false => format!("{word}: {}", notice.message),
    };
    match text.char_indices().nth(DESCRIPTION_CHARS_MAX - 1) {
        Some((end, _)) if text.chars().count() > DESCRIPTION_CHARS_MAX => {
            format!("{}…", &text[..end])
        }
        _ => text,
    }
}

fn event(view: &View, notice: &Notice) -> Value {
    let commit = view.commit(&notice.commit).cloned().unwrap_or_default();
    let problems: Vec<String> =
        commit.status.problems.iter().take(PROBLEMS_MAX).map(ToString::to_string).collect();
    json!({
        "delivery": notification_id(view, notice),
        "cluster": view.config().map(|config| config.cluster_id.clone()),
        "source": notice.commit.source,
        "commit": notice.commit.id.as_str(),
        "subject": commit.spec.subject,
        "author": commit.spec.author,
        "state": state_word(notice.state),
        "reason": notice.reason,
        "message": notice.message,
        "problems": problems,
        "at": notice.at.to_string(),
    })
}

/// One line for a chat. Characters that would make a link or a mention there are escaped.
fn line(view: &View, notice: &Notice) -> String {
    let commit = view.commit(&notice.commit).cloned().unwrap_or_default();
    let safe = |text: &str| text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;");
    let (word, id) = (state_word(notice.state), notice.commit.short());
    let (subject, author) = (safe(&commit.spec.subject), safe(&commit.spec.author));
    let message = match notice.message.is_empty() {
        true => String::new(),
        false => format!(": {}", safe(&notice.message)),
    };
    format!("*{word}* {id} “{subject}” by {author}{message}")
}

#[cfg(test)]
mod tests {
    use expect_test::expect;
    use model::{CommitName, Timestamp};
    use testutil::{Cluster, FIRST};

    use super::*;

    fn notice_of(state: CommitState, message: &str) -> Notice {
        Notice {
            to: "x".into(),
            commit: CommitName::parse(FIRST).unwrap(),
            note: 7,
            state,
            reason: "Reason".into(),
            message: message.into(),
            at: Timestamp(1_795_219_200_000),
        }
    }

    #[test]
    fn notification_payloads_use_the_format_of_each_provider() {
        let cluster = Cluster::web();
        let mut text = String::new();
        for state in [
            CommitState::Admitted,
            CommitState::Progressing,
            CommitState::Healthy,
            CommitState::Degraded,
            CommitState::Refused,
            CommitState::Superseded,
            CommitState::Held,
        ] {
            text += &format!("{} {} {}\n", github(state), gitlab(state), gitea(state));
        }
        for kind in [
            NoticeKind::Github,
            NoticeKind::Gitlab,
            NoticeKind::Gitea,
            NoticeKind::Webhook,
            NoticeKind::Slack,
        ] {
            let notice = notice_of(CommitState::Degraded, "pod <web-1> & co");
            let request = super::notice(cluster.state.view(), kind, "mainstay/prod", &notice);
            text += &format!("{} {}\n", request.path, request.body);
        }
        expect![[r#"
            pending running pending
            pending running pending
            success success success
            failure failed failure
            error failed error
            error canceled warning
            pending pending pending
            /statuses/9f8e7d6000000000000000000000000000000001 {"context":"mainstay/prod","description":"Degraded: pod <web-1> & co","state":"failure"}
            /statuses/9f8e7d6000000000000000000000000000000001 {"description":"Degraded: pod <web-1> & co","name":"mainstay/prod","state":"failed"}
            /statuses/9f8e7d6000000000000000000000000000000001 {"context":"mainstay/prod","description":"Degraded: pod <web-1> & co","state":"failure"}
             {"at":"2026-11-21T00:00:00Z","author":"Ada","cluster":"test","commit":"9f8e7d6000000000000000000000000000000001","delivery":"test-9f8e7d6-7","message":"pod <web-1> & co","problems":[],"reason":"Reason","source":"main","state":"Degraded","subject":"web: change 9"}
             {"text":"*Degraded* 9f8e7d6 “web: change 9” by Ada: pod &lt;web-1&gt; &amp; co"}
        "#]]
        .assert_eq(&text);
    }

    #[test]
    fn bitbucket_and_azure_devops_get_their_own_formats() {
        let mut cluster = testutil::Cluster::web();
        cluster.source(testutil::FIRST, true);
        let notice = notice_of(CommitState::Healthy, "");
        let requests = [NoticeKind::Bitbucket, NoticeKind::AzureDevops].map(|kind| {
            let request = super::notice(cluster.state.view(), kind, "prod", &notice);
            format!("{} {}", request.path, request.body).replace(notice.commit.id.as_str(), "ID")
        });
        expect![[r#"
            /commit/ID/statuses/build {"description":"Healthy","key":"prod","name":"prod","state":"SUCCESSFUL","url":"https://bitbucket.org/shop/commits/ID"}
            /commits/ID/statuses?api-version=6.0 {"context":{"name":"prod"},"description":"Healthy","state":"succeeded"}"#]]
        .assert_eq(&requests.join("\n"));
    }

    #[test]
    fn description_is_truncated_to_the_maximum_length() {
        assert_eq!(described(&notice_of(CommitState::Healthy, "")), "Healthy");
        let long = described(&notice_of(CommitState::Degraded, &"é".repeat(500)));
        assert_eq!(long.chars().count(), DESCRIPTION_CHARS_MAX);
        assert!(long.ends_with('…'));
        let just = "x".repeat(DESCRIPTION_CHARS_MAX - "Degraded: ".len());
        assert!(described(&notice_of(CommitState::Degraded, &just)).ends_with('x'));
    }
}
