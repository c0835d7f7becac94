//! The content of a pod's volumes.

use std::collections::BTreeMap;

use k8s_openapi::api::core::v1::{
    ConfigMap, Container, DownwardAPIVolumeFile, KeyToPath, NFSVolumeSource, PersistentVolume,
    PodCertificateProjection, PodSpec, Secret, ServiceAccountTokenProjection, Volume,
};
use model::{Key, LOCAL_DRIVER, Objects, Quantity, VOLUME_NODE, VolumeDir};
use sha2::{Digest, Sha256};

use crate::pod::{
    credentials::CredentialNeed,
    env::{self, LookupError, Scope},
    pull_policy::PullPolicy,
    size_budget::SizeBudget,
    trust_bundle,
};

/// Maximum total size of one volume's files in bytes. An object has at most 1.5 MiB, and a
/// projected volume can have several objects.
pub const VOLUME_BYTES_MAX: usize = 16 << 20;

/// One volume of a pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VolumeSpec {
    /// The volume's name in the pod.
    pub name: String,
    /// The source of the content, or Kubernetes' message for why the volume cannot be created yet.
    /// The message is empty when the volume is only pending.
    pub source: Result<Source, String>,
    /// The group that may read the volume, and write it if the pod owns the volume (`fsGroup`).
    pub group: Option<u32>,
    /// Whether the volume is read-only, even if a container's mount specifies otherwise.
    pub read_only: bool,
}

/// The source of a volume's content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Source {
    /// Files with this content, replaced all at once when the content changes.
    Files(Files),
    /// An empty directory that lives as long as the pod.
    Empty {
        /// Whether the directory is in memory rather than on disk (`medium: Memory`).
        memory: bool,
        /// The size limit of the directory in bytes.
        size_max: Option<u64>,
    },
    /// A directory on the node that outlives its pods: the volume of a PVC.
    SourceDirectory {
        /// The directory.
        folder: VolumeDir,
        /// Whether the group is set only when the directory has a different one
        /// (`fsGroupChangePolicy`).
        keeps_group: bool,
        /// The size of the PVC. It is not part of the volume's hash: the directory of a running pod
        /// grows in place ([`sizes`]).
        size_bytes: u64,
        /// Whether the directory was created before: if it is missing, so is its data, and an empty
        /// directory must not take its place.
        must_exist: bool,
    },
    /// A directory exported by a file server.
    Nfs {
        /// The server.
        server: String,
        /// The path of the directory on the server.
        path: String,
        /// Additional options of the mount.
        options: Vec<String>,
    },
    /// A path of the node.
    Host {
        /// The absolute path.
        path: String,
        /// The type that the path must have, or is created with.
        kind: HostKind,
    },
    /// The directory of a `local` PersistentVolume. Unlike a `hostPath`, it gets the `fsGroup`.
    Local {
        /// The absolute path.
        path: String,
        /// As for [`Source::SourceDirectory`].
        keeps_group: bool,
    },
    /// The files of an image, read-only.
    Image {
        /// The image's reference.
        reference: String,
        /// When to pull the image.
        pull: PullPolicy,
    },
}

/// The files of a volume.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Files {
    /// The files, by relative path.
    pub files: BTreeMap<String, File>,
    /// Whether the files have a Secret's data or a token, so that they are kept in memory.
    pub secret: bool,
}

/// One file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct File {
    /// The file's content.
    pub bytes: Vec<u8>,
    /// The file's permission bits.
    pub mode: u32,
    /// The owner of the file, when it is not root.
    pub user: Option<u32>,
}

/// `hostPath.type` (kubernetes.io/docs/concepts/storage/volumes, "hostPath volume types").
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostKind {
    /// No check.
    Any,
    /// A directory, which is created when it is missing.
    DirectoryOrCreate,
    /// Must be a directory.
    Directory,
    /// A file, which is created empty when it is missing; its directory must exist.
    FileOrCreate,
    /// Must be a file.
    File,
    /// Must be a UNIX socket.
    Socket,
    /// Must be a character device.
    CharDevice,
    /// Must be a block device.
    BlockDevice,
}

