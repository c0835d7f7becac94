//! Projected volumes: files from several sources.

use std::collections::BTreeSet;

use k8s_openapi::api::core::v1::{
    ClusterTrustBundleProjection, DownwardAPIVolumeFile, KeyToPath, PodCertificateProjection,
    ProjectedVolumeSource, ServiceAccountTokenProjection, VolumeProjection,
};

use super::{environment, mount};
use crate::{
    certificates::certificate::validate_signer,
    meta,
    meta::{field::Check, names},
};

/// Shortest and longest lifetime of a token, in seconds.
const TOKEN_SECONDS_MIN: i64 = 600;
const TOKEN_SECONDS_MAX: i64 = 1 << 32;
/// Shortest and longest lifetime of a pod's certificate, in seconds. Kubernetes' own signers allow
/// at most a day, others 91 days.
const CERTIFICATE_SECONDS_MIN: i32 = 3600;
const CERTIFICATE_SECONDS_MAX: i32 = 91 * 24 * 3600;
const OWN_CERTIFICATE_SECONDS_MAX: i32 = 24 * 3600;
const KEY_TYPES: [&str; 6] =
    ["RSA3072", "RSA4096", "ECDSAP256", "ECDSAP384", "ECDSAP521", "ED25519"];

/// The files of a volume, which must have different paths.
struct Files<'a> {
    /// The path of the volume in the object.
    at: &'a str,
    taken: BTreeSet<String>,
}

impl Files<'_> {
    fn add(&mut self, path: &str, source: &str, check: &mut Check) {
        if !self.taken.insert(path.to_owned()) {
            check.invalid(self.at, source, "conflicting duplicate paths");
        }
    }
}

/// Validates a projected volume.
pub(crate) fn validate(at: &str, projected: &ProjectedVolumeSource, check: &mut Check) {
    mode(&format!("{at}.defaultMode"), projected.default_mode, check);
    let mut files = Files { at, taken: BTreeSet::new() };
    for (i, source) in projected.sources.iter().flatten().enumerate() {
        validate_part(&format!("{at}.sources[{i}]"), source, &mut files, check);
    }
}

fn validate_part(at: &str, part: &VolumeProjection, files: &mut Files<'_>, check: &mut Check) {
    let VolumeProjection {
        cluster_trust_bundle,
        config_map,
        downward_api,
        pod_certificate,
        secret,
        service_account_token,
    } = part;
    let named = [
        ("secret", secret.as_ref().map(|s| (&s.name, &s.items))),
        ("configMap", config_map.as_ref().map(|m| (&m.name, &m.items))),
    ];
    for (field, source) in named {
        let Some((name, list)) = source else { continue };
        if name.is_empty() {
            check.required(format!("{at}.{field}.name"), "");
        }
        let list = list.as_deref().unwrap_or_default();
        items(&format!("{at}.{field}"), list, check);
        for item in list.iter().filter(|item| !item.path.is_empty()) {
            files.add(&item.path, name, check);
        }
    }
    for file in downward_api.iter().flat_map(|api| api.items.iter().flatten()) {
        downward_file(&format!("{at}.downwardAPI"), file, check);
        if !file.path.is_empty() {
            files.add(&file.path, &file.path, check);
        }
    }
    if let Some(token) = service_account_token {
        validate_token(at, token, files.at, check);
    }
    if let Some(bundle) = cluster_trust_bundle {
        validate_bundle(&format!("{at}.clusterTrustBundle"), bundle, files, check);
    }
    if let Some(certificate) = pod_certificate {
        validate_certificate(&format!("{at}.podCertificate"), certificate, files, check);
    }
    let set = [
        secret.is_some(),
        config_map.is_some(),
        downward_api.is_some(),
        service_account_token.is_some(),
        cluster_trust_bundle.is_some(),
        pod_certificate.is_some(),
    ];
    if set.iter().filter(|set| **set).count() > 1 {
        check.forbidden(at, "may not specify more than 1 volume type per source");
    }
}

fn validate_token(
    at: &str,
    token: &ServiceAccountTokenProjection,
    volume: &str,
    check: &mut Check,
) {
    let field = format!("{at}.serviceAccountToken.expirationSeconds");
    match token.expiration_seconds {
        Some(seconds) if seconds < TOKEN_SECONDS_MIN => {
            check.invalid(field, seconds, "may not specify a duration less than 10 minutes");
        }
        Some(seconds) if seconds > TOKEN_SECONDS_MAX => {
            check.invalid(field, seconds, "may not specify a duration larger than 2^32 seconds");
        }
        _ => {}
    }
    let field = format!("{volume}.path");
    match token.path.as_str() {
        "" => check.required(field, ""),
        path => mount::inside_of_volume(&field, path, check),
    }
}

fn validate_bundle(
    at: &str,
    bundle: &ClusterTrustBundleProjection,
    files: &mut Files<'_>,
    check: &mut Check,
) {
    let selector = bundle.label_selector.as_ref();
    match (bundle.name.as_deref(), bundle.signer_name.as_deref()) {
        (Some(_), Some(_)) => {
            check.invalid(at, bundle, "only one of name and signerName may be used");
        }
        (Some(name), None) => {
            if name.is_empty() {
                check.required(format!("{at}.name"), "must be a valid object name");
            }
            let plain = name.rsplit(':').next().unwrap_or_default();
            for message in names::dns1123_subdomain(plain) {
                let text = format!("not a valid clustertrustbundlename: {message}");
                check.invalid(format!("{at}.name"), name, text);
            }
            if let Some(selector) = selector {
                let text = "labelSelector must be unset if name is specified";
                check.invalid(format!("{at}.labelSelector"), selector, text);
            }
        }
        (None, Some(signer)) => {
            validate_signer(&format!("{at}.signerName"), signer, check);
            if let Some(selector) = selector {
                meta::validate_selector(&format!("{at}.labelSelector"), selector, check);
            }
        }
        (None, None) => check.required(at, "either name or signerName must be specified"),
    }
    let field = format!("{at}.path");
    if bundle.path.is_empty() {
        check.required(&field, "");
    }
    mount::inside_of_volume(&field, &bundle.path, check);
    files.add(&bundle.path, &bundle.path, check);
}

