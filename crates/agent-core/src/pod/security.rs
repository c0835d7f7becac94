//! The security settings of a container, and the corresponding engine options.

use k8s_openapi::api::core::v1::{Container, PodSpec, SELinuxOptions};

use super::state::Image;

/// The security settings of a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Security {
    /// The user id; `None` for the image's user.
    pub user: Option<i64>,
    /// The group id; `None` for the user's group.
    pub group: Option<i64>,
    /// Additional groups.
    pub groups: Vec<String>,
    /// Whether the groups that the image gives its user are ignored.
    pub only_named_groups: bool,
    /// Whether the container has all devices and capabilities of the node.
    pub privileged: bool,
    /// Whether the root file system is read-only.
    pub read_only_root: bool,
    /// Whether processes are kept from gaining privileges.
    pub no_new_privileges: bool,
    /// Whether an image that runs as root is rejected.
    pub non_root: bool,
    /// The filter of the container's system calls.
    pub seccomp: Profile,
    /// The container's AppArmor profile.
    pub app_armor: Profile,
    /// The parts of the container's SELinux label: `user:…`, `role:…`, `type:…`, `level:…`.
    pub se_linux: Vec<String>,
    /// Whether the container can read and write all of `/proc`.
    pub unmasked_proc: bool,
    /// Capabilities to add to Docker's defaults.
    pub add: Vec<String>,
    /// Capabilities to remove from Docker's defaults.
    pub drop: Vec<String>,
}

/// A profile that confines a container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Profile {
    /// The pod names no profile: the engine's default.
    #[default]
    Unset,
    /// The engine's default.
    RuntimeDefault,
    /// No profile.
    Unconfined,
    /// A profile on the node: the name of an AppArmor profile, or the path of a seccomp file.
    Localhost(String),
}

impl Profile {
    fn of(kind: &str, name: Option<&String>) -> Self {
        match (kind, name) {
            ("RuntimeDefault", _) => Self::RuntimeDefault,
            ("Unconfined", _) => Self::Unconfined,
            ("Localhost", Some(name)) => Self::Localhost(name.clone()),
            _ => Self::Unset,
        }
    }
}

/// The security modules of an engine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SecurityModules {
    /// Whether AppArmor confines the engine's containers.
    pub app_armor: bool,
    /// Whether SELinux confines the engine's containers.
    pub se_linux: bool,
    /// Whether the engine's containers have user namespaces (`userns-remap`).
    pub user_namespaces: bool,
}

impl SecurityModules {
    /// Reads the engine's list: `name=apparmor`, `name=seccomp,profile=default`.
    pub fn of(list: &[String]) -> Self {
        let has = |name: &str| {
            list.iter().any(|entry| entry.split(',').any(|part| part == format!("name={name}")))
        };
        Self {
            app_armor: has("apparmor"),
            se_linux: has("selinux"),
            user_namespaces: has("userns"),
        }
    }
}

impl Security {
    /// The security settings of a container. The pod's settings apply where the container has none.
    pub fn of(c: &Container, spec: &PodSpec) -> Self {
        let pod = spec.security_context.as_ref();
        let own = c.security_context.as_ref();
        let groups = pod
            .iter()
            .flat_map(|s| s.supplemental_groups.iter().flatten().copied().chain(s.fs_group));
        let capabilities = own.and_then(|s| s.capabilities.as_ref());
        let names = |list: Option<&Vec<String>>| list.cloned().unwrap_or_default();
        let seccomp = own.and_then(|s| s.seccomp_profile.as_ref());
        let seccomp = seccomp.or(pod.and_then(|s| s.seccomp_profile.as_ref()));
        let app_armor = own.and_then(|s| s.app_armor_profile.as_ref());
        let app_armor = app_armor.or(pod.and_then(|s| s.app_armor_profile.as_ref()));
        let se_linux = own.and_then(|s| s.se_linux_options.as_ref());
        let se_linux = se_linux.or(pod.and_then(|s| s.se_linux_options.as_ref()));
        let groups_policy = pod.and_then(|s| s.supplemental_groups_policy.as_deref());
        Self {
            user: own.and_then(|s| s.run_as_user).or(pod.and_then(|s| s.run_as_user)),
            group: own.and_then(|s| s.run_as_group).or(pod.and_then(|s| s.run_as_group)),
            groups: groups.map(|g| g.to_string()).collect(),
            only_named_groups: groups_policy == Some("Strict"),
            privileged: own.and_then(|s| s.privileged) == Some(true),
            read_only_root: own.and_then(|s| s.read_only_root_filesystem) == Some(true),
            no_new_privileges: own.and_then(|s| s.allow_privilege_escalation) == Some(false),
            non_root: own
                .and_then(|s| s.run_as_non_root)
                .or(pod.and_then(|s| s.run_as_non_root))
                .unwrap_or(false),
            seccomp: seccomp
                .map(|p| Profile::of(&p.type_, p.localhost_profile.as_ref()))
                .unwrap_or_default(),
            app_armor: app_armor
                .map(|p| Profile::of(&p.type_, p.localhost_profile.as_ref()))
                .unwrap_or_default(),
            se_linux: se_linux.map(label_parts).unwrap_or_default(),
            unmasked_proc: own.and_then(|s| s.proc_mount.as_deref()) == Some("Unmasked"),
            add: names(capabilities.and_then(|c| c.add.as_ref())),
            drop: names(capabilities.and_then(|c| c.drop.as_ref())),
        }
    }