impl VolumeSpec {
    /// The hash of the desired content: a volume on disk is up to date if it was written with the
    /// same hash. Empty when the volume cannot be created yet.
    pub fn hash(&self) -> String {
        let mut sha = Sha256::new();
        match &self.source {
            Err(_) => return String::new(),
            Ok(Source::Empty { memory, .. }) => {
                let group = self.group.map(|g| format!("-{g}")).unwrap_or_default();
                return format!("empty-{memory}{group}");
            }
            Ok(Source::SourceDirectory { folder, .. }) => {
                sha.update(format!("{folder} {:?}", self.group))
            }
            Ok(Source::Nfs { server, path, options }) => {
                sha.update(format!("{server}:{path} {options:?}"));
            }
            Ok(Source::Host { path, kind }) => sha.update(format!("{kind:?} {path}")),
            // Released agents wrote this hash: running pods keep their volume as it is.
            Ok(Source::Local { path, .. }) => sha.update(format!("Directory {path}")),
            // A new container gets the image's present files; a running container keeps its files.
            Ok(Source::Image { reference, .. }) => sha.update(format!("image {reference}")),
            Ok(Source::Files(files)) => {
                for (path, File { bytes, mode, user }) in &files.files {
                    sha.update(format!("{} {path} {mode:o} {}\n", path.len(), bytes.len()));
                    user.iter().for_each(|user| sha.update(format!("{user}\n")));
                    sha.update(bytes);
                }
                self.group.iter().for_each(|group| sha.update(format!("{group}\n")));
            }
        }
        hex(&sha.finalize())
    }
}

/// The first 16 hexadecimal digits.
pub(crate) fn hex(digest: &[u8]) -> String {
    digest.iter().take(8).map(|b| format!("{b:02x}")).collect()
}

/// The volumes of a pod, also those that no container mounts (Kubernetes waits for them, too).
pub fn volumes(spec: &PodSpec, scope: Scope<'_>) -> Vec<VolumeSpec> {
    let mut budget = SizeBudget::of_volumes();
    spec.volumes.iter().flatten().map(|v| volume(v, spec, scope, &mut budget)).collect()
}

fn volume(
    volume: &Volume,
    spec: &PodSpec,
    scope: Scope<'_>,
    budget: &mut SizeBudget,
) -> VolumeSpec {
    let set_up = |m: String| match m.is_empty() {
        true => m,
        false => format!("MountVolume.SetUp failed for volume {:?} : {m}", volume.name),
    };
    let source = source(volume, spec, scope, budget).and_then(check_size).map_err(set_up);
    let group = spec.security_context.as_ref().and_then(|s| s.fs_group);
    let group = group.and_then(|group| u32::try_from(group).ok());
    let read_only = volume.persistent_volume_claim.as_ref().and_then(|claim| claim.read_only)
        == Some(true)
        || volume.nfs.as_ref().is_some_and(|nfs| nfs.read_only == Some(true));
    VolumeSpec { name: volume.name.clone(), source, group, read_only }
}

/// The user id of all containers of a pod, when all of them set the same one.
fn user_of_all(spec: &PodSpec) -> Option<u32> {
    let pod = spec.security_context.as_ref().and_then(|s| s.run_as_user);
    let all = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    let users = all.map(|c| c.security_context.as_ref().and_then(|s| s.run_as_user).or(pod));
    let users: std::collections::BTreeSet<_> = users.collect();
    match users.first() {
        Some(Some(user)) if users.len() == 1 => u32::try_from(*user).ok(),
        _ => None,
    }
}

/// The file of a token.
fn token(
    source: &ServiceAccountTokenProjection,
    mode: i32,
    spec: &PodSpec,
    scope: Scope<'_>,
) -> Result<FileMap, String> {
    let text = scope.credential(&CredentialNeed::token(source))?;
    Ok([(inside(&source.path)?, private(text, mode, spec))].into())
}

