//! Shows the output of containers in reports only to users who may read their logs.

use kinds::container_output::without_output;
use report::{CommitLine, Crash, WhyStep};
use state::View;

use crate::{User, authz, request::ResourceInfo};

fn may_read_logs(view: &View, user: &User, namespace: &str) -> bool {
    let logs = ResourceInfo {
        resource: "pods".to_owned(),
        subresource: "log".to_owned(),
        namespace: namespace.to_owned(),
        ..ResourceInfo::default()
    };
    let route =
        authz::Action { user, verb: "get", target: authz::Target::Path("/mainstay/v1/logs") };
    authz::demand(view, user, "get", &logs).is_ok() || authz::may(view, &route)
}

/// Adds the output to crashes.
pub(crate) fn add(view: &View, user: &User, crashes: &mut [Crash]) {
    for crash in crashes {
        crash.add_output(view, |namespace| may_read_logs(view, user, namespace));
    }
}

/// Adds the output to the crashes of commits.
pub(crate) fn add_to_commits(view: &View, user: &User, commits: &mut [CommitLine]) {
    commits.iter_mut().for_each(|commit| add(view, user, &mut commit.crashes));
}

/// Removes the output from the warnings about an object in a namespace.
pub(crate) fn restrict(view: &View, user: &User, namespace: &str, steps: &mut [WhyStep]) {
    if may_read_logs(view, user, namespace) {
        return;
    }
    for step in steps.iter_mut().filter(|step| step.what == "warning") {
        step.says = without_output(&step.name, &step.says).to_owned();
    }
}
