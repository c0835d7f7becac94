//! Warns of the DaemonSets of CNI plugins.

use k8s_openapi::api::apps::v1::DaemonSet;
use model::Problem;
use state::DesiredObject;

/// The warning about a DaemonSet that gets no pods because it belongs to a CNI plugin.
pub(crate) fn unneeded(desired: &DesiredObject) -> Option<Problem> {
    let key = Some(desired.object.key()).filter(|key| key.is::<DaemonSet>())?;
    let spec = desired.object.view::<DaemonSet>()?.spec.template.spec.as_ref()?;
    let plugin = kinds::networking::plugin::of(spec)?;
    Some(Problem {
        file: desired.origin.file.clone(),
        line: desired.origin.line,
        message: format!(
            "pod networking and NetworkPolicies are built in, so {key} runs no pods: remove {plugin}'s manifests"
        ),
        ..Problem::default()
    })
}
