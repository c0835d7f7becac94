//! Warns of Ingresses whose class does not exist.

use k8s_openapi::api::networking::v1::{Ingress, IngressClass};
use model::{Key, Problem};
use render::Manifests;
use state::{DesiredObject, View};

/// The classes that mean the usual public controller of a cluster.
const USUAL: [&str; 3] = ["mainstay", "nginx", "traefik"];

/// The warning about an Ingress of an unknown class, which may stand for an internal controller.
pub(crate) fn unknown(
    view: &View,
    manifests: &Manifests,
    desired: &DesiredObject,
) -> Option<Problem> {
    let key = Some(desired.object.key()).filter(|key| key.is::<Ingress>())?;
    let name = kinds::ingress_class(desired.object.view()?).filter(|name| !USUAL.contains(name))?;
    let class = Key::of::<IngressClass>("", name);
    (view.object(&class).is_none() && !manifests.contains(&class)).then(|| Problem {
        file: desired.origin.file.clone(),
        line: desired.origin.line,
        field: "spec.ingressClassName".to_owned(),
        message: format!(
            "{class} does not exist, so every node serves {key} to all clients: add the class, or restrict client \
             addresses with allowlist-source-range"
        ), reason: None})
}
