//! The ConfigMaps and Secrets that a pod refers to.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{ConfigMap, EnvFromSource, EnvVar, PodSpec, Secret, Volume};
use model::Key;

/// The ConfigMaps and Secrets that a pod references, whether they exist or not.
pub fn used_by(spec: &PodSpec, namespace: &str) -> BTreeSet<Key> {
    let mut used = BTreeSet::new();
    let mut map = |name: &str| {
        used.insert(Key::of::<ConfigMap>(namespace, name));
    };
    let containers = || spec.init_containers.iter().flatten().chain(&spec.containers);
    let env = || containers().flat_map(|c| c.env.iter().flatten());
    let env_from = || containers().flat_map(|c| c.env_from.iter().flatten());
    env().filter_map(config_map_of_env).for_each(&mut map);
    env_from().filter_map(config_map_of_env_from).for_each(&mut map);
    spec.volumes.iter().flatten().flat_map(config_maps_of_volume).for_each(&mut map);
    let mut secret = |name: &str| {
        used.insert(Key::of::<Secret>(namespace, name));
    };
    env().filter_map(secret_of_env).for_each(&mut secret);
    env_from().filter_map(secret_of_env_from).for_each(&mut secret);
    spec.volumes.iter().flatten().flat_map(secrets_of_volume).for_each(&mut secret);
    spec.image_pull_secrets.iter().flatten().for_each(|s| secret(&s.name));
    used
}

fn config_map_of_env(env: &EnvVar) -> Option<&str> {
    Some(&env.value_from.as_ref()?.config_map_key_ref.as_ref()?.name)
}

fn secret_of_env(env: &EnvVar) -> Option<&str> {
    Some(&env.value_from.as_ref()?.secret_key_ref.as_ref()?.name)
}

fn config_map_of_env_from(from: &EnvFromSource) -> Option<&str> {
    Some(&from.config_map_ref.as_ref()?.name)
}

fn secret_of_env_from(from: &EnvFromSource) -> Option<&str> {
    Some(&from.secret_ref.as_ref()?.name)
}

fn config_maps_of_volume(volume: &Volume) -> Vec<&str> {
    let own = volume.config_map.as_ref().map(|c| c.name.as_str());
    let projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    own.into_iter()
        .chain(projected.filter_map(|s| Some(s.config_map.as_ref()?.name.as_str())))
        .collect()
}

fn secrets_of_volume(volume: &Volume) -> Vec<&str> {
    let own = volume.secret.as_ref().and_then(|s| s.secret_name.as_deref());
    let projected = volume.projected.iter().flat_map(|p| p.sources.iter().flatten());
    own.into_iter()
        .chain(projected.filter_map(|s| Some(s.secret.as_ref()?.name.as_str())))
        .collect()
}
