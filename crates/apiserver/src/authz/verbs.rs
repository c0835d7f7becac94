//! The CLI subcommands that need no RBAC rule for their path, so that a team can use them for its
//! own namespaces and for the sources that are restricted to them.

use kinds::GitSource;
use report::{ObjectLine, PlanReport, applications::ApplicationAction};
use state::{MAIN_SOURCE, View};

use super::{Action, Target, demand, may};
use crate::{Failure, RequestInfo, ResourceInfo, User, caller::AUTHENTICATED, query::Query};

/// A verb, and a resource of the core group with its subresource.
type Permission = (&'static str, &'static str, &'static str);

/// What a user needs to read the status of a namespace.
const VIEW: [Permission; 2] = [("list", "pods", ""), ("list", "events", "")];
/// What a user needs for plans, which show the objects' values. Whoever can create pods can read
/// these values anyway.
const EDIT: [Permission; 3] = [VIEW[0], VIEW[1], ("create", "pods", "")];
const LOGS: [Permission; 1] = [("get", "pods", "log")];

/// Whether a request concerns only what the user's permissions in some namespaces already expose.
/// Each handler limits its response to the `namespace` or `source` that is checked here; those of
/// `why`, `rollback` and `canary` also check permissions on the objects.
pub(super) fn allows(view: &View, user: &User, info: &RequestInfo, query: &Query) -> bool {
    let Some(route) = info.path.strip_prefix("/mainstay/v1/") else { return false };
    let of_commit = route.strip_prefix("commits/").and_then(|rest| rest.split_once('/'));
    let source = query.get("source").filter(|source| *source != MAIN_SOURCE);
    let in_namespace = |needed: &[Permission]| {
        query.get("namespace").is_some_and(|namespace| has(view, user, namespace, needed))
    };
    let in_source = |needed: &[Permission]| {
        source.is_some_and(|source| has_in_source(view, user, source, needed))
    };
    match (info.verb, route, of_commit.map(|(_, action)| action)) {
        // The public keys for `seal`; the handlers of the others check each object and source.
        ("get", "recipients" | "manifest" | "applications", _) => user.is_in(AUTHENTICATED),
        ("get", "application", _) => can_see_application(view, user, source.unwrap_or(MAIN_SOURCE)),
        ("get", "status" | "overview" | "changes" | "tree" | "objects" | "events" | "why", _) => {
            in_namespace(&VIEW)
        }
        ("get", "graphs", _) | ("post", "canary", _) => in_namespace(&VIEW),
        ("get", "logs", _) => in_namespace(&LOGS),
        ("get", "commits", _) | ("get", _, Some("wait")) => {
            if source.is_some() {
                in_source(&VIEW)
            } else {
                in_namespace(&VIEW)
            }
        }
        ("get", "plan" | "rollback" | "branches", _)
        | ("get", _, Some("difference"))
        | ("post", "diff" | "rollback" | "sync", _) => in_source(&EDIT),
        _ => false,
    }
}

/// Whether a user is allowed to read the commits of a source.
pub(crate) fn can_see_source(view: &View, user: &User, source: &str) -> bool {
    may(view, &Action { user, verb: "get", target: Target::Path("/mainstay/v1/commits") })
        || has_in_source(view, user, source, &VIEW)
}

/// Whether a user is allowed to read the commits of a source and the health of its objects.
pub(crate) fn can_see_application(view: &View, user: &User, source: &str) -> bool {
    let may_get = |path| may(view, &Action { user, verb: "get", target: Target::Path(path) });
    may_get("/mainstay/v1/applications")
        || (may_get("/mainstay/v1/commits") && may_get("/mainstay/v1/overview"))
        || has_in_source(view, user, source, &VIEW)
}

/// Whether a user is allowed to perform an action on a source.
pub(crate) fn can_act(view: &View, user: &User, source: &str, action: ApplicationAction) -> bool {
    let (path, is_for_teams) = match action {
        ApplicationAction::Sync => ("/mainstay/v1/sync", true),
        ApplicationAction::Rollback => ("/mainstay/v1/rollback", true),
        ApplicationAction::Approve => ("/mainstay/v1/approve", false),
        ApplicationAction::Promote => ("/mainstay/v1/promote", false),
    };
    may(view, &Action { user, verb: "post", target: Target::Path(path) })
        || (is_for_teams && has_in_source(view, user, source, &EDIT))
}

/// Whether a user is allowed to read the plans of a source.
pub(crate) fn can_plan(view: &View, user: &User, source: &str) -> bool {
    may(view, &Action { user, verb: "get", target: Target::Path("/mainstay/v1/plan") })
        || has_in_source(view, user, source, &EDIT)
}

/// Whether a user is allowed to read the files of a source, which may contain any of its Secrets.
pub(crate) fn can_read_files(view: &View, user: &User, source: &str) -> bool {
    let secrets = [("get", "secrets", "")];
    can_plan(view, user, source)
        && (has(view, user, "", &secrets) || has_in_source(view, user, source, &secrets))
}

/// Whether a user is allowed to roll back any source to any commit.
pub(crate) fn can_roll_back_all(view: &View, user: &User) -> bool {
    may(view, &Action { user, verb: "post", target: Target::Path("/mainstay/v1/rollback") })
}

/// Denies a plan with a change that the user could not make with kubectl.
pub(crate) fn may_apply(view: &View, user: &User, plan: &PlanReport) -> Result<(), Failure> {
    let changes = (plan.added.iter().map(|line| ("create", line)))
        .chain(plan.changed.iter().map(|change| ("patch", &change.object)))
        .chain(plan.pruned.iter().map(|line| ("delete", line)));
    for (verb, ObjectLine { object, .. }) in changes {
        let (kind, path) = object.split_once(' ').unwrap_or_default();
        // A plan names no groups, so each kind with that name counts.
        let mut kinds = view.kinds().iter().filter(|info| info.kind == kind).peekable();
        if kinds.peek().is_none() {
            return Err(Failure::forbidden(format!("the kind of {object} is not installed")));
        }
        for info in kinds {
            let namespaced = path.split_once('/').filter(|_| info.namespaced);
            let (namespace, name) = namespaced.unwrap_or(("", path));
            let resource = ResourceInfo {
                group: info.group.to_string(),
                resource: info.plural.to_string(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                ..ResourceInfo::default()
            };
            demand(view, user, verb, &resource)?;
        }
    }
    Ok(())
}

/// Whether a source is restricted to namespaces, and the user has these permissions in all of them.
fn has_in_source(view: &View, user: &User, source: &str, needed: &[Permission]) -> bool {
    let Some(source) = view.get::<GitSource>("", source) else { return false };
    let all = &source.spec.namespaces;
    !all.is_empty() && all.iter().all(|namespace| has(view, user, namespace, needed))
}

fn has(view: &View, user: &User, namespace: &str, needed: &[Permission]) -> bool {
    needed.iter().all(|&(verb, resource, subresource)| {
        let resource = ResourceInfo {
            resource: resource.to_owned(),
            subresource: subresource.to_owned(),
            namespace: namespace.to_owned(),
            ..ResourceInfo::default()
        };
        may(view, &Action { user, verb, target: Target::Resource(&resource, "") })
    })
}