/// The files of a private key and its certificates: together, apart, or both.
fn certificate(
    source: &PodCertificateProjection,
    mode: i32,
    spec: &PodSpec,
    scope: Scope<'_>,
) -> Result<FileMap, String> {
    let bundle = scope.credential(&CredentialNeed::certificate(source))?;
    let (key, chain) = bundle.split_at(bundle.find(CERTIFICATE_HEADER).unwrap_or(bundle.len()));
    let parts = [
        (&source.credential_bundle_path, bundle),
        (&source.key_path, key),
        (&source.certificate_chain_path, chain),
    ];
    let wanted = parts.into_iter().filter_map(|(path, text)| Some((path.as_deref()?, text)));
    wanted.map(|(path, text)| Ok((inside(path)?, private(text, mode, spec)))).collect()
}

/// The first line of a certificate.
const CERTIFICATE_HEADER: &str = "-----BEGIN CERTIFICATE-----";

/// The file of a credential. When the user or group of the containers is known, no other user may
/// read the file, as in the kubelet.
fn private(text: &str, mode: i32, spec: &PodSpec) -> File {
    let user = user_of_all(spec);
    let group = spec.security_context.as_ref().and_then(|s| s.fs_group);
    let mode = if user.is_some() || group.is_some() { 0o600 } else { bits(mode) };
    File { bytes: text.as_bytes().to_vec(), mode, user }
}

fn check_size(source: Source) -> Result<Source, String> {
    let bytes: usize = match &source {
        Source::Files(files) => files.files.values().map(|f| f.bytes.len()).sum(),
        _ => 0,
    };
    if bytes <= VOLUME_BYTES_MAX {
        return Ok(source);
    }
    Err(format!("its files total {bytes} bytes, exceeding the limit of {VOLUME_BYTES_MAX}"))
}

