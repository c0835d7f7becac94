//! Which of a commit's deletions wait for the promotion, because the stable version may need them.

use canary::Member;
use k8s_openapi::api::{
    autoscaling::v2::HorizontalPodAutoscaler, batch::v1::CronJob, core::v1::PersistentVolumeClaim,
    networking::v1::Ingress, policy::v1::PodDisruptionBudget,
};
use model::Object;

use crate::data_use;

/// Whether a deletion waits for the promotion. That of data has its own approval, and is recorded
/// for its commit. An object that may conflict with its renamed successor does not wait either.
pub(super) fn can_defer(members: &[Member], object: &Object) -> bool {
    let (key, spec) = (object.key(), &object.value()["spec"]);
    let is_exclusive = key.is::<CronJob>()
        || key.is::<Ingress>()
        || key.kind.group == "gateway.networking.k8s.io"
        || key.is::<HorizontalPodAutoscaler>()
        || key.is::<PodDisruptionBudget>()
        || spec["strategy"]["type"] == "Recreate"
        || matches!(spec["type"].as_str(), Some("NodePort" | "LoadBalancer"));
    members.iter().any(|member| member.deployment.namespace == key.namespace)
        && !key.is::<PersistentVolumeClaim>()
        && !data_use::has_data(object)
        && !is_exclusive
        && !crate::template::runs_to_completion(object)
}
