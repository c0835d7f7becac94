//! The annotations that decide when an object starts within a commit and whether it is deleted with
//! its file: mainstay's own, and those of Argo CD, Flux and cli-utils.
//!
//! Sources: argo-cd.readthedocs.io/en/stable/user-guide/sync-waves and sync-options,
//! fluxcd.io/flux/components/kustomize/kustomizations, and `config.kubernetes.io/depends-on` of
//! kubernetes-sigs/cli-utils.

use k8s_openapi::api::{batch::v1::Job, core::v1::Pod};
use model::{GroupKind, Key, Object};

const WAVES: [&str; 2] = ["mainstay.io/wave", "argocd.argoproj.io/sync-wave"];
const DEPENDS_ON: [&str; 2] = ["mainstay.io/depends-on", "config.kubernetes.io/depends-on"];
const HOOKS: [&str; 2] = ["mainstay.io/hook", "argocd.argoproj.io/hook"];
const HOOK_DELETES: [&str; 2] =
    ["mainstay.io/hook-delete-policy", "argocd.argoproj.io/hook-delete-policy"];
/// The annotation that limits a hook to its namespace, with the value `Namespace`.
pub const HOOK_SCOPE: &str = "mainstay.io/hook-scope";
/// The annotation that, with the value `Namespace`, keeps an object's wave and dependencies from
/// blocking other namespaces.
pub const ORDER_SCOPE: &str = "mainstay.io/order-scope";

/// The annotation with the source or unit that may take an object over. Its owner never prunes it.
pub const HAND_OVER_TO: &str = "mainstay.io/hand-over-to";
const HELM_POLICY: &str = "helm.sh/resource-policy";
const HELM_HOOK: &str = "helm.sh/hook";
const HELM_WEIGHT: &str = "helm.sh/hook-weight";
const HELM_DELETE: &str = "helm.sh/hook-delete-policy";
const SYNC_OPTIONS: &str = "argocd.argoproj.io/sync-options";
const PRUNE: &str = "kustomize.toolkit.fluxcd.io/prune";
/// The annotation or label with which an object is recreated when an immutable field changes.
pub const FORCE: &str = "kustomize.toolkit.fluxcd.io/force";
const SSA: &str = "kustomize.toolkit.fluxcd.io/ssa";
const RECONCILE: &str = "kustomize.toolkit.fluxcd.io/reconcile";

/// Maximum number of named dependencies per object; waves are for larger sets.
const AFTER_MAX: usize = 100;

/// Sync options that request the default behavior or have no effect in mainstay.
const WITHOUT_EFFECT: [&str; 7] = [
    "Validate",
    "SkipDryRunOnMissingResource",
    "ServerSideApply",
    "ApplyOutOfSyncOnly",
    "CreateNamespace",
    "FailOnSharedResource",
    "RespectIgnoreDifferences",
];

/// The condition for writing an object.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Apply {
    /// With each commit.
    #[default]
    Always,
    /// Only when the object does not exist.
    IfNotPresent,
    /// Never: another tool manages the object.
    Never,
}

/// The time at which a hook runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum HookPhase {
    /// Before the workloads of its commit.
    PreSync,
    /// Together with the workloads, in the hook's wave.
    Sync,
    /// After the workloads are healthy.
    PostSync,
    /// After the commit has failed.
    SyncFail,
}

impl HookPhase {
    fn parse(text: &str) -> Option<Self> {
        let all = [Self::PreSync, Self::Sync, Self::PostSync, Self::SyncFail];
        all.into_iter().find(|phase| phase.as_str() == text)
    }

    /// The name of the phase: `PreSync`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::PreSync => "PreSync",
            Self::Sync => "Sync",
            Self::PostSync => "PostSync",
            Self::SyncFail => "SyncFail",
        }
    }
}

/// An object that runs once with each commit: a Job or a Pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hook {
    /// The time at which the hook runs.
    pub phase: HookPhase,
    /// Whether the hook is deleted after it succeeded.
    pub delete_succeeded: bool,
    /// Whether the hook is deleted after its failure was reported.
    pub delete_failed: bool,
    /// Whether the hook runs only for changes in its namespace, and affects no other namespace.
    pub is_namespaced: bool,
}

/// The order and handling of an object within its commit, as set by its annotations.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Order {
    /// The wave of the object: it starts when all objects of lower waves are healthy. Defaults to
    /// 0.
    pub wave: i32,
    /// The objects, in any source, that must be healthy first.
    pub after: Vec<Key>,
    /// Whether `wave` and `after` block only objects in the same namespace.
    pub is_namespaced: bool,
    /// Whether the object stays when its file is deleted.
    pub keep: bool,
    /// The condition for writing the object.
    pub apply: Apply,
    /// The hook that the object is, if it is one.
    pub hook: Option<Hook>,
}