fn source(
    volume: &Volume,
    spec: &PodSpec,
    scope: Scope<'_>,
    budget: &mut SizeBudget,
) -> Result<Source, String> {
    const MODE: i32 = 0o644;
    if let Some(s) = &volume.config_map {
        let mode = s.default_mode.unwrap_or(MODE);
        let found = scope.config_map(&s.name);
        let files = of_config_map(found, s.items.as_deref(), s.optional, mode, budget)?;
        return Ok(Source::Files(Files { files, secret: false }));
    }
    if let Some(s) = &volume.secret {
        let name = s.secret_name.as_deref().unwrap_or_default();
        let mode = s.default_mode.unwrap_or(MODE);
        let files = of_secret(scope.secret(name), s.items.as_deref(), s.optional, mode, budget)?;
        return Ok(Source::Files(Files { files, secret: true }));
    }
    if let Some(s) = &volume.empty_dir {
        let size_max = s.size_limit.as_ref().map(|limit| Quantity::of(limit).as_units());
        let size_max = size_max.and_then(|bytes| u64::try_from(bytes).ok()).filter(|b| *b > 0);
        let memory = s.medium.as_deref() == Some("Memory");
        return Ok(Source::Empty { memory, size_max });
    }
    if let Some(s) = &volume.host_path {
        return host_path(&s.path, s.type_.as_deref().unwrap_or_default());
    }
    if let Some(s) = &volume.persistent_volume_claim {
        let (claim, found) = scope.volume(&s.claim_name)?;
        return of_claim(claim, found, spec);
    }
    if volume.ephemeral.is_some() {
        let pod = scope.pod.metadata.name.as_deref().unwrap_or_default();
        let (claim, found) = scope.volume(&format!("{pod}-{}", volume.name))?;
        return of_claim(claim, found, spec);
    }
    if let Some(s) = &volume.nfs {
        return nfs(s, &[]);
    }
    if let Some(s) = &volume.image {
        let reference = s.reference.clone().filter(|reference| !reference.is_empty());
        let reference = reference.ok_or("image.reference is required")?;
        let pull = PullPolicy::of(s.pull_policy.as_deref());
        return Ok(Source::Image { reference, pull });
    }
    if let Some(s) = &volume.downward_api {
        let mode = s.default_mode.unwrap_or(MODE);
        let files = downward(s.items.as_deref().unwrap_or_default(), mode, spec, scope, budget)?;
        return Ok(Source::Files(Files { files, secret: false }));
    }
    if let Some(s) = &volume.projected {
        let mode = s.default_mode.unwrap_or(MODE);
        let mut all = Files::default();
        for part in s.sources.iter().flatten() {
            if let Some(p) = &part.config_map {
                let found = scope.config_map(&p.name);
                all.files.extend(of_config_map(
                    found,
                    p.items.as_deref(),
                    p.optional,
                    mode,
                    budget,
                )?);
            } else if let Some(p) = &part.secret {
                let found = scope.secret(&p.name);
                all.files.extend(of_secret(found, p.items.as_deref(), p.optional, mode, budget)?);
                all.secret = true;
            } else if let Some(p) = &part.downward_api {
                let items = p.items.as_deref().unwrap_or_default();
                all.files.extend(downward(items, mode, spec, scope, budget)?);
            } else if let Some(p) = &part.service_account_token {
                all.files.extend(charge(token(p, mode, spec, scope)?, budget)?);
                all.secret = true;
            } else if let Some(p) = &part.pod_certificate {
                all.files.extend(charge(certificate(p, mode, spec, scope)?, budget)?);
                all.secret = true;
            } else if let Some(p) = &part.cluster_trust_bundle {
                budget.check()?;
                let bytes = trust_bundle::certificates(p, scope)?.into_bytes();
                budget.charge(bytes.len())?;
                let file = File { bytes, mode: bits(mode), user: None };
                all.files.insert(inside(&p.path)?, file);
            } else {
                return Err("this projected volume source is not supported".to_owned());
            }
        }
        return Ok(Source::Files(all));
    }
    Err("this volume type is not supported".to_owned())
}

/// The sizes of the directories among `held`, by id, as their volumes currently specify them.
pub fn sizes(objects: &Objects, held: &[VolumeDir]) -> BTreeMap<String, u64> {
    let volumes = objects.of_kind::<PersistentVolume>(None).filter(|o| !o.is_terminating());
    let sizes = volumes.filter_map(|object| {
        let volume = object.view::<PersistentVolume>()?;
        let csi = volume.spec.as_ref()?.csi.as_ref().filter(|csi| csi.driver == LOCAL_DRIVER)?;
        let is_held = held.iter().any(|folder| folder.id == csi.volume_handle);
        is_held.then(|| (csi.volume_handle.clone(), size_bytes(volume)))
    });
    sizes.collect()
}

/// The capacity of a volume.
fn size_bytes(volume: &PersistentVolume) -> u64 {
    let capacity = volume.spec.as_ref().and_then(|spec| spec.capacity.as_ref()?.get("storage"));
    let bytes = capacity.map(|size| Quantity::of(size).as_units()).unwrap_or_default();
    u64::try_from(bytes).unwrap_or_default()
}

