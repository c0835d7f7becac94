//! One write of one object, for policies and webhooks, and the check whether their rules apply to
//! it.

use std::collections::BTreeMap;

use k8s_openapi::{
    api::{
        admissionregistration::v1::{MatchResources, NamedRuleWithOperations},
        core::v1::Namespace,
    },
    apimachinery::pkg::apis::meta::v1::LabelSelector,
};
use kinds::{KindInfo, Sight};
use model::{Key, Object, Selector};
use serde_json::{Value, json};
use state::View;

/// One write of one object, with its user.
#[derive(Clone, Copy, Debug)]
pub struct Write<'a> {
    /// The cluster.
    pub view: &'a View,
    /// The kind of the object.
    pub info: &'a KindInfo,
    /// The group and version in which the user sends the object (`apps/v1`).
    pub api_version: &'a str,
    /// The subresource (`status`); empty for the object itself.
    pub subresource: &'a str,
    /// The object before the write; `None` when it is new.
    pub old: Option<&'a Object>,
    /// The object after the write; `None` when it is deleted.
    pub new: Option<&'a Object>,
    /// The options of a connection to the object (`PodExecOptions`), which changes nothing.
    pub connection: Option<&'a Value>,
    /// The user who writes.
    pub writer: Writer<'a>,
    /// Whether the write is only checked and not stored.
    pub dry_run: bool,
}

/// The user of a write.
#[derive(Clone, Copy, Debug)]
pub struct Writer<'a> {
    /// The user's name (`jane`).
    pub name: &'a str,
    /// An id that distinguishes users with the same name.
    pub uid: &'a str,
    /// The groups of the user.
    pub groups: &'a [String],
    /// Additional attributes of the user.
    pub extra: &'a BTreeMap<String, Vec<String>>,
}

/// A write with the values that rules use, computed once for all rules.
pub(crate) struct Scene<'a> {
    pub(crate) write: &'a Write<'a>,
    /// The object before and after the write, as stored.
    pub(crate) old: Option<Value>,
    pub(crate) new: Option<Value>,
    pub(crate) request: Value,
    namespace: Option<&'a Object>,
    namespace_value: Option<Value>,
}

impl<'a> Scene<'a> {
    pub(crate) fn of(write: &'a Write<'a>) -> Self {
        let value = |object: Option<&Object>| object.map(Object::value);
        let namespace = write.key().filter(|key| !key.namespace.is_empty());
        let namespace =
            namespace.and_then(|key| write.view.object(&Key::of::<Namespace>("", &key.namespace)));
        let (old, new) = match write.connection {
            Some(options) => (None, Some(options.clone())),
            None => (value(write.old), value(write.new)),
        };
        Self {
            old,
            new,
            request: write.request(),
            namespace_value: value(namespace),
            namespace,
            write,
        }
    }

    /// The values for rules in CEL.
    pub(crate) fn sight<'s>(&'s self, params: Option<&'s Value>) -> Sight<'s> {
        Sight {
            object: self.new.as_ref(),
            old_object: self.old.as_ref(),
            request: &self.request,
            params,
            namespace: self.namespace_value.as_ref(),
        }
    }

    pub(crate) fn is_matched(&self, of: &MatchResources) -> bool {
        let any = |rules: &Option<Vec<NamedRuleWithOperations>>| {
            rules.iter().flatten().any(|rule| self.shape(rule, of).is_some())
        };
        // A binding may leave the choice of resources to its policy.
        let included =
            of.resource_rules.as_ref().is_none_or(Vec::is_empty) || any(&of.resource_rules);
        included && !any(&of.exclude_resource_rules) && self.is_selected(of)
    }

    /// Whether the selectors match the object and its namespace.
    pub(crate) fn is_selected(&self, of: &MatchResources) -> bool {
        let write = self.write;
        let in_namespace = of.namespace_selector.as_ref().is_none_or(|selector| {
            let is_namespace = write.info.kind == "Namespace" && write.info.group.is_empty();
            match (self.namespace, is_namespace) {
                (Some(namespace), _) => selects(selector, namespace),
                (None, true) => write.object().is_some_and(|object| selects(selector, object)),
                // Namespace selectors do not restrict objects without a namespace.
                (None, false) => true,
            }
        });
        let objects = [write.new, write.old].into_iter().filter(|_| write.connection.is_none());
        let of_object = of.object_selector.as_ref().is_none_or(|selector| {
            let is_any = Selector::from_label_selector(selector).is_ok_and(|s| s.is_empty());
            is_any || objects.flatten().any(|object| selects(selector, object))
        });
        in_namespace && of_object
    }

