//! Warns of a commit that deletes a ServiceCIDR whose addresses are still in use.

use k8s_openapi::api::networking::v1::ServiceCIDR;
use model::{Key, Problem};
use state::{DesiredObject, View};

/// A finalizer keeps such a range in this cluster, but a new cluster would not have it.
pub(crate) fn deleted_in_use(
    view: &View,
    wanted: &[DesiredObject],
    deletes: &[Key],
) -> Vec<Problem> {
    let warning = |key: &Key| {
        let (config, cidr) = (view.config()?, view.object(key)?.view::<ServiceCIDR>()?);
        let remaining = view
            .list::<ServiceCIDR>(None)
            .filter(|(object, _)| !object.is_terminating() && !deletes.contains(object.key()))
            .map(|(_, cidr)| cidr)
            .chain(wanted.iter().filter_map(|desired| desired.object.view()))
            .filter_map(|cidr| config.ranges_of(cidr));
        let ranges = Vec::from_iter(config.service_ranges().chain(remaining.flatten()));
        let service = view
            .services_depending_on(cidr, &ranges)
            .into_iter()
            .find(|key| !deletes.contains(key))?;
        let message = format!(
            "{key} is deleted while {service} has an IP in it, so a rebuild from this commit can \
             fail: restore the ServiceCIDR, or recreate its Services in another range"
        );
        Some(Problem { message, ..Problem::default() })
    };
    deletes.iter().filter_map(warning).collect()
}