/// The source of the content of a PVC's volume.
fn of_claim(claim: &Key, volume: &PersistentVolume, pod: &PodSpec) -> Result<Source, String> {
    let spec = volume.spec.clone().unwrap_or_default();
    if spec.volume_mode.as_deref() == Some("Block") {
        let local = spec.local.ok_or("only local volumes can be block devices")?;
        return host_path(&local.path, "BlockDevice");
    }
    let policy = pod.security_context.as_ref().and_then(|s| s.fs_group_change_policy.as_deref());
    let keeps_group = policy == Some("OnRootMismatch");
    if let Some(csi) = spec.csi.filter(|csi| csi.driver == LOCAL_DRIVER) {
        let (namespace, name) = (claim.namespace.to_string(), claim.name.to_string());
        let folder = VolumeDir { namespace, claim: name, id: csi.volume_handle };
        let size_bytes = size_bytes(volume);
        let annotations = volume.metadata.annotations.as_ref();
        let must_exist = annotations.is_some_and(|all| all.contains_key(VOLUME_NODE));
        return Ok(Source::SourceDirectory { folder, keeps_group, size_bytes, must_exist });
    }
    if let Some(local) = spec.local {
        host_path(&local.path, "Directory")?;
        return Ok(Source::Local { path: local.path, keeps_group });
    }
    if let Some(host) = spec.host_path {
        return host_path(&host.path, host.type_.as_deref().unwrap_or_default());
    }
    if let Some(source) = spec.nfs {
        return nfs(&source, spec.mount_options.as_deref().unwrap_or_default());
    }
    Err("this PersistentVolume type is not supported".to_owned())
}

fn nfs(source: &NFSVolumeSource, options: &[String]) -> Result<Source, String> {
    let Some(server) = kinds::nfs_host(&source.server) else {
        return Err(format!("nfs.server {:?} must be a host name or an IP address", source.server));
    };
    let (server, path) = (server.to_owned(), source.path.clone());
    Ok(Source::Nfs { server, path, options: options.to_vec() })
}

type FileMap = BTreeMap<String, File>;

fn charge(files: FileMap, budget: &mut SizeBudget) -> Result<FileMap, String> {
    files.values().try_for_each(|file| budget.charge(file.bytes.len()))?;
    Ok(files)
}

fn of_config_map(
    map: Result<&ConfigMap, LookupError>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
    mode: i32,
    budget: &mut SizeBudget,
) -> Result<FileMap, String> {
    let Some(map) = env::optional(map, optional)? else { return Ok(FileMap::new()) };
    let entries = Entries { text: map.data.as_ref(), binary: map.binary_data.as_ref() };
    project(entries, items, optional, mode, budget)
}

fn of_secret(
    secret: Result<&Secret, LookupError>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
    mode: i32,
    budget: &mut SizeBudget,
) -> Result<FileMap, String> {
    let Some(secret) = env::optional(secret, optional)? else { return Ok(FileMap::new()) };
    let entries = Entries { text: None, binary: secret.data.as_ref() };
    project(entries, items, optional, mode, budget)
}

/// The data of a ConfigMap or a Secret.
#[derive(Clone, Copy)]
struct Entries<'a> {
    text: Option<&'a BTreeMap<String, String>>,
    binary: Option<&'a BTreeMap<String, k8s_openapi::ByteString>>,
}

impl<'a> Entries<'a> {
    fn get(self, key: &str) -> Option<&'a [u8]> {
        let binary = self.binary.and_then(|all| all.get(key)).map(|value| value.0.as_slice());
        binary.or_else(|| Some(self.text?.get(key)?.as_bytes()))
    }

    fn all(self) -> impl Iterator<Item = (&'a String, &'a [u8])> {
        let text = self.text.into_iter().flatten().map(|(key, value)| (key, value.as_bytes()));
        text.chain(self.binary.into_iter().flatten().map(|(key, value)| (key, value.0.as_slice())))
    }
}

/// The files of all entries under their own names, or of the chosen `items` under their paths.
fn project(
    entries: Entries<'_>,
    items: Option<&[KeyToPath]>,
    optional: Option<bool>,
    mode: i32,
    budget: &mut SizeBudget,
) -> Result<FileMap, String> {
    let mut files = FileMap::new();
    let mut add = |path: &str, bytes: &[u8], mode: i32| -> Result<(), String> {
        budget.charge(path.len() + bytes.len())?;
        files.insert(inside(path)?, File { bytes: bytes.to_vec(), mode: bits(mode), user: None });
        Ok(())
    };
    let items = items.unwrap_or_default();
    if items.is_empty() {
        entries.all().try_for_each(|(name, bytes)| add(name, bytes, mode))?;
    }
    for item in items {
        match entries.get(&item.key) {
            Some(bytes) => add(&item.path, bytes, item.mode.unwrap_or(mode))?,
            None if optional == Some(true) => {}
            None => return Err(format!("references non-existent config key: {}", item.key)),
        }
    }
    Ok(files)
}

