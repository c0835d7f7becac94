//! The operations of each path, as values for both versions of OpenAPI.

use kinds::{Definitions, KindInfo, PatchForm, Subresource, VirtualResource};
use smol_str::SmolStr;

/// One path, with its operations.
#[derive(Clone, Debug)]
pub(super) struct Route {
    /// `/apis/apps/v1/namespaces/{namespace}/deployments/{name}`
    pub(super) path: String,
    /// The parameters in braces.
    pub(super) parameters: Vec<&'static str>,
    pub(super) operations: Vec<Operation>,
}

/// One method of one path.
#[derive(Clone, Debug)]
pub(super) struct Operation {
    /// `get`
    pub(super) method: &'static str,
    /// `readAppsV1NamespacedDeployment`
    pub(super) id: String,
    /// `apps_v1`
    pub(super) tag: String,
    pub(super) description: String,
    /// The verb in `x-kubernetes-action`.
    pub(super) action: &'static str,
    /// Group, version and kind of the object.
    pub(super) about: (String, String, String),
    /// Query parameters by name.
    pub(super) query: Vec<&'static str>,
    /// The definition of the body.
    pub(super) body: Option<String>,
    /// The content types of a patch.
    pub(super) patches: &'static [PatchForm],
    /// The definition of the response; `None` for plain text.
    pub(super) answer: Option<String>,
    /// The HTTP codes of success.
    pub(super) codes: &'static [u16],
}

/// A query or path parameter.
pub(super) struct Parameter {
    pub(super) name: &'static str,
    pub(super) kind: &'static str,
    pub(super) description: &'static str,
}

const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";
const LIST: [&str; 10] = [
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];
const WRITE: [&str; 3] = ["dryRun", "fieldManager", "fieldValidation"];
const DELETE: [&str; 4] = ["dryRun", "gracePeriodSeconds", "orphanDependents", "propagationPolicy"];

/// A group and version at which a kind is served.
#[derive(Clone, Debug)]
pub(super) struct GroupVersion {
    group: String,
    version: String,
    api_version: String,
}

impl GroupVersion {
    /// All groups and versions at which a kind is served.
    pub(super) fn all(info: &KindInfo) -> Vec<Self> {
        let of = |(group, version, api_version): (&SmolStr, &SmolStr, &SmolStr)| Self {
            group: group.to_string(),
            version: version.to_string(),
            api_version: api_version.to_string(),
        };
        info.group_versions().map(of).collect()
    }

    /// The group and version of a resource that is not stored.
    pub(super) fn of(answered: &VirtualResource) -> Self {
        Self {
            group: answered.group.to_owned(),
            version: answered.version.to_owned(),
            api_version: answered.api_version(),
        }
    }

    /// `apis/apps/v1`
    pub(super) fn base(&self) -> String {
        let start = if self.group.is_empty() { "api" } else { "apis" };
        format!("{start}/{}", self.api_version)
    }
}

/// All paths of a kind at one group and version.
pub(super) fn of_kind(info: &KindInfo, at: GroupVersion, definitions: &Definitions) -> Vec<Route> {
    let subresources = info.subresources(&at.api_version);
    let maker = Maker { names: Names::of_kind(info, &at.api_version), at, definitions };
    let mut routes = maker.main();
    for subresource in &subresources {
        routes.push(maker.subresource(subresource));
        if subresource.name == "proxy" {
            routes.push(maker.proxy_path(subresource));
        }
    }
    routes
}

/// All paths of a virtual resource.
pub(super) fn of_virtual(of: &VirtualResource, definitions: &Definitions) -> Vec<Route> {
    Maker { names: Names::of_virtual(of), at: GroupVersion::of(of), definitions }.main()
}

/// The names and the verbs of a resource.
struct Names {
    kind: String,
    list_kind: String,
    plural: String,
    namespaced: bool,
    verbs: &'static [&'static str],
    patches: &'static [PatchForm],
    delete_gives_object: bool,
}

impl Names {
    fn of_kind(info: &KindInfo, api_version: &str) -> Self {
        Self {
            kind: info.kind.to_string(),
            list_kind: info.list_kind.to_string(),
            plural: info.plural.to_string(),
            namespaced: info.namespaced,
            verbs: info.verbs(),
            patches: info.patches(api_version),
            delete_gives_object: info.delete_gives_object(),
        }
    }

