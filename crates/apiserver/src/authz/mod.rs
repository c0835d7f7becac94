//! Authorization: whether a user is allowed to make a request.
//!
//! In: a [`User`], the requested action, and a View. Out: nothing, or a Kubernetes-style 403.
//! Called by the layer in front of the handlers, by reviews and by admission. All code here is
//! pure. Members of `system:masters` can do everything; [`node`] authorizes nodes, and the roles in
//! [`rbac`] apply to all users. Not here: authentication, and which fields of an object a user
//! can write.

mod decision;
mod escalation;
mod node;
#[cfg(test)]
mod tests;
mod verbs;

use admission::{
    rbac,
    rbac::{ResourceRequest, What},
};
use axum::{
    extract::Request,
    response::{IntoResponse, Response},
};
use state::View;

pub(super) use decision::{Decision, LOGIN_PATH, is_open};
pub(super) use escalation::may_grant;
pub(super) use verbs::{
    can_act, can_plan, can_read_files, can_roll_back_all, can_see_application, can_see_source,
    may_apply,
};

use super::{
    Api, Failure, RequestInfo, ResourceInfo, User,
    caller::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED, unauthorized},
    failure::{Details, qualified},
    query::{Query, required_value},
};

/// The group whose members may do everything, as in Kubernetes.
pub(super) const MASTERS: &str = "system:masters";

/// An action that a user requests.
#[derive(Clone, Copy, Debug)]
pub(super) struct Action<'a> {
    pub(super) user: &'a User,
    pub(super) verb: &'a str,
    pub(super) target: Target<'a>,
}

/// The target of an action.
#[derive(Clone, Copy, Debug)]
pub(super) enum Target<'a> {
    /// A path that is not a resource.
    Path(&'a str),
    /// A resource, and the field selector that narrows a list of it.
    Resource(&'a ResourceInfo, &'a str),
}

impl<'a> Target<'a> {
    fn what(&self) -> What<'a> {
        match self {
            Self::Path(path) => What::Path(path),
            Self::Resource(info, _) => What::Resource(ResourceRequest {
                group: &info.group,
                resource: &info.resource,
                subresource: &info.subresource,
                namespace: &info.namespace,
                name: &info.name,
            }),
        }
    }
}

/// Passes an allowed request on, or returns 403.
pub(super) async fn authorize<F: Future<Output = Response>>(
    api: &Api,
    info: &RequestInfo,
    request: Request,
    next: impl FnOnce(Request) -> F,
) -> Response {
    let query = request.uri().query().unwrap_or_default();
    let view = api.view();
    let allowed = match request.extensions().get::<User>() {
        Some(user) => judge(&view, user, info, query).map(|()| {
            let needs_survivor_report = api.audit.level().is_some();
            if needs_survivor_report { reason(&view, user, info, query) } else { String::new() }
        }),
        None => Err(unauthorized()),
    };
    // The response may take a long time; the task has its own view.
    drop(view);
    let (mut response, decision) = match allowed {
        Ok(reason) => (next(request).await, Decision { allowed: true, reason }),
        Err(failure) => (failure.into_response(), Decision::default()),
    };
    response.extensions_mut().insert(decision);
    response
}

/// The binding and the role that allow an action, in Kubernetes' words; empty when the action needs
/// no binding.
fn reason(view: &View, user: &User, info: &RequestInfo, query: &str) -> String {
    let query = Query::parse(query);
    let resource = info.resource.as_ref().and_then(|raw| requested(raw, info.verb, &query).ok());
    let target = match &resource {
        Some(resource) => Target::Resource(resource, ""),
        None => Target::Path(&info.path),
    };
    match user.is_in(MASTERS) {
        true => String::new(),
        false => rbac::reason(view, user.who(), info.verb, target.what()),
    }
}

/// A resource with its name and namespace percent-decoded.
pub(super) fn decode(mut resource: ResourceInfo) -> Result<ResourceInfo, Failure> {
    for part in [&mut resource.name, &mut resource.namespace] {
        let text = crate::request::decoded(part);
        *part = text.ok_or_else(|| Failure::bad_request("the path is not UTF-8"))?;
    }
    Ok(resource)
}

/// The resource that a request reaches. A list or watch that selects one name reaches only that
/// object, so a rule with `resourceNames` can allow it.
fn requested(raw: &ResourceInfo, verb: &str, query: &Query) -> Result<ResourceInfo, Failure> {
    let mut resource = decode(raw.clone())?;
    if matches!(verb, "list" | "watch") && resource.name.is_empty() && resource.is_stored() {
        let name = required_value(query.field_selector(), "metadata.name");
        resource.name = name.unwrap_or_default().to_owned();
    }
    Ok(resource)
}