fn downward(
    items: &[DownwardAPIVolumeFile],
    mode: i32,
    spec: &PodSpec,
    scope: Scope<'_>,
    budget: &mut SizeBudget,
) -> Result<FileMap, String> {
    budget.check()?;
    let none = Container::default();
    let own = spec.containers.first().unwrap_or(&none);
    let mut files = FileMap::new();
    for item in items {
        let text = match (&item.field_ref, &item.resource_field_ref) {
            (Some(selector), _) => scope.field(selector)?,
            (None, Some(selector)) => scope.resource(selector, own)?,
            (None, None) => {
                return Err(format!("{} has neither fieldRef nor resourceFieldRef", item.path));
            }
        };
        let mode = bits(item.mode.unwrap_or(mode));
        let bytes = text.into_bytes();
        budget.charge(bytes.len())?;
        files.insert(inside(&item.path)?, File { bytes, mode, user: None });
    }
    Ok(files)
}

fn bits(mode: i32) -> u32 {
    u32::try_from(mode & 0o777).unwrap_or(0o644)
}

/// Returns the path when it stays inside the directory that it is relative to. Names that begin
/// with `..` are reserved for the agent (`..data`).
pub fn inside(path: &str) -> Result<String, String> {
    let bad = |part: &str| part.is_empty() || part == "." || part.starts_with("..");
    if path.split('/').any(bad) || path.contains('\0') {
        return Err(format!("invalid path {path:?}: it must stay inside the volume"));
    }
    Ok(path.to_owned())
}