    fn of_virtual(of: &VirtualResource) -> Self {
        Self {
            kind: of.kind.to_owned(),
            list_kind: of.list_kind().unwrap_or_default(),
            plural: of.plural.to_owned(),
            namespaced: of.namespaced,
            verbs: of.verbs,
            patches: &[],
            delete_gives_object: false,
        }
    }
}

/// Builds the paths of one resource.
struct Maker<'a> {
    names: Names,
    at: GroupVersion,
    definitions: &'a Definitions,
}

impl Maker<'_> {
    /// The paths of the objects themselves that have at least one operation.
    fn main(&self) -> Vec<Route> {
        let mut routes = vec![self.collection(), self.object()];
        if self.names.namespaced {
            routes.push(self.all_namespaces());
        }
        routes.retain(|route| !route.operations.is_empty());
        routes
    }

    fn base(&self) -> String {
        format!("/{}", self.at.base())
    }

    fn collection(&self) -> Route {
        let (path, parameters) = match self.names.namespaced {
            true => (format!("{}/namespaces/{{namespace}}", self.base()), vec!["namespace"]),
            false => (self.base(), vec![]),
        };
        let operations = self.operations(&["list", "create", "deletecollection"]);
        Route { path: format!("{path}/{}", self.names.plural), parameters, operations }
    }

    fn object(&self) -> Route {
        let Route { path, mut parameters, .. } = self.collection();
        parameters.insert(0, "name");
        let operations = self.operations(&["get", "update", "patch", "delete"]);
        Route { path: format!("{path}/{{name}}"), parameters, operations }
    }

    fn all_namespaces(&self) -> Route {
        let mut operations = self.operations(&["list"]);
        let id = format!("list{}{}ForAllNamespaces", self.group_version(), self.names.kind);
        operations.iter_mut().for_each(|list| list.id.clone_from(&id));
        let path = format!("{}/{}", self.base(), self.names.plural);
        Route { path, parameters: vec![], operations }
    }

    fn subresource(&self, sub: &Subresource) -> Route {
        let Route { path, parameters, .. } = self.object();
        let operations = sub.verbs.iter().map(|verb| self.below(verb, sub)).collect();
        Route { path: format!("{path}/{}", sub.name), parameters, operations }
    }

    /// The path with a further path behind `/proxy`, which has its own operations.
    fn proxy_path(&self, sub: &Subresource) -> Route {
        let Route { path, mut parameters, mut operations } = self.subresource(sub);
        parameters.push("path");
        operations.iter_mut().for_each(|operation| operation.id += "WithPath");
        Route { path: format!("{path}/{{path}}"), parameters, operations }
    }

    /// The verbs of the kind among `verbs`.
    fn operations(&self, verbs: &[&'static str]) -> Vec<Operation> {
        let has = |verb: &&&'static str| self.names.verbs.contains(verb);
        verbs.iter().filter(has).map(|verb| self.operation(verb)).collect()
    }

    fn operation(&self, verb: &'static str) -> Operation {
        let (own, list) = (self.definition(&self.names.kind), self.definition_of_list());
        let status = Some(format!("{META}.Status"));
        let options = Some(format!("{META}.DeleteOptions"));
        let shape = OperationForm::of(verb);
        let (body, answer) = match verb {
            "list" => (None, list),
            "create" | "update" => (own.clone(), own),
            "patch" => (Some(format!("{META}.Patch")), own),
            "delete" if self.names.delete_gives_object => (options, own),
            "delete" | "deletecollection" => (options, status),
            _ => (None, own),
        };
        let word = shape.word.replace('+', &self.group_version());
        let scope = scope(&self.names);
        Operation {
            method: shape.method,
            id: format!("{word}{scope}{}", self.names.kind),
            tag: self.tag(),
            description: format!("{} {}.", shape.says, self.names.kind),
            action: shape.action,
            about: self.about(&self.names.kind, None),
            query: self.query(verb, shape.query),
            body,
            patches: self.names.patches,
            answer,
            codes: shape.codes,
        }
    }

    /// The query parameters of a verb. Lists of measurements accept selectors and no other options.
    fn query(&self, verb: &str, all: Vec<&'static str>) -> Vec<&'static str> {
        const NARROWING: [&str; 2] = ["fieldSelector", "labelSelector"];
        let measured = verb == "list" && !self.names.verbs.contains(&"watch");
        all.into_iter().filter(|name| !measured || NARROWING.contains(name)).collect()
    }

    /// An operation on a subresource.
    fn below(&self, verb: &'static str, sub: &Subresource) -> Operation {
        let streams = sub.kind.ends_with("Options");
        let shape = OperationForm::of(verb);
        let own = self.definition_of(sub);
        let mut made = self.operation(verb);
        made.about = self.about(&sub.kind, sub.group_version);
        made.id += &capital(sub.name);
        made.description = format!("{} the {} of a {}.", shape.says, sub.name, self.names.kind);
        made.answer = own.clone();
        match verb {
            "create" | "update" => made.body = own,
            "patch" => made.body = Some(format!("{META}.Patch")),
            _ => made.body = None,
        }
        if streams {
            made.action = "connect";
            let method = capital(made.method);
            let (group, scope) = (self.group_version(), scope(&self.names));
            let end = format!("{}{}", self.names.kind, capital(sub.name));
            made.id = format!("connect{group}{method}{scope}{end}");
            (made.body, made.answer) = (None, None);
        }
        if streams || sub.name == "log" {
            made.query = stream_query(sub.name).to_vec();
        }
        if sub.name == "log" {
            made.answer = None;
        }
        made
    }

    fn definition(&self, kind: &str) -> Option<String> {
        self.definitions.name_of(&self.at.api_version, kind).map(str::to_owned)
    }

    fn definition_of_list(&self) -> Option<String> {
        self.definition(&self.names.list_kind)
    }

    fn definition_of(&self, sub: &Subresource) -> Option<String> {
        let Some((group, version)) = sub.group_version else { return self.definition(&sub.kind) };
        let found = self.definitions.name_of(&format!("{group}/{version}"), &sub.kind);
        found.map(str::to_owned)
    }

    fn about(&self, kind: &str, other: Option<(&str, &str)>) -> (String, String, String) {
        let (group, version) = other.unwrap_or((&self.at.group, &self.at.version));
        (group.to_owned(), version.to_owned(), kind.to_owned())
    }

    /// `AppsV1`, `CoreV1`, `RbacAuthorizationV1`
    fn group_version(&self) -> String {
        let group = match self.at.group.as_str() {
            "" => "core",
            group => group.strip_suffix(".k8s.io").unwrap_or(group),
        };
        let words = group.split(['.', '-']).map(capital);
        format!("{}{}", words.collect::<String>(), capital(&self.at.version))
    }

    /// `apps_v1`
    fn tag(&self) -> String {
        let group = match self.at.group.as_str() {
            "" => "core",
            group => group.strip_suffix(".k8s.io").unwrap_or(group),
        };
        format!("{}_{}", group.replace(['.', '-'], "_"), self.at.version)
    }
}

fn scope(names: &Names) -> &'static str {
    if names.namespaced { "Namespaced" } else { "" }
}