    /// The group and version with which a rule applies to the object; `None` when the rule does not
    /// apply.
    pub(crate) fn shape(
        &self,
        rule: &NamedRuleWithOperations,
        of: &MatchResources,
    ) -> Option<(&'a str, &'a str)> {
        let info = self.write.info;
        let has = |list: &Option<Vec<String>>, wanted: &str| {
            list.iter().flatten().any(|one| one == "*" || one == wanted)
        };
        let scope = match rule.scope.as_deref() {
            Some("Cluster") => !info.namespaced,
            Some("Namespaced") => info.namespaced,
            _ => true,
        };
        let name = self.write.key().map(|key| key.name.as_str()).unwrap_or_default();
        let names = rule.resource_names.as_deref().unwrap_or_default();
        let is_about = scope
            && (names.is_empty() || names.iter().any(|one| one == name))
            && has(&rule.operations, self.write.operation())
            && rule.resources.iter().flatten().any(|one| self.is_named(one));
        // A rule for one version also applies to the same objects in another version.
        let exact = of.match_policy.as_deref() == Some("Exact");
        let mut shapes = self.write.shapes().take(if exact { 1 } else { usize::MAX });
        let is_at = |(group, version): &(&str, &str)| {
            has(&rule.api_groups, group) && has(&rule.api_versions, version)
        };
        shapes.find(is_at).filter(|_| is_about)
    }

    /// Whether a rule names the resource: `pods`, `pods/status`, `*/status`, `pods/*`, `*`, `*/*`.
    fn is_named(&self, resource: &str) -> bool {
        let (plural, subresource) = resource.split_once('/').unwrap_or((resource, ""));
        (plural == "*" || plural == self.write.info.plural)
            && (subresource == self.write.subresource || subresource == "*")
    }
}

/// Whether a selector matches an object.
pub(crate) fn selects(selector: &LabelSelector, object: &Object) -> bool {
    let labels = object.meta().labels.as_ref();
    Selector::from_label_selector(selector).is_ok_and(|selector| selector.matches(labels))
}

impl<'a> Write<'a> {
    fn object(&self) -> Option<&'a Object> {
        self.new.or(self.old)
    }

    pub(crate) fn key(&self) -> Option<&'a Key> {
        self.object().map(Object::key)
    }

    pub(crate) fn operation(&self) -> &'static str {
        match (self.old, self.new) {
            _ if self.connection.is_some() => "CONNECT",
            (_, None) => "DELETE",
            (None, Some(_)) => "CREATE",
            (Some(_), Some(_)) => "UPDATE",
        }
    }

    /// The groups and versions in which the kind is served, starting with the version of the
    /// request.
    fn shapes(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let Self { info, api_version, .. } = *self;
        let stored = (info.group.as_str(), info.version.as_str(), info.api_version.as_str());
        let others = info.also.iter();
        let others = others.map(|o| (o.group.as_str(), o.version.as_str(), o.api_version.as_str()));
        let all = [stored].into_iter().chain(others);
        let is_spoken = move |of: &(&str, &str, &str)| of.2 == api_version;
        let first = all.clone().find(is_spoken);
        let rest = all.filter(move |of| !is_spoken(of));
        first.into_iter().chain(rest).map(|(group, version, _)| (group, version))
    }

    fn request(&self) -> Value {
        let Self { info, writer, .. } = self;
        let (group, version) = self.shapes().next().unwrap_or_default();
        let kind = json!({ "group": group, "version": version, "kind": info.kind.as_str() });
        let resource =
            json!({ "group": group, "version": version, "resource": info.plural.as_str() });
        let of_key = |part: fn(&Key) -> String| self.key().map(part).unwrap_or_default();
        json!({
            "uid": "",
            "kind": kind,
            "resource": resource,
            "subResource": self.subresource,
            "requestKind": kind,
            "requestResource": resource,
            "requestSubResource": self.subresource,
            "name": of_key(|key| key.name.to_string()),
            "namespace": of_key(|key| key.namespace.to_string()),
            "operation": self.operation(),
            "userInfo": {
                "username": writer.name, "uid": writer.uid, "groups": writer.groups,
                "extra": writer.extra,
            },
            "dryRun": self.dry_run,
            "options": {},
        })
    }
}