fn host_path(path: &str, kind: &str) -> Result<Source, String> {
    if !path.starts_with('/') || path.split('/').any(|p| p == "..") || path.contains('\0') {
        return Err(format!("hostPath {path:?} must be absolute and must not contain \"..\""));
    }
    let kind = match kind {
        "" => HostKind::Any,
        "DirectoryOrCreate" => HostKind::DirectoryOrCreate,
        "Directory" => HostKind::Directory,
        "FileOrCreate" => HostKind::FileOrCreate,
        "File" => HostKind::File,
        "Socket" => HostKind::Socket,
        "CharDevice" => HostKind::CharDevice,
        "BlockDevice" => HostKind::BlockDevice,
        _ => return Err(format!("unknown hostPath type {kind:?}")),
    };
    Ok(Source::Host { path: path.to_owned(), kind })
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use model::{NodeName, Object, Timestamp};
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        NodeFacts,
        pod::credentials::{Credential, Credentials},
    };

    fn spec_of(volume: Value) -> VolumeSpec {
        spec_in(json!({}), volume)
    }

    fn spec_in(security: Value, volume: Value) -> VolumeSpec {
        let mut volume = volume;
        volume["name"] = json!("v");
        let pod = json!({
            "metadata": {"name": "web", "namespace": "shop", "labels": {"app": "web"}},
            "spec": {"containers": [{"name": "c"}], "volumes": [volume],
                "securityContext": security},
        });
        let pod: k8s_openapi::api::core::v1::Pod = serde_json::from_value(pod).unwrap();
        let objects = [
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": "cfg", "namespace": "shop"},
                "data": {"a": "1", "b": "2"}, "binaryData": {"bin": "aGk="}}),
            json!({"apiVersion": "v1", "kind": "Secret",
                "metadata": {"name": "sec", "namespace": "shop"}, "data": {"pw": "aHVudGVyMg=="}}),
            json!({"apiVersion": "v1", "kind": "ConfigMap",
                "metadata": {"name": "evil", "namespace": "shop"}, "data": {"..data": "x"}}),
        ];
        let objects = objects.iter().map(|o| Object::from_value(o).unwrap());
        let objects = objects.collect();
        let node = NodeFacts {
            name: NodeName::new("n1"),
            ip: "192.0.2.1".into(),
            second_ip: None,
            cpu_milli: 4000,
            memory_bytes: 1 << 30,
        };
        let credential = |text: &str| {
            let text = text.to_owned();
            Ok(Credential { text, expires: Timestamp(0), renew_at: None })
        };
        let token = |audience: &str, seconds| CredentialNeed::Token {
            audience: audience.to_owned(),
            seconds,
        };
        let certificate = json!({"signerName": "a.b/c", "keyType": "ED25519"});
        let certificate = serde_json::from_value(certificate).unwrap();
        let pem = "-----BEGIN PRIVATE KEY-----\n-----BEGIN CERTIFICATE-----\n";
        let credentials = Credentials::from([
            (token("", 3607), credential("api-token")),
            (token("vault", 3600), credential("vault-token")),
            (token("far", 3600), Err("serviceaccounts \"x\" not found".into())),
            (CredentialNeed::certificate(&certificate), credential(pem)),
        ]);
        let (objects, node, credentials) = (&objects, &node, &credentials);
        let scope = Scope {
            pod: &pod,
            objects,
            node,
            pod_ips: crate::network::ipam::Addresses::default(),
            credentials,
        };
        volumes(pod.spec.as_ref().unwrap(), scope).remove(0)
    }

    fn check(volume: Value, expect: Expect) {
        check_as(json!({}), volume, expect);
    }

    fn check_as(security: Value, volume: Value, expect: Expect) {
        let got = match spec_in(security, volume).source {
            Ok(Source::Files(files)) => {
                let mut text = format!("secret={}\n", files.secret);
                for (path, file) in files.files {
                    let user = file.user.map(|u| format!(" of {u}")).unwrap_or_default();
                    let content = String::from_utf8_lossy(&file.bytes);
                    text += &format!("{path} {:o}{user} {content}\n", file.mode);
                }
                text
            }
            other => format!("{other:?}\n"),
        };
        expect.assert_eq(&got);
    }

    #[test]
    fn config_map_and_secret_volumes_become_files() {
        check(
            json!({"configMap": {"name": "cfg", "defaultMode": 0o400}}),
            expect![[r#"
                secret=false
                a 400 1
                b 400 2
                bin 400 hi
            "#]],
        );
        check(
            json!({"configMap": {"name": "cfg", "items": [{"key": "a", "path": "x/y"}]}}),
            expect![[r#"
                secret=false
                x/y 644 1
            "#]],
        );
        check(
            json!({"secret": {"secretName": "sec"}}),
            expect![[r#"
                secret=true
                pw 644 hunter2
            "#]],
        );
        check(
            json!({"secret": {"secretName": "gone", "optional": true}}),
            expect![[r#"
                secret=true
            "#]],
        );
    }

    #[test]
    fn projected_volume_combines_config_map_secret_and_downward_api() {
        check(
            json!({"projected": {"sources": [
                {"configMap": {"name": "cfg", "items": [{"key": "a", "path": "a"}]}},
                {"secret": {"name": "sec"}},
                {"downwardAPI": {"items": [
                    {"path": "labels", "fieldRef": {"fieldPath": "metadata.labels"}}]}},
            ]}}),
            expect![[r#"
                secret=true
                a 644 1
                labels 644 app="web"
                pw 644 hunter2
            "#]],
        );
    }

    /// As in the kubelet, only the user of the containers can read the token.
    #[test]
    fn token_file_owner_and_mode_follow_the_security_context() {
        let token = |audience: Value| json!({"serviceAccountToken": {"path": "token", "audience": audience}});
        let api = json!({"serviceAccountToken": {"path": "token", "expirationSeconds": 3607}});
        let volume = |source: &Value| json!({"projected": {"sources": [source]}});
        check(
            volume(&api),
            expect![[r#"
                secret=true
                token 644 api-token
            "#]],
        );
        check_as(
            json!({"runAsUser": 65532}),
            volume(&token(json!("vault"))),
            expect![[r#"
                secret=true
                token 600 of 65532 vault-token
            "#]],
        );
        check_as(
            json!({"fsGroup": 7}),
            volume(&api),
            expect![[r#"
                secret=true
                token 600 api-token
            "#]],
        );
        assert_eq!(spec_in(json!({"fsGroup": 7}), volume(&api)).group, Some(7));
        let waits = |source: &Value| spec_of(volume(source)).source.unwrap_err();
        let refused = waits(&token(json!("far")));
        assert!(refused.ends_with("failed to fetch token: serviceaccounts \"x\" not found"));
        assert_eq!(waits(&token(json!("new"))), "", "it was just asked for");
    }

    #[test]
    fn pod_certificate_is_projected_as_a_bundle_or_separate_files() {
        check(
            json!({"projected": {"sources": [{"podCertificate": {
                "signerName": "a.b/c", "keyType": "ED25519", "credentialBundlePath": "both.pem",
                "keyPath": "key.pem", "certificateChainPath": "chain.pem"}}]}}),
            expect![[r#"
                secret=true
                both.pem 644 -----BEGIN PRIVATE KEY-----
                -----BEGIN CERTIFICATE-----

                chain.pem 644 -----BEGIN CERTIFICATE-----

                key.pem 644 -----BEGIN PRIVATE KEY-----

            "#]],
        );
    }

    #[test]
    fn volume_setup_errors_give_the_reason() {
        for (volume, message) in [
            (json!({"configMap": {"name": "gone"}}), "configmap \"gone\" not found"),
            (json!({"secret": {"secretName": "gone"}}), "secret \"gone\" not found"),
            (
                json!({"configMap": {"name": "cfg", "items": [{"key": "z", "path": "z"}]}}),
                "references non-existent config key: z",
            ),
            (
                json!({"configMap": {"name": "cfg", "items": [{"key": "a", "path": "../a"}]}}),
                "invalid path \"../a\": it must stay inside the volume",
            ),
            (
                json!({"configMap": {"name": "evil"}}),
                "invalid path \"..data\": it must stay inside the volume",
            ),
            (
                json!({"hostPath": {"path": "/var/../etc"}}),
                "hostPath \"/var/../etc\" must be absolute and must not contain \"..\"",
            ),
            (
                json!({"nfs": {"server": "files,port=18080", "path": "/"}}),
                "nfs.server \"files,port=18080\" must be a host name or an IP address",
            ),
            (json!({"cephfs": {"monitors": []}}), "this volume type is not supported"),
        ] {
            let spec = spec_of(volume);
            let expect = format!("MountVolume.SetUp failed for volume \"v\" : {message}");
            assert_eq!(spec.source, Err(expect));
            assert_eq!(spec.hash(), "");
        }
    }

    #[test]
    fn volume_hash_depends_on_the_content() {
        let mode = |m: i32| spec_of(json!({"configMap": {"name": "cfg", "defaultMode": m}})).hash();
        assert_eq!(mode(0o644), mode(0o644));
        assert_ne!(mode(0o644), mode(0o600));
        assert_ne!(spec_of(json!({"emptyDir": {}})).hash(), mode(0o644));
    }

    #[test]
    fn an_nfs_server_is_a_name_or_an_address() {
        for (text, host) in
            [("nas.lan", "nas.lan"), ("fd00::1", "fd00::1"), ("[fd00::1]", "fd00::1")]
        {
            let source = spec_of(json!({"nfs": {"server": text, "path": "/"}})).source;
            assert_eq!(
                source,
                Ok(Source::Nfs { server: host.into(), path: "/".into(), options: vec![] })
            );
        }
    }
}