/// Whether a user is allowed to make a request.
pub(super) fn judge(
    view: &View,
    user: &User,
    info: &RequestInfo,
    query: &str,
) -> Result<(), Failure> {
    let Some(raw) = &info.resource else {
        let action = Action { user, verb: info.verb, target: Target::Path(&info.path) };
        let text =
            format!("forbidden: User {:?} cannot {} path {:?}", user.name, info.verb, info.path);
        let no = || Failure::forbidden(text).with(Details::default());
        let is_allowed = is_open(&info.path)
            || may(view, &action)
            || verbs::allows(view, user, info, &Query::parse(query));
        return if is_allowed { Ok(()) } else { Err(no()) };
    };
    let query = Query::parse(query);
    let resource = requested(raw, info.verb, &query)?;
    let target = Target::Resource(&resource, query.field_selector());
    let action = Action { user, verb: info.verb, target };
    if may(view, &action) { Ok(()) } else { Err(refusal(user, info.verb, &resource)) }
}

/// Checks an additional permission that a request needs; returns 403 if it is denied.
pub(super) fn demand(
    view: &View,
    user: &User,
    verb: &str,
    resource: &ResourceInfo,
) -> Result<(), Failure> {
    let action = Action { user, verb, target: Target::Resource(resource, "") };
    if may(view, &action) { Ok(()) } else { Err(refusal(user, verb, resource)) }
}

/// Whether an action is allowed.
pub(super) fn may(view: &View, action: &Action<'_>) -> bool {
    action.user.is_in(MASTERS)
        || node::may(view, action)
        || rbac::may(view, action.user.who(), action.verb, action.target.what())
}

/// Whether a user may impersonate `wanted`.
pub(super) fn may_be(view: &View, user: &User, wanted: &User) -> Result<(), Failure> {
    for resource in questions(wanted) {
        let action = Action { user, verb: "impersonate", target: Target::Resource(&resource, "") };
        if !may(view, &action) {
            return Err(refusal(user, "impersonate", &resource));
        }
    }
    Ok(())
}

/// 403 as Kubernetes words it.
fn refusal(user: &User, verb: &str, resource: &ResourceInfo) -> Failure {
    let scope = match resource.namespace.as_str() {
        "" => "at the cluster scope".to_owned(),
        namespace => format!("in the namespace {namespace:?}"),
    };
    let what = match resource.subresource.as_str() {
        "" => resource.resource.clone(),
        sub => format!("{}/{sub}", resource.resource),
    };
    let named = match resource.name.as_str() {
        "" => String::new(),
        name => format!(" {name:?}"),
    };
    let text = format!(
        "{}{named} is forbidden: User {:?} cannot {verb} resource {what:?} in API group {:?} \
         {scope}",
        qualified(&resource.resource, &resource.group),
        user.name,
        resource.group,
    );
    Failure::forbidden(text).with(Details {
        name: resource.name.clone(),
        group: resource.group.clone(),
        kind: resource.resource.clone(),
        ..Details::default()
    })
}

/// The actions that impersonating `wanted` needs.
pub(super) fn questions(wanted: &User) -> Vec<ResourceInfo> {
    let ask = |group: &str, resource: &str, subresource: &str, namespace: &str, name: &str| {
        ResourceInfo {
            group: group.to_owned(),
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            version: "v1".to_owned(),
            ..ResourceInfo::default()
        }
    };
    const AUTHENTICATION: &str = "authentication.k8s.io";
    // A group that every user has grants no additional permissions.
    let (account, follows) = match wanted.service_account() {
        Some((namespace, name)) => (
            ask("", "serviceaccounts", "", namespace, name),
            vec![
                "system:serviceaccounts".to_owned(),
                format!("system:serviceaccounts:{namespace}"),
            ],
        ),
        None => (ask("", "users", "", "", &wanted.name), Vec::new()),
    };
    let is_claimed = |group: &&String| {
        !follows.contains(group)
            && group.as_str() != AUTHENTICATED
            && !(wanted.name == ANONYMOUS && group.as_str() == UNAUTHENTICATED)
    };
    let groups =
        wanted.groups.iter().filter(is_claimed).map(|group| ask("", "groups", "", "", group));
    let uid = (!wanted.uid.is_empty()).then(|| ask(AUTHENTICATION, "uids", "", "", &wanted.uid));
    let extra = wanted.extra.iter().flat_map(|(key, values)| {
        values.iter().map(move |value| ask(AUTHENTICATION, "userextras", key, "", value))
    });
    std::iter::once(account).chain(groups).chain(uid).chain(extra).collect()
}
