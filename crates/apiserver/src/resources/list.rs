//! List: a collection at one revision, whole or page by page.

use axum::response::Response;
use base64::{Engine, prelude::BASE64_URL_SAFE_NO_PAD};
use model::{Object, Revision, Timestamp};
use serde::{Deserialize, Serialize};
use state::View;

use super::{
    ParsedRequest,
    answer::{ListMeta, Shape},
    conversion,
    options::{self, Filter, Match, ReadVersion},
    read::view_at_least,
};
use crate::{Api, Failure};

/// The position of the next page of a list, and its revision. Clients send it back unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Token {
    v: String,
    /// The revision of the list; -1 for the newest.
    rv: i64,
    /// `/name` or `namespace/name` of the last object of the previous page, and a zero byte.
    start: String,
    /// The time of the first page, in milliseconds; absent in tokens of earlier versions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    since: Option<i64>,
}

/// Milliseconds for which a list may continue at its first revision: Kubernetes' five minutes.
/// Clients handle an expired token. A limit by the number of changes alone would expire tokens so
/// rarely that clients are not prepared.
const TOKEN_MILLIS_MAX: i64 = 5 * 60 * 1000;

impl Token {
    fn after(revision: i64, last: &Object, since: Timestamp) -> Self {
        let key = last.key();
        let start = format!("{}/{}\0", key.namespace, key.name);
        Self { v: "meta.k8s.io/v1".to_owned(), rv: revision, start, since: Some(since.0) }
    }

    fn write(&self) -> String {
        BASE64_URL_SAFE_NO_PAD.encode(serde_json::to_vec(self).unwrap_or_default())
    }

    fn read(text: &str) -> Result<Self, Failure> {
        let wrong = |why: String| {
            Failure::bad_request(format!(
                "invalid continue token: continue key is not valid: {why}"
            ))
        };
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(text.trim_end_matches('='));
        let bytes = bytes.map_err(|e| wrong(e.to_string()))?;
        let token: Self = serde_json::from_slice(&bytes).map_err(|e| wrong(e.to_string()))?;
        match token.start.contains('/') && token.v == "meta.k8s.io/v1" {
            true => Ok(token),
            false => Err(wrong("it was issued by a different server".to_owned())),
        }
    }

    /// Whether the list has taken too long to continue at its first revision.
    fn is_old(&self, now: Timestamp) -> bool {
        self.since.is_some_and(|since| now.0 - since > TOKEN_MILLIS_MAX)
    }

    /// The time of the list's first page.
    fn began(&self, now: Timestamp) -> Timestamp {
        self.since.filter(|_| self.rv >= 0).map_or(now, Timestamp)
    }

    /// Whether an object comes after the page that this token ends.
    fn is_before(&self, object: &Object) -> bool {
        let start = self.start.trim_end_matches('\0');
        let (namespace, name) = start.split_once('/').unwrap_or_default();
        (object.key().namespace.as_str(), object.key().name.as_str()) > (namespace, name)
    }
}

/// Returns a collection.
pub(super) async fn list(api: &Api, ask: &ParsedRequest) -> Result<Response, Failure> {
    let now = api.backend.now();
    let shape = Shape::of(ask, true, now)?;
    let filter = Filter::of(ask)?;
    let limit = limit(ask)?;
    let matching = options::matching(&ask.query, false)?;
    let token = ask.query.get("continue").map(Token::read).transpose()?;
    let view = match &token {
        Some(token) => view_of_token(api, ask, token, now)?,
        None => requested_view(api, ask, matching).await?,
    };
    let (from, kind) = (token.as_ref(), ask.info.group_kind());
    let revision = view.revision();
    let page = match conversion::to_select(api, ask, &view, &filter).await? {
        Some(all) => page(revision, all.iter(), &filter, from, limit, now),
        None => {
            let all = view.of_kind(&kind, ask.namespace());
            page(revision, all, &filter, from, limit, now)
        }
    };
    let objects = conversion::all_at(api, &ask.info, &ask.api_version, page.objects).await?;
    Ok(shape.list(&page.meta, objects))
}

/// The maximum number of objects per page; `None` for no limit.
fn limit(ask: &ParsedRequest) -> Result<Option<usize>, Failure> {
    let limit = options::number(&ask.query, "limit")?.filter(|limit| *limit > 0);
    // A list "at any version" is not paginated, as when Kubernetes serves it from its watch cache.
    let whole = ask.takes_any() && ask.query.get("continue").is_none();
    Ok(limit.filter(|_| !whole).and_then(|limit| usize::try_from(limit).ok()))
}

async fn requested_view(api: &Api, ask: &ParsedRequest, matching: Match) -> Result<View, Failure> {
    let version = options::version(&ask.query);
    let version =
        version.map_err(|e| Failure::bad_request(format!("invalid resource version: {e}")))?;
    let view = view_at_least(api, version).await?;
    match (version, matching) {
        (ReadVersion::At(revision), Match::Exact) => view.at(revision).ok_or_else(|| {
            Failure::expired("The resourceVersion for the provided list is too old.")
        }),
        _ => Ok(view),
    }
}

/// The state at the first page of a list; when that is no longer available, a failure that tells
/// the client how to continue.
fn view_of_token(
    api: &Api,
    ask: &ParsedRequest,
    token: &Token,
    now: Timestamp,
) -> Result<View, Failure> {
    if ask.query.get("resourceVersion").is_some_and(|version| version != "0") {
        let text = "specifying resource version is not allowed when using continue";
        return Err(Failure::bad_request(text));
    }
    let view = api.view();
    let Ok(revision) = u64::try_from(token.rv) else { return Ok(view) };
    let view = (!token.is_old(now)).then(|| view.at(Revision(revision))).flatten();
    view.ok_or_else(|| {
        let text = "The provided continue parameter is too old to display a consistent list \
                    result. You can start a new list without the continue parameter, or use the \
                    continue token in this response to retrieve the remainder of the results. \
                    Continuing with the provided token results in an inconsistent list - objects \
                    that were created, modified, or deleted between the time the first chunk was \
                    returned and now may show up in the list.";
        let fresh = Token { rv: -1, since: None, ..token.clone() };
        Failure { continue_token: Some(fresh.write().into()), ..Failure::expired(text) }
    })
}

/// One page of a list.
pub(super) struct Page {
    pub(super) meta: ListMeta,
    pub(super) objects: Vec<Object>,
}

/// The objects of a page, and the token for the next page, of a collection at a revision.
pub(super) fn page<'a>(
    revision: Revision,
    all: impl Iterator<Item = &'a Object>,
    filter: &Filter,
    from: Option<&Token>,
    limit: Option<usize>,
    now: Timestamp,
) -> Page {
    let after = |object: &&Object| from.is_none_or(|token| token.is_before(object));
    let mut rest = all.filter(after).filter(|o| filter.matches(o));
    let objects: Vec<Object> = rest.by_ref().take(limit.unwrap_or(usize::MAX)).cloned().collect();
    let left = rest.count();
    let mut meta = ListMeta { resource_version: revision.to_string(), ..ListMeta::default() };
    if let Some(last) = objects.last().filter(|_| left > 0) {
        let revision = i64::try_from(revision.0).unwrap_or(i64::MAX);
        let since = from.map_or(now, |token| token.began(now));
        meta.continue_token = Token::after(revision, last, since).write();
        meta.remaining_item_count = filter.is_empty().then_some(left);
    }
    Page { meta, objects }
}