/// The fields that all operations of one verb share.
struct OperationForm {
    method: &'static str,
    /// The id prefix; `+` marks where the group and version go.
    word: &'static str,
    action: &'static str,
    says: &'static str,
    query: Vec<&'static str>,
    codes: &'static [u16],
}

impl OperationForm {
    fn of(verb: &str) -> Self {
        let (method, word, action, says, codes): (_, _, _, _, &'static [u16]) = match verb {
            "list" => ("get", "list+", "list", "Lists or watches objects of kind", &[200]),
            "create" => ("post", "create+", "post", "Creates", &[200, 201, 202]),
            "update" => ("put", "replace+", "put", "Replaces", &[200, 201]),
            "patch" => ("patch", "patch+", "patch", "Partially updates", &[200, 201]),
            "delete" => ("delete", "delete+", "delete", "Deletes", &[200, 202]),
            "deletecollection" => (
                "delete",
                "delete+Collection",
                "deletecollection",
                "Deletes every selected object of kind",
                &[200],
            ),
            _ => ("get", "read+", "get", "Reads", &[200]),
        };
        let query = match verb {
            "list" => LIST.to_vec(),
            "create" | "update" => WRITE.to_vec(),
            "patch" => [&WRITE[..], &["force"]].concat(),
            "delete" => DELETE.to_vec(),
            "deletecollection" => [&LIST[1..], &DELETE].concat(),
            _ => vec![],
        };
        let query = query.into_iter().filter(|name| verb != "deletecollection" || *name != "watch");
        Self { method, word, action, says, query: query.collect(), codes }
    }
}