    /// The texts that may be copies of the pod's settings.
    pub(crate) fn inherited_texts(&self) -> impl Iterator<Item = &String> {
        let profiles = [&self.seccomp, &self.app_armor].into_iter();
        let names = profiles.filter_map(|profile| match profile {
            Profile::Localhost(name) => Some(name),
            _ => None,
        });
        self.groups.iter().chain(&self.se_linux).chain(names)
    }

    /// The user and group of the container in Docker's format, when the image runs as `image_user`.
    /// Empty for the image's own.
    pub fn user(&self, image_user: &str) -> String {
        let of_image = image_user.split(':').next().unwrap_or_default();
        let user = self.user.map_or_else(|| of_image.to_owned(), |user| user.to_string());
        match (self.group, user.as_str()) {
            (Some(group), "") => format!("0:{group}"),
            (Some(group), user) => format!("{user}:{group}"),
            (None, _) => self.user.map(|user| user.to_string()).unwrap_or_default(),
        }
    }

    /// The reason why a container with these settings cannot be created from this image, with
    /// Kubernetes' message for `CreateContainerConfigError`.
    pub fn refusal(&self, image: Option<&Image>) -> Option<String> {
        if self.only_named_groups && self.group.is_none() {
            let text = "supplementalGroupsPolicy: Strict requires securityContext.runAsGroup: without it, Docker adds \
                 the groups that the image defines for its user";
            return Some(text.to_owned());
        }
        let of_image = match image {
            Some(Image::Present { user, .. }) => user.as_str(),
            _ => "",
        };
        let user = self.user.map_or_else(|| of_image.to_owned(), |user| user.to_string());
        if !self.non_root || image.is_none() {
            return None;
        }
        // A name can have any id in the image's /etc/passwd, so only a number can be checked.
        let user = user.split(':').next().unwrap_or_default();
        if matches!(user, "" | "root") || user.parse() == Ok(0_i64) {
            return Some("container has runAsNonRoot and image will run as root".to_owned());
        }
        user.parse::<u32>().is_err().then(|| {
            format!(
                "container has runAsNonRoot and image has non-numeric user ({user}), cannot verify \
                 user is non-root"
            )
        })
    }

    /// Whether the engine's security modules must be queried before the container is created.
    pub fn needs_modules(&self) -> bool {
        self.app_armor != Profile::Unset || !self.se_linux.is_empty()
    }

    /// Docker's security options, or the reason why the node cannot confine the container as it
    /// should. `filter` is the content of the container's seccomp file.
    pub fn options(
        &self,
        modules: SecurityModules,
        filter: Option<&str>,
    ) -> Result<Vec<String>, String> {
        let mut options = vec![];
        if self.no_new_privileges {
            options.push("no-new-privileges".to_owned());
        }
        match (&self.seccomp, filter) {
            (Profile::Unconfined, _) => options.push("seccomp=unconfined".to_owned()),
            (Profile::Localhost(_), Some(filter)) => options.push(format!("seccomp={filter}")),
            _ => {}
        }
        options.extend(self.app_armor_option(modules)?);
        options.extend(self.label_options(modules));
        Ok(options)
    }

    fn app_armor_option(&self, modules: SecurityModules) -> Result<Option<String>, String> {
        match &self.app_armor {
            Profile::Unset => Ok(None),
            Profile::Unconfined => Ok(modules.app_armor.then(|| "apparmor=unconfined".to_owned())),
            _ if !modules.app_armor => {
                let text = "Cannot enforce AppArmor: AppArmor is not enabled on the host";
                Err(text.to_owned())
            }
            Profile::RuntimeDefault => Ok(None),
            Profile::Localhost(name) => Ok(Some(format!("apparmor={name}"))),
        }
    }

    /// Docker's options for the SELinux label. A node without SELinux ignores the label, as the
    /// kubelet does, so that one manifest serves both kinds of node.
    fn label_options(&self, modules: SecurityModules) -> Vec<String> {
        let parts = self.se_linux.iter().filter(|_| modules.se_linux);
        parts.map(|part| format!("label={part}")).collect()
    }
}

