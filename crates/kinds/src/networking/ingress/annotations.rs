//! Reads the annotations of an Ingress, and tracks those that cannot be honored.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::networking::v1::Ingress;

/// The prefix of the annotations that are read.
pub(crate) const PREFIX: &str = "nginx.ingress.kubernetes.io/";

/// The annotation that lists annotations which the author knows to have no effect.
pub const IGNORED_ANNOTATIONS: &str = "mainstay.io/ignore-annotations";

/// The domains of the annotations of ingress controllers, each with its subdomains.
const CONTROLLERS: [&str; 13] = [
    "apisix.apache.org",
    "f5.com",
    "haproxy-ingress.github.io",
    "haproxy.com",
    "haproxy.org",
    "ingress.cilium.io",
    "ingress.kubernetes.io",
    "ingress.pomerium.io",
    "konghq.com",
    "nginx.com",
    "nginx.org",
    "projectcontour.io",
    "traefik.io",
];

/// Access rules that are recognized under any prefix, such as a mistyped one or a custom one
/// configured in ingress-nginx.
const RULES: [&str; 8] = [
    "allowlist-source-range",
    "auth-secret",
    "auth-tls-secret",
    "auth-tls-verify-client",
    "auth-type",
    "auth-url",
    "denylist-source-range",
    "whitelist-source-range",
];

/// Whether an annotation is meant for an ingress controller.
pub(crate) fn is_for_proxy(name: &str) -> bool {
    let Some((domain, own)) = name.split_once('/') else {
        return name.starts_with("traefik.") || RULES.contains(&name);
    };
    let is_below = |controller: &&str| {
        domain.strip_suffix(controller).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
    };
    RULES.contains(&own) || CONTROLLERS.iter().any(is_below)
}

/// The annotations of an Ingress while they are read. Methods take names without [`PREFIX`].
pub(crate) struct Annotations<'a> {
    /// The namespace of the Ingress.
    pub(crate) namespace: &'a str,
    /// By full name; without empty and ignored annotations.
    values: BTreeMap<&'a str, &'a str>,
    /// The names that were looked up.
    known: Vec<&'static str>,
    /// The annotations that are ignored for their value, by full name, each with the reason.
    pub(crate) invalid: Vec<(String, String)>,
    /// The access rules that cannot be enforced, by full name, each with the reason.
    pub(crate) unenforced: Vec<(String, String)>,
}

impl<'a> Annotations<'a> {
    pub(crate) fn of(ingress: &'a Ingress) -> Self {
        let all = ingress.metadata.annotations.iter().flatten();
        let mut values: BTreeMap<_, _> = all.map(|(n, value)| (n.as_str(), value.trim())).collect();
        let ignored = values.get(IGNORED_ANNOTATIONS).copied().unwrap_or_default();
        let ignored: BTreeSet<&str> = ignored.split(',').map(str::trim).collect();
        values.retain(|name, _| !ignored.contains(name));
        // Charts render empty values for unused rules, so these do not deny any requests.
        let is_rule = |name: &str| name.strip_prefix(PREFIX).is_some_and(|n| RULES.contains(&n));
        let empty = values.iter().filter(|(name, value)| value.is_empty() && is_rule(name));
        let why = "is empty and does not restrict access";
        let invalid = empty.map(|(name, _)| ((*name).to_owned(), why.to_owned())).collect();
        values.retain(|_, value| !value.is_empty());
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        Self { namespace, values, known: Vec::new(), invalid, unenforced: Vec::new() }
    }

    /// The annotations that were not looked up, by full name.
    pub(crate) fn unread(&self) -> impl Iterator<Item = (&'a str, &'a str)> {
        let is_known =
            |name: &str| name.strip_prefix(PREFIX).is_some_and(|n| self.known.contains(&n));
        self.values.iter().map(|(name, value)| (*name, *value)).filter(move |(n, _)| !is_known(n))
    }

    pub(crate) fn text(&mut self, name: &'static str) -> Option<&'a str> {
        self.known.push(name);
        let mut all = self.values.iter();
        all.find_map(|(full, value)| (full.strip_prefix(PREFIX) == Some(name)).then_some(*value))
    }

    pub(crate) fn owned(&mut self, name: &'static str) -> Option<String> {
        self.text(name).map(str::to_owned)
    }

    /// The value of an annotation, parsed by `read`. An invalid value is ignored, and recorded with
    /// `wanted`, the expected form.
    pub(crate) fn read<T>(
        &mut self,
        name: &'static str,
        wanted: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.text(name)?;
        let found = read(text);
        if found.is_none() {
            let why = format!("{text:?} is not {wanted} and is ignored");
            self.invalid.push((format!("{PREFIX}{name}"), why));
        }
        found
    }

    /// As [`read`](Self::read), for an access rule: an invalid value makes the Ingress fail closed.
    pub(crate) fn rule<T>(
        &mut self,
        name: &'static str,
        wanted: &str,
        read: impl Fn(&str) -> Option<T>,
    ) -> Option<T> {
        let text = self.text(name)?;
        let found = read(text);
        if found.is_none() {
            self.close(name, format!("{text:?} is not {wanted}"));
        }
        found
    }

    /// Records that an access rule cannot be enforced.
    pub(crate) fn close(&mut self, name: &str, why: String) {
        self.unenforced.push((format!("{PREFIX}{name}"), why));
    }

    pub(crate) fn flag(&mut self, name: &'static str) -> Option<bool> {
        self.read(name, "true or false", |text| text.to_ascii_lowercase().parse().ok())
    }

    pub(crate) fn number(&mut self, name: &'static str) -> Option<u64> {
        self.read(name, "a number", |text| text.parse().ok())
    }

    /// A positive number of seconds: zero would time out every request immediately.
    pub(crate) fn seconds(&mut self, name: &'static str, usual: u64) -> u64 {
        let seconds = |text: &str| text.strip_suffix('s').unwrap_or(text).parse::<u32>().ok();
        let read = |text: &str| seconds(text).filter(|seconds| *seconds > 0);
        self.read(name, "a number of seconds", read).map_or(usual, u64::from)
    }
}