/// `deployments` → `Deployments`
fn capital(word: &str) -> String {
    let mut letters = word.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

fn stream_query(sub: &str) -> &'static [&'static str] {
    match sub {
        "attach" => &["container", "stderr", "stdin", "stdout", "tty"],
        "exec" => &["command", "container", "stderr", "stdin", "stdout", "tty"],
        "portforward" => &["ports"],
        "proxy" => &["path"],
        "log" => &[
            "container",
            "follow",
            "insecureSkipTLSVerifyBackend",
            "limitBytes",
            "previous",
            "sinceSeconds",
            "sinceTime",
            "stream",
            "tailLines",
            "timestamps",
        ],
        _ => &[],
    }
}

/// A parameter by its name.
pub(super) fn parameter(name: &str) -> Option<&'static Parameter> {
    PARAMETERS.iter().find(|parameter| parameter.name == name)
}

const fn text(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, kind: "string", description }
}
const fn flag(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, kind: "boolean", description }
}
const fn number(name: &'static str, description: &'static str) -> Parameter {
    Parameter { name, kind: "integer", description }
}

/// All parameters, of queries and of paths.
const PARAMETERS: [Parameter; 39] = [
    flag(
        "allowWatchBookmarks",
        "Whether the watch may receive BOOKMARK events, which carry only a resource version.",
    ),
    text("command", "The command to run; repeat the parameter for each argument."),
    text(
        "container",
        "The container name. Defaults to the only container or the default container.",
    ),
    text("continue", "The continue token from the previous page of the list."),
    text("dryRun", "If `All`, the request is fully processed but nothing is persisted."),
    text("fieldManager", "The name of the actor making the change, used to track field ownership."),
    text("fieldSelector", "Selects by fields (`metadata.name=x`)."),
    text("fieldValidation", "How to handle unknown fields: `Ignore`, `Warn` or `Strict`."),
    flag("follow", "Follow the container's log stream."),
    flag("force", "Force an apply to take ownership of fields from other managers."),
    number(
        "gracePeriodSeconds",
        "Seconds the object is given to terminate; zero deletes it immediately.",
    ),
    flag("insecureSkipTLSVerifyBackend", "Whether to skip verification of the node's certificate."),
    text("labelSelector", "Selects by labels (`app=x,tier in (a,b)`)."),
    number("limit", "Maximum number of objects per response; use `continue` to get the rest."),
    number("limitBytes", "Maximum number of log bytes to return."),
    text("name", "Name of the object."),
    text("namespace", "Namespace of the object."),
    flag(
        "orphanDependents",
        "Deprecated form of propagationPolicy: whether to orphan dependent objects.",
    ),
    text("path", "The URL path to request through the proxy."),
    number("ports", "Ports of the pod."),
    text("pretty", "If `true`, the output is pretty-printed."),
    flag("previous", "Return the logs of the previous container instance."),
    text(
        "propagationPolicy",
        "How dependents are garbage collected: Orphan, Background or Foreground.",
    ),
    text("resourceVersion", "The resource version that the response must have reached."),
    text("resourceVersionMatch", "How resourceVersion is applied: Exact or NotOlderThan."),
    flag("sendInitialEvents", "Whether a watch starts with events for the existing objects."),
    number("sinceSeconds", "Return only logs newer than this many seconds."),
    text("sinceTime", "Return only logs from this time onward."),
    flag("stderr", "Whether to attach standard error."),
    flag("stdin", "Whether to attach standard input."),
    flag("stdout", "Whether to attach standard output."),
    text("stream", "The log stream to return: All, Stdout or Stderr."),
    number("tailLines", "Number of lines to return from the end of the log."),
    number("timeoutSeconds", "Timeout for the list or watch, in seconds."),
    flag("timestamps", "Prefix each line with a timestamp."),
    flag("tty", "Whether to allocate a TTY."),
    flag("watch", "Watch instead of list."),
    text("uid", "The uid that the object must have."),
    text("version", "The version of the kind."),
];