fn label_parts(options: &SELinuxOptions) -> Vec<String> {
    let parts = [
        ("user", &options.user),
        ("role", &options.role),
        ("type", &options.type_),
        ("level", &options.level),
    ];
    let set = parts.into_iter().filter_map(|(name, value)| Some((name, value.as_ref()?)));
    set.filter(|(_, value)| !value.is_empty())
        .map(|(name, value)| format!("{name}:{value}"))
        .collect()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    const ALL: SecurityModules =
        SecurityModules { app_armor: true, se_linux: true, user_namespaces: true };

    fn security(pod: Value, own: Value) -> Security {
        let spec = json!({"securityContext": pod,
            "containers": [{"name": "c", "securityContext": own}]});
        let spec: PodSpec = serde_json::from_value(spec).unwrap();
        Security::of(&spec.containers[0], &spec)
    }

    #[test]
    fn run_as_non_root_requires_a_numeric_user_other_than_zero() {
        let refusal = |own: Value, user: &str| {
            let image = Image::Present { id: "i".into(), user: user.into() };
            security(json!({"runAsNonRoot": true}), own).refusal(Some(&image)).unwrap_or_default()
        };
        for root in ["", "root", "0", "00", "+0", "-0", "0:7"] {
            assert!(refusal(json!({}), root).contains("will run as root"), "{root}");
        }
        assert!(refusal(json!({}), "app").contains("non-numeric user (app)"));
        assert_eq!(refusal(json!({}), "1000:0"), "");
        assert_eq!(refusal(json!({"runAsUser": 7}), "app"), "");
    }

    #[test]
    fn container_security_context_overrides_the_pod_context() {
        let pod = json!({"appArmorProfile": {"type": "Unconfined"},
            "seLinuxOptions": {"type": "t", "level": "s0"}, "runAsUser": 7});
        let own = json!({"appArmorProfile": {"type": "Localhost", "localhostProfile": "mine"},
            "seccompProfile": {"type": "Localhost", "localhostProfile": "a.json"}});
        let security = security(pod, own);
        let options = security.options(ALL, Some("{}")).unwrap();
        assert_eq!(options, ["seccomp={}", "apparmor=mine", "label=type:t", "label=level:s0"]);
        assert_eq!(security.user("nobody"), "7");
    }

    #[test]
    fn app_armor_profile_is_rejected_when_the_host_lacks_app_armor() {
        let none = SecurityModules::default();
        let refused = |pod: Value| security(pod, json!({})).options(none, None).err();
        let text = "Cannot enforce AppArmor: AppArmor is not enabled on the host".to_owned();
        for kind in ["RuntimeDefault", "Localhost"] {
            let profile = json!({"type": kind, "localhostProfile": "x"});
            assert_eq!(refused(json!({ "appArmorProfile": profile })), Some(text.clone()));
        }
        assert_eq!(refused(json!({"appArmorProfile": {"type": "Unconfined"}})), None);
        assert_eq!(refused(json!({})), None);
    }

    #[test]
    fn run_as_group_alone_keeps_the_image_user() {
        let group = security(json!({"runAsGroup": 5}), json!({}));
        assert_eq!(group.user("1000:1000"), "1000:5");
        assert_eq!(group.user("web"), "web:5");
        assert_eq!(group.user(""), "0:5");
        assert_eq!(security(json!({}), json!({})).user("1000"), "");
    }

    #[test]
    fn strict_supplemental_groups_policy_requires_run_as_group() {
        let strict = json!({"supplementalGroupsPolicy": "Strict", "runAsUser": 5});
        assert!(security(strict, json!({})).refusal(None).is_some());
        let strict = json!({"supplementalGroupsPolicy": "Strict", "runAsGroup": 5});
        assert_eq!(security(strict, json!({})).refusal(None), None);
    }

    #[test]
    fn security_modules_are_parsed_from_docker_security_options() {
        let list = ["name=apparmor", "name=seccomp,profile=default", "name=cgroupns"];
        let found = SecurityModules::of(&list.map(str::to_owned));
        assert_eq!(found, SecurityModules { app_armor: true, ..SecurityModules::default() });
    }

    #[test]
    fn a_node_without_selinux_ignores_the_label() {
        let labelled = security(json!({"seLinuxOptions": {"level": "s0:c0,c1"}}), json!({}));
        assert_eq!(labelled.options(SecurityModules::default(), None), Ok(vec![]));
        assert_eq!(labelled.options(ALL, None).unwrap(), ["label=level:s0:c0,c1"]);
    }
}