fn validate_certificate(
    at: &str,
    of: &PodCertificateProjection,
    files: &mut Files<'_>,
    check: &mut Check,
) {
    validate_signer(&format!("{at}.signerName"), &of.signer_name, check);
    check.one_of(format!("{at}.keyType"), &of.key_type, &KEY_TYPES);
    if let Some(seconds) = of.max_expiration_seconds {
        let field = format!("{at}.maxExpirationSeconds");
        let own =
            of.signer_name.split('/').next().is_some_and(|domain| {
                domain == "kubernetes.io" || domain.ends_with(".kubernetes.io")
            });
        let most = if own { OWN_CERTIFICATE_SECONDS_MAX } else { CERTIFICATE_SECONDS_MAX };
        if seconds < CERTIFICATE_SECONDS_MIN {
            let text =
                format!("if provided, maxExpirationSeconds must be >= {CERTIFICATE_SECONDS_MIN}");
            check.invalid(&field, seconds, text);
        }
        if seconds > most {
            let text = format!("if provided, maxExpirationSeconds must be <= {most}");
            check.invalid(&field, seconds, text);
        }
    }
    let mut paths = 0;
    for (field, path) in [
        ("credentialBundlePath", &of.credential_bundle_path),
        ("keyPath", &of.key_path),
        ("certificateChainPath", &of.certificate_chain_path),
    ] {
        let Some(path) = path.as_deref().filter(|path| !path.is_empty()) else { continue };
        paths += 1;
        mount::inside_of_volume(&format!("{at}.{field}"), path, check);
        files.add(path, path, check);
    }
    if paths == 0 {
        let text =
            "specify at least one of credentialBundlePath, keyPath, and certificateChainPath";
        check.required(at, text);
    }
}

/// Validates a file with a field of the pod.
pub(crate) fn downward_file(at: &str, file: &DownwardAPIVolumeFile, check: &mut Check) {
    let path = format!("{at}.path");
    if file.path.is_empty() {
        check.required(&path, "");
    }
    mount::inside_of_volume(&path, &file.path, check);
    match (&file.field_ref, &file.resource_field_ref) {
        (Some(field), resource) => {
            let at_field = format!("{at}.fieldRef");
            environment::validate_field(&at_field, field, &environment::IN_FILES, check);
            if resource.is_some() {
                let text = "fieldRef and resourceFieldRef can not be specified simultaneously";
                check.invalid(at, "resource", text);
            }
        }
        (None, Some(resource)) => {
            let at = format!("{at}.resourceFieldRef");
            environment::validate_resource(&at, resource, true, check);
        }
        (None, None) => check.required(at, "one of fieldRef and resourceFieldRef is required"),
    }
    mode(&format!("{at}.mode"), file.mode, check);
}

/// Validates the permissions of a file.
pub(crate) fn mode(field: &str, mode: Option<i32>, check: &mut Check) {
    if let Some(mode) = mode.filter(|m| !(0..=0o777).contains(m)) {
        let text = "must be a number between 0 and 0777 (octal), both inclusive";
        check.invalid(field, mode, text);
    }
}

/// Validates the items of a source, which turn keys into files.
pub(crate) fn items(at: &str, items: &[KeyToPath], check: &mut Check) {
    for (i, item) in items.iter().enumerate() {
        let at = format!("{at}.items[{i}]");
        if item.key.is_empty() {
            check.required(format!("{at}.key"), "");
        }
        if item.path.is_empty() {
            check.required(format!("{at}.path"), "");
        }
        mount::inside_of_volume(&format!("{at}.path"), &item.path, check);
        mode(&format!("{at}.mode"), item.mode, check);
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::{Strictness, admit};

    /// The errors for a certificate from `signer` with this lifetime.
    fn refusals(signer: &str, seconds: i32) -> String {
        let certificate = json!({
            "signerName": signer, "keyType": "ED25519", "maxExpirationSeconds": seconds,
            "credentialBundlePath": "bundle.pem",
        });
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": { "name": "a" },
            "spec": {
                "containers": [{ "name": "a", "image": "a:1" }],
                "volumes": [{ "name": "v", "projected": {
                    "sources": [{ "podCertificate": certificate }],
                } }],
            },
        });
        let errors = admit(pod, Strictness::Strict).err().unwrap_or_default();
        errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("; ")
    }

    #[test]
    fn pod_certificate_expiration_must_be_between_one_hour_and_91_days() {
        let day = 24 * 3600;
        for (signer, most) in [("a.example/b", 91 * day), ("kubernetes.io/b", day)] {
            assert_eq!([refusals(signer, 3600), refusals(signer, most)], ["", ""]);
            let at = "spec.volumes[0].projected.sources[0].podCertificate.maxExpirationSeconds";
            let text = format!("{at}: Invalid value: 3599: if provided, maxExpirationSeconds must");
            assert!(refusals(signer, 3599).starts_with(&text), "{}", refusals(signer, 3599));
            assert!(refusals(signer, most + 1).contains(&format!("must be <= {most}")));
        }
    }
}