impl Order {
    /// Whether an annotation delays the start of the object.
    pub fn is_ordered(&self) -> bool {
        self.wave != 0 || !self.after.is_empty()
    }
}

/// An annotation with an unknown value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OrderFault {
    /// The name of the annotation.
    pub annotation: &'static str,
    /// The error, and the valid values.
    pub message: String,
}

/// The order that an object's annotations set; invalid annotations are ignored.
pub fn order(object: &Object) -> Order {
    read(object).0
}

/// The invalid annotations of an object.
pub fn order_faults(object: &Object) -> Vec<OrderFault> {
    read(object).1
}

/// Whether an object asks to be recreated when a commit changes one of its immutable fields.
pub fn is_forced(object: &Object) -> bool {
    let options = object.annotation(SYNC_OPTIONS).unwrap_or_default();
    let has_option = |wanted: &str| options.split(',').any(|option| option.trim() == wanted);
    let mut of_flux = object.annotation(FORCE).into_iter().chain(label(object, FORCE));
    of_flux.any(|value| value.eq_ignore_ascii_case("enabled"))
        || has_option("Force=true") && has_option("Replace=true")
}

/// The value of one of Flux's labels. A search for its name is far cheaper than decoding the
/// object.
fn label<'a>(object: &'a Object, name: &str) -> Option<&'a str> {
    std::str::from_utf8(object.bytes()).ok().filter(|text| text.contains(name))?;
    object.meta().labels.as_ref()?.get(name).map(String::as_str)
}

fn read(object: &Object) -> (Order, Vec<OrderFault>) {
    let (mut order, mut faults) = (Order::default(), Vec::new());
    let has_label = |name: &str, wanted: &str| {
        label(object, name).is_some_and(|v| v.eq_ignore_ascii_case(wanted))
    };
    order.keep = has_label(PRUNE, "disabled") || object.annotation(HAND_OVER_TO).is_some();
    if has_label(RECONCILE, "disabled") {
        order.apply = Apply::Never;
    }
    if !object.is_annotated() {
        return (order, faults);
    }
    let annotations = |names: [&'static str; 2]| {
        names.into_iter().filter_map(|name| Some((name, object.annotation(name)?)))
    };
    let kind = object.key().kind.kind.as_str();
    let may_be_hook = object.key().is::<Job>() || object.key().is::<Pod>();
    let mut fault = |annotation, message: String| faults.push(OrderFault { annotation, message });
    for (name, text) in annotations(WAVES) {
        match text.trim().parse() {
            Ok(wave) => order.wave = wave,
            Err(_) => fault(
                name,
                format!("{text:?} is not a number; use an integer such as \"1\" or \"-1\""),
            ),
        }
    }
    for (name, text) in annotations(DEPENDS_ON) {
        for one in text.split(',').map(str::trim).filter(|one| !one.is_empty()) {
            match dependency(one) {
                Some(key) if order.after.len() < AFTER_MAX => order.after.push(key),
                Some(_) => {
                    fault(name, format!("lists more than {AFTER_MAX} objects; use waves instead"))
                }
                None => fault(
                    name,
                    format!(
                        "{one:?} is not a valid object reference; use \
                         group/namespaces/namespace/Kind/name \
                         (apps/namespaces/default/Deployment/db), or group/Kind/name for a \
                         cluster-scoped object"
                    ),
                ),
            }
        }
    }
    match object.annotation(ORDER_SCOPE) {
        None | Some("Source") => {}
        Some("Namespace") => order.is_namespaced = true,
        Some(other) => fault(ORDER_SCOPE, format!("{other:?}: must be Source or Namespace")),
    }
    for (name, text) in annotations(HOOKS) {
        match (text.trim(), HookPhase::parse(text.trim())) {
            ("Skip", _) => order.apply = Apply::Never,
            // Argo CD needs the annotation on what a hook uses. Here, all objects of a commit exist
            // before its first hook starts.
            (_, Some(_)) if name == HOOKS[1] && !crate::is_workload(object.key()) => {}
            (_, Some(_)) if !may_be_hook => {
                fault(
                    name,
                    format!(
                        "a hook must be a Job or a Pod; remove the annotation from this {kind}"
                    ),
                );
            }
            (_, Some(phase)) => order.hook = Some(hook(phase)),
            _ => {
                let text = format!("{text:?}: must be PreSync, Sync, PostSync, SyncFail or Skip");
                fault(name, text);
            }
        }
    }
    if let Some(text) = object.annotation(HELM_HOOK).filter(|_| may_be_hook) {
        match helm_phase(text) {
            // The commit has chosen between the phases for an installation and an upgrade.
            Some(_) if order.hook.is_some() && super::helm::release_of(object).is_some() => {}
            Some(phase) => order.hook = Some(hook(phase)),
            // Hooks that never run here: tests, and hooks for the removal of a chart.
            None => order.apply = Apply::Never,
        }
        if let Some(weight) = object.annotation(HELM_WEIGHT).and_then(|w| w.trim().parse().ok()) {
            order.wave = weight;
        }
    }
    if let Some(hook) = &mut order.hook {
        match object.annotation(HOOK_SCOPE) {
            None | Some("Source") => {}
            Some("Namespace") => hook.is_namespaced = true,
            Some(other) => fault(HOOK_SCOPE, format!("{other:?}: must be Source or Namespace")),
        }
        let helm = object.annotation(HELM_DELETE).map(|text| (HELM_DELETE, text));
        let all = annotations(HOOK_DELETES).chain(helm).flat_map(|(name, text)| {
            text.split(',').map(move |one| (name, one.trim())).filter(|(_, one)| !one.is_empty())
        });
        for (name, one) in all {
            match one {
                "HookSucceeded" | "hook-succeeded" => hook.delete_succeeded = true,
                "HookFailed" | "hook-failed" => hook.delete_failed = true,
                // Each commit creates the hook again in any case.
                "BeforeHookCreation" | "before-hook-creation" => {}
                _ => fault(
                    name,
                    format!("{one:?}: must be HookSucceeded, HookFailed or BeforeHookCreation"),
                ),
            }
        }
    }
    let options = object.annotation(SYNC_OPTIONS).unwrap_or_default().split(',').map(str::trim);
    for option in options.filter(|option| !option.is_empty()) {
        match option.split_once('=') {
            Some(("Prune" | "Delete", "false" | "confirm")) => order.keep = true,
            Some(
                ("Prune" | "Delete" | "PruneLast", "true" | "false") | ("Replace" | "Force", _),
            ) => {}
            Some((known, _)) if WITHOUT_EFFECT.contains(&known) => {}
            _ => fault(SYNC_OPTIONS, format!("unknown option {option:?}; remove it")),
        }
    }
    let mut choice = |name: &'static str, known: &[&str]| {
        let text = object.annotation(name)?;
        if known.contains(&text) {
            return Some(text);
        }
        fault(name, format!("{text:?}: supported values: {}", known.join(", ")));
        None
    };
    order.keep |= choice(PRUNE, &["disabled", "enabled"]) == Some("disabled");
    // Helm ignores other values, and charts contain some.
    order.keep |=
        object.annotation(HELM_POLICY).is_some_and(|p| p.trim().eq_ignore_ascii_case("keep"));
    match choice(SSA, &["Override", "Merge", "IfNotPresent", "Ignore"]) {
        Some("IfNotPresent") => order.apply = Apply::IfNotPresent,
        Some("Ignore") => order.apply = Apply::Never,
        _ => {}
    }
    if choice(RECONCILE, &["disabled", "enabled"]) == Some("disabled") {
        order.apply = Apply::Never;
    }
    order.after.sort();
    order.after.dedup();
    (order, faults)
}

