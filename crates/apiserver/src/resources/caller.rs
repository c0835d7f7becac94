//! Tells controllers, whose writes are runtime state, from people and pipelines, whose writes are
//! commits (docs/guides/operators.md).

use axum::http::header;
use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use kinds::{
    GitSource,
    ownership::{AccountWrites, committing_accounts},
};
use model::{Key, Object};
use state::{MAIN_SOURCE, View};

use super::ParsedRequest;

/// The attribute of a user whose token is bound to a pod.
const POD_NAME: &str = "authentication.kubernetes.io/pod-name";

/// Whether the caller writes the object at `key` as a controller.
pub(super) fn is_controller(view: &View, ask: &ParsedRequest, key: &Key) -> bool {
    let Some(account) = committing_accounts::service_account(&ask.user.name) else { return false };
    let Some(committing) = view.object(&committing_accounts::key()) else { return false };
    if key.kind.group == kinds::GROUP {
        return false;
    }
    let is_signed =
        view.origin(key).is_some_and(|origin| requires_signatures(view, &origin.source));
    match view.object(&account).and_then(AccountWrites::of) {
        Some(Ok(AccountWrites::Runtime)) => !is_signed || is_from_trusted_source(view, &account),
        Some(_) => false,
        None => {
            let has_committed =
                committing_accounts::entries(committing).any(|(_, user)| user == ask.user.name);
            let pod = ask.user.extra.get(POD_NAME).and_then(|names| names.first());
            let pod = pod.map(|name| Key::of::<Pod>(&account.namespace, name));
            !is_signed
                && !has_committed
                && pod.is_some_and(|pod| !is_kubectl_or_helm(ask) || is_hook(view, &pod))
        }
    }
}

fn requires_signatures(view: &View, source: &str) -> bool {
    view.get::<GitSource>("", source).is_some_and(|source| source.spec.verify.is_some())
}

/// An account must not be able to exempt itself from signatures. The main source decides which
/// sources need them.
fn is_from_trusted_source(view: &View, account: &Key) -> bool {
    view.origin(account).is_some_and(|origin| {
        origin.source == MAIN_SOURCE || requires_signatures(view, &origin.source)
    })
}

fn is_kubectl_or_helm(ask: &ParsedRequest) -> bool {
    let agent = ask.headers.get(header::USER_AGENT).and_then(|value| value.to_str().ok());
    let program = agent.and_then(|agent| agent.split(['/', ' ']).next()).unwrap_or_default();
    program.starts_with("kubectl") || program.eq_ignore_ascii_case("helm")
}

/// Whether a pod, or its Job, is a hook of a commit or of a Helm release.
fn is_hook(view: &View, pod: &Key) -> bool {
    let Some(pod) = view.object(pod) else { return false };
    let job = pod.controller().filter(|owner| owner.kind.is::<Job>());
    let job = job.and_then(|job| view.object(&Key::of::<Job>(&pod.key().namespace, &job.name)));
    let is_marked =
        |one: &Object| kinds::order(one).hook.is_some() || one.annotation("helm.sh/hook").is_some();
    job.into_iter().chain([pod]).any(is_marked)
}
