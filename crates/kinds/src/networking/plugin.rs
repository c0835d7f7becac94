//! Recognizes the node agents of CNI plugins. They would replace the routes and rules of the
//! built-in pod network, so their DaemonSets get no pods.

use k8s_openapi::api::core::v1::PodSpec;

/// The last parts of an image's repository, and the plugin that it belongs to.
const IMAGES: [(&str, &str); 4] = [
    ("flannel", "Flannel"),
    ("mirrored-flannelcni-flannel", "Flannel"),
    ("calico/node", "Calico"),
    ("mirrored-calico-node", "Calico"),
];

/// The name of the CNI plugin whose node agent a pod runs in the host's network.
pub fn of(spec: &PodSpec) -> Option<&'static str> {
    let containers = spec.containers.iter().filter(|_| spec.host_network == Some(true));
    containers.filter_map(|container| container.image.as_deref()).find_map(of_image)
}

fn of_image(image: &str) -> Option<&'static str> {
    let named = image.split_once('@').map_or(image, |(named, _)| named);
    let tagged = named.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let repository = tagged.map_or(named, |(repository, _)| repository);
    let is_it = |end: &str| {
        repository.strip_suffix(end).is_some_and(|rest| rest.is_empty() || rest.ends_with('/'))
    };
    IMAGES.into_iter().find(|(end, _)| is_it(end)).map(|(_, plugin)| plugin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_are_recognized_in_any_registry() {
        for (image, plugin) in [
            ("registry.example:5000/flannel-io/flannel:v0.26.1", Some("Flannel")),
            ("calico/node:v3.29.0@sha256:12", Some("Calico")),
            ("registry.example:5000/calico/node", Some("Calico")),
            ("calico/kube-controllers:v3.29.0", None),
            ("shop/not-flannel:1", None),
            ("node:22", None),
        ] {
            assert_eq!(of_image(image), plugin, "{image}");
        }
    }
}