fn hook(phase: HookPhase) -> Hook {
    Hook { phase, delete_succeeded: false, delete_failed: false, is_namespaced: false }
}

/// Helm's names for the phases: `pre-install,pre-upgrade`.
fn helm_phase(text: &str) -> Option<HookPhase> {
    text.split(',').find_map(|word| match word.trim() {
        "pre-install" | "pre-upgrade" => Some(HookPhase::PreSync),
        "post-install" | "post-upgrade" => Some(HookPhase::PostSync),
        _ => None,
    })
}

/// `apps/namespaces/default/Deployment/db`, `/namespaces/default/Pod/db`,
/// `rbac.authorization.k8s.io/ClusterRole/admin`.
fn dependency(text: &str) -> Option<Key> {
    let parts: Vec<&str> = text.split('/').collect();
    let (group, namespace, kind, name) = match parts.as_slice() {
        [group, "namespaces", namespace, kind, name] if !namespace.is_empty() => {
            (*group, *namespace, *kind, *name)
        }
        [group, kind, name] => (*group, "", *kind, *name),
        _ => return None,
    };
    let named = !kind.is_empty() && !name.is_empty();
    named.then(|| Key::new(GroupKind::new(group, kind), namespace, name))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use serde_json::json;

    use super::*;

    fn check(annotations: &[(&str, &str)], expect: &Expect) {
        check_kind(("v1", "ConfigMap"), annotations, expect);
    }

    fn check_kind((version, kind): (&str, &str), annotations: &[(&str, &str)], expect: &Expect) {
        let annotations: std::collections::BTreeMap<_, _> = annotations.iter().copied().collect();
        let object = Object::from_value(&json!({
            "apiVersion": version, "kind": kind,
            "metadata": { "name": "c", "namespace": "default", "annotations": annotations },
        }))
        .unwrap();
        let Order { wave, after, keep, apply, hook, .. } = order(&object);
        let after: Vec<String> = after.iter().map(ToString::to_string).collect();
        let mut text = format!("wave {wave}, after {after:?}, keep {keep}, {apply:?}\n");
        if let Some(Hook { phase, delete_succeeded, delete_failed, .. }) = hook {
            text += &format!("{phase:?}, goes {delete_succeeded} {delete_failed}\n");
        }
        for OrderFault { annotation, message } in order_faults(&object) {
            text += &format!("{annotation}: {message}\n");
        }
        expect.assert_eq(&text);
    }

    #[test]
    fn argo_cd_flux_and_kpt_annotations_are_parsed() {
        check(
            &[],
            &expect![[r#"
            wave 0, after [], keep false, Always
        "#]],
        );
        check(
            &[
                ("argocd.argoproj.io/sync-wave", "-5"),
                ("argocd.argoproj.io/sync-options", "Prune=false,ServerSideApply=true"),
            ],
            &expect![[r#"
                wave -5, after [], keep true, Always
            "#]],
        );
        check(
            &[(
                "config.kubernetes.io/depends-on",
                "apps/namespaces/default/Deployment/db, /namespaces/x/Pod/p,/Namespace/x",
            )],
            &expect![[r#"
                wave 0, after ["Deployment default/db", "Namespace x", "Pod x/p"], keep false, Always
            "#]],
        );
        check(
            &[
                ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
                ("kustomize.toolkit.fluxcd.io/ssa", "IfNotPresent"),
            ],
            &expect![[r#"
                wave 0, after [], keep true, IfNotPresent
            "#]],
        );
        check(
            &[("kustomize.toolkit.fluxcd.io/reconcile", "disabled")],
            &expect![[r#"
            wave 0, after [], keep false, Never
        "#]],
        );
        check(
            &[("argocd.argoproj.io/hook", "Skip")],
            &expect![[r#"
            wave 0, after [], keep false, Never
        "#]],
        );
    }

    #[test]
    fn jobs_and_pods_may_be_hooks() {
        let job = ("batch/v1", "Job");
        check_kind(
            job,
            &[
                ("argocd.argoproj.io/hook", "PreSync"),
                ("argocd.argoproj.io/hook-delete-policy", "HookSucceeded, BeforeHookCreation"),
                ("argocd.argoproj.io/sync-wave", "-1"),
            ],
            &expect![[r#"
                wave -1, after [], keep false, Always
                PreSync, goes true false
            "#]],
        );
        check_kind(
            ("v1", "Pod"),
            &[
                ("helm.sh/hook", "post-install,post-upgrade"),
                ("helm.sh/hook-weight", "5"),
                ("helm.sh/hook-delete-policy", "hook-failed"),
            ],
            &expect![[r#"
                wave 5, after [], keep false, Always
                PostSync, goes false true
            "#]],
        );
        check_kind(
            job,
            &[("helm.sh/hook", "test")],
            &expect![[r#"
                wave 0, after [], keep false, Never
            "#]],
        );
        check_kind(
            job,
            &[("mainstay.io/hook", "Before"), ("helm.sh/hook", "pre-upgrade")],
            &expect![[r#"
                wave 0, after [], keep false, Always
                PreSync, goes false false
                mainstay.io/hook: "Before": must be PreSync, Sync, PostSync, SyncFail or Skip
            "#]],
        );
    }

    #[test]
    fn invalid_ordering_annotations_are_reported() {
        check(
            &[
                ("mainstay.io/wave", "first"),
                ("mainstay.io/depends-on", "Deployment/db"),
                ("mainstay.io/hook", "PreSync"),
                ("argocd.argoproj.io/hook", "PreSync"),
                ("argocd.argoproj.io/sync-options", "Prune=maybe"),
                ("kustomize.toolkit.fluxcd.io/ssa", "Sometimes"),
            ],
            &expect![[r#"
                wave 0, after [], keep false, Always
                mainstay.io/wave: "first" is not a number; use an integer such as "1" or "-1"
                mainstay.io/depends-on: "Deployment/db" is not a valid object reference; use group/namespaces/namespace/Kind/name (apps/namespaces/default/Deployment/db), or group/Kind/name for a cluster-scoped object
                mainstay.io/hook: a hook must be a Job or a Pod; remove the annotation from this ConfigMap
                argocd.argoproj.io/sync-options: unknown option "Prune=maybe"; remove it
                kustomize.toolkit.fluxcd.io/ssa: "Sometimes": supported values: Override, Merge, IfNotPresent, Ignore
            "#]],
        );
    }
}
