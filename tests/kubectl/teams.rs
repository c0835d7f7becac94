//! The recipe of `docs/operations/multi-tenancy.md` holds a team within its namespace. What needs a
//! node is tested in `agent-core`, `agent` and `ingress`.

use std::fs;

use serde_json::{Value, json};

use super::{
    sources::{Team, map, stuck},
    world::{World, git, kubectls},
};

const PAGE: &str = include_str!("../../docs/operations/multi-tenancy.md");

/// The repository of the team in the recipe.
const URL: &str = "https://git.example.org/shop.git";

/// A cluster with two teams: `shop` has the recipe with a local repository, and `bank` has it
/// without the source.
struct Teams {
    shop: Team,
}

impl Teams {
    fn up() -> Self {
        let shop = Team::of(World::up(1));
        shop.pushes("first.yaml", &map("first", "shop", "one"));
        let recipe = PAGE.split_once("```yaml\n").unwrap().1.split_once("```").unwrap().0;
        let (without_source, source) = recipe.rsplit_once("---\n").unwrap();
        assert!(source.contains(URL), "{source}");
        let repository = fs::canonicalize(shop.world.work().join("../team.git")).unwrap();
        let local = format!("file://{}\n  intervalSeconds: 1", repository.display());
        let bank = without_source.replace("shop", "bank");
        shop.world.pushes("teams.yaml", &format!("{bank}---\n{}", recipe.replace(URL, &local)));
        let teams = Self { shop };
        teams.await_text(&["configmap", "first", "-n", "shop"], "one");
        teams
    }

    fn world(&self) -> &World {
        &self.shop.world
    }

    /// Runs kubectl as a member of a team, in its namespace.
    fn kubectl(&self, team: &str, args: &[&str], input: &str) -> Result<String, String> {
        let member = ["--as=member", "--as-group", team, "--namespace", team];
        self.world().feed(0, "kubectl", &[&member, args].concat(), input)
    }

    fn create(&self, object: &Value) -> Result<String, String> {
        self.kubectl("shop", &["create", "-f", "-"], &object.to_string())
    }

    /// Waits until the JSON of an object has a text.
    fn await_text(&self, object: &[&str], text: &str) {
        let args = [object, &["-o", "json"]].concat();
        self.world().until(text, || self.shop.get(0, &args).contains(text));
    }

    /// Pushes a file to the source of `shop` in place of the previous one, and awaits the
    /// rejection.
    fn assert_push_is_refused(&self, text: &str, reason: &str) {
        self.shop.pushes("attempt.yaml", text);
        self.await_text(&["gitsource", "shop"], reason);
    }

    fn assert_bank_can_write(&self) {
        self.kubectl("bank", &["create", "configmap", "rates"], "").unwrap();
    }
}

#[track_caller]
fn assert_refused(result: Result<String, String>, reason: &str) {
    let error = result.unwrap_err();
    assert!(error.contains(reason), "{error}");
}

fn object(api_version: &str, kind: &str, name: &str, spec: Value) -> Value {
    let metadata = json!({ "name": name, "namespace": "shop" });
    json!({ "apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec })
}

fn ingress(name: &str, host: &str, paths: &[String]) -> Value {
    let backend = json!({ "service": { "name": "web", "port": { "number": 80 } } });
    let path =
        |path| json!({ "path": path, "pathType": "ImplementationSpecific", "backend": backend });
    let http = json!({ "paths": paths.iter().map(path).collect::<Vec<_>>() });
    let rules = json!({ "rules": [{ "host": host, "http": http }] });
    object("networking.k8s.io/v1", "Ingress", name, rules)
}

#[test]
fn a_team_cannot_harm_others_with_kubectl() {
    if kubectls("a_team_cannot_harm_others_with_kubectl").is_empty() {
        return;
    }
    let teams = Teams::up();
    let (world, kubectl) = (teams.world(), |args: &[&str]| teams.kubectl("shop", args, ""));

    // The team's permissions are limited to its namespace and exclude that namespace's guardrails.
    let label = "pod-security.kubernetes.io/enforce=privileged";
    assert_refused(kubectl(&["label", "namespace", "shop", label, "--overwrite"]), "Forbidden");
    assert_refused(kubectl(&["delete", "resourcequota", "team"]), "Forbidden");
    assert_refused(kubectl(&["get", "secrets", "--namespace", "bank"]), "Forbidden");
    assert_refused(kubectl(&["get", "pods", "--all-namespaces"]), "Forbidden");

    // Pods cannot reach the node.
    let unconfined = json!({ "appArmorProfile": { "type": "Unconfined" } });
    let probe = json!({ "tcpSocket": { "host": "127.0.0.1", "port": 80 } });
    for (field, value, reason) in [
        ("securityContext", unconfined, "forbidden AppArmor profile"),
        ("livenessProbe", probe, "probe or lifecycle host"),
    ] {
        let containers = json!([{ "name": "a", "image": "none", field: value }]);
        let pod = object("v1", "Pod", "a", json!({ "containers": containers }));
        assert_refused(teams.create(&pod), reason);
    }

    // Services cannot take ports of the nodes, or the address of another machine.
    let ports = json!([{ "port": 443 }]);
    let balancer = json!({ "type": "LoadBalancer", "ports": ports });
    assert_refused(teams.create(&object("v1", "Service", "web", balancer)), "exceeded quota");
    let external = json!({ "externalIPs": ["198.51.100.7"], "ports": ports });
    teams.create(&object("v1", "Service", "web", external)).unwrap();
    teams.await_text(&["service", "web", "-n", "shop"], "answers at none of its externalIPs");

    // The longest name can be checked out, and shallow operations cannot build a deep value.
    let name = "a".repeat(253);
    kubectl(&["create", "configmap", &name]).unwrap();
    world.pulls();
    let deeper = |level: usize| json!({ "op": "add", "path": "/x".repeat(level), "value": {} });
    let patch = Value::from_iter((1..100).map(deeper)).to_string();
    let patched = kubectl(&["patch", "configmap", &name, "--type=json", "--patch", &patch]);
    assert_refused(patched, "exceeds the maximum nesting depth of 64");

    // Costly expressions, a hook and a wave that never end do not hold up others.
    let paths: Vec<_> = (0..100).map(|number| format!(r"/{number}\w{{18}}")).collect();
    let mut costly = ingress("costly", "shop.example", &paths);
    costly["metadata"]["annotations"] = json!({ "nginx.ingress.kubernetes.io/use-regex": "true" });
    teams.create(&costly).unwrap();
    let pod = json!({ "restartPolicy": "Never", "containers": [{ "name": "a", "image": "none" }] });
    for (name, key, value) in
        [("early", "mainstay.io/wave", "-1"), ("hook", "mainstay.io/hook", "PreSync")]
    {
        let mut job = object("batch/v1", "Job", name, json!({ "template": { "spec": pod } }));
        job["metadata"]["annotations"] = json!({ key: value });
        teams.create(&job).unwrap();
    }
    world.pulls();
    world.pushes("stuck.yaml", &stuck("bank"));
    teams.await_text(&["pods", "-n", "bank"], "web-");
    teams.assert_bank_can_write();
}

#[test]
fn a_team_cannot_harm_others_with_its_source() {
    if kubectls("a_team_cannot_harm_others_with_its_source").is_empty() {
        return;
    }
    let teams = Teams::up();
    let (world, shop) = (teams.world(), &teams.shop);

    teams.assert_push_is_refused(
        &map("rates", "bank", "x"),
        "namespaces shop and cannot contain objects in bank",
    );
    teams.assert_push_is_refused(
        "{apiVersion: rbac.authorization.k8s.io/v1, kind: RoleBinding,\n\
         metadata: {name: root, namespace: shop}, subjects: [{kind: Group, name: shop}],\n\
         roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: cluster-admin}}\n",
        "is not allowed to create RoleBinding",
    );
    let listeners = json!([{ "name": "a", "port": 2222, "protocol": "HTTP" }]);
    let gateway = json!({ "gatewayClassName": "mainstay", "listeners": listeners });
    let gateway = object("gateway.networking.k8s.io/v1", "Gateway", "a", gateway);
    teams.assert_push_is_refused(&gateway.to_string(), "is not allowed to create Gateway");

    // Moving the end of the namespace into another field keeps the checksum of a sealed file.
    let own = "{name: pay, namespace: shop-prod}";
    let plain = world.work().join("../plain.yaml");
    let secret = format!("apiVersion: v1\nkind: Secret\nmetadata: {own}\nstringData:\n  a: b\n");
    fs::write(&plain, secret).unwrap();
    let sealed = String::from_utf8(world.asks(&["seal", plain.to_str().unwrap()]).stdout).unwrap();
    assert!(sealed.contains(own), "{sealed}");
    let forged = sealed.replace(own, "{name: pay, namespace: shop, annotations: {a: -prod}}");
    teams.assert_push_is_refused(&forged, "sealed for a different set of namespaces");

    // The team's text cannot inject escape sequences into the administrator's terminal.
    let escape = map("a", "shop", "x").replace(" data:", r#" "\e]0;title\a":"#);
    teams.assert_push_is_refused(&escape, "]0;title");
    let status = String::from_utf8(world.asks(&["status"]).stdout).unwrap();
    assert!(status.contains("]0;title") && !status.contains('\x07'), "{status:?}");

    // A small commit cannot be rendered to gigabytes.
    let checkout = world.work().join("../team");
    fs::create_dir(checkout.join("large")).unwrap();
    fs::write(checkout.join("large/data"), "x".repeat(1_000_000)).unwrap();
    let generators = (0..2000).map(|number| format!("- {{name: m{number}, files: [data]}}\n"));
    let generators = format!("configMapGenerator:\n{}", generators.collect::<String>());
    fs::write(checkout.join("large/kustomization.yaml"), generators).unwrap();
    teams.assert_push_is_refused(&map("a", "shop", "x"), "expand by more than");
    git(&checkout, &["rm", "--quiet", "-r", "large"]);

    // A million replicas end at the quota.
    let million = stuck("shop").replacen("spec: {", "spec: {replicas: 1000000, ", 1);
    shop.pushes("attempt.yaml", &million);
    teams.await_text(&["replicasets", "-n", "shop"], "exceeded quota");
    assert!(shop.get(0, &["pods", "-n", "shop", "-o", "name"]).lines().count() <= 50);

    // The host of another team is not served.
    let login = ingress("login", "bank.example", &["/login".to_owned()]);
    shop.pushes("login.yaml", &login.to_string());
    world.until("the host is refused", || {
        let why = world.asks(&["why", "ingress/login", "-n", "shop"]).stdout;
        String::from_utf8_lossy(&why).contains("bank.example is reserved")
    });
    teams.assert_bank_can_write();
}

#[test]
fn manifests_and_previews_show_a_team_only_the_files_of_its_own_source() {
    if kubectls(&testutil::test_name()).is_empty() {
        return;
    }
    let teams = Teams::up();
    let raw = |team, verb, path: &str| teams.kubectl(team, &[verb, "--raw", path], "");
    let json = |team, verb, path: &str| {
        serde_json::from_str::<Value>(&raw(team, verb, path).unwrap()).unwrap()
    };
    let manifest = |name, namespace| {
        format!("/mainstay/v1/manifest?files=true&object=cm/{name}&namespace={namespace}")
    };
    let head = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: first, namespace: shop}\n";
    let [one, two] = ["one", "two"].map(|value| format!("{head}data:\n  a: {value}\n"));
    teams.shop.pushes("first.yaml", &one);
    teams.shop.pushes("first.yaml", &two);
    teams.await_text(&["configmap", "first", "-n", "shop"], "two");

    let own = json("shop", "get", &manifest("first", "shop"));
    assert_eq!(own["files"]["first.yaml"], two);
    assert_eq!(own["comparable"]["desired"], own["comparable"]["live"]);
    for (pointer, field) in own["fields"].as_object().unwrap() {
        assert_eq!(field["commit"] == own["commit"], pointer.starts_with("/data/"), "{own}");
    }
    assert_eq!(own["commits"].as_object().unwrap().len(), 2, "{own}");
    assert_refused(raw("bank", "get", &manifest("first", "shop")), "Forbidden");

    let path = "/api/v1/namespaces/shop/configmaps/first?preview=true";
    assert_refused(raw("shop", "delete", path), "dryRun=All");
    let commit = &json("shop", "delete", &format!("{path}&dryRun=All"))["commit"];
    assert!(commit["patch"].as_str().unwrap().contains("deleted file"), "{commit}");
    assert_eq!(commit["plan"]["pruned"][0]["object"], "ConfigMap shop/first", "{commit}");
    assert_eq!(json("shop", "get", &manifest("first", "shop")), own);

    // The files and the commits of the main source concern other teams too.
    teams.world().pushes("rates.yaml", &map("rates", "bank", "one"));
    teams.await_text(&["configmap", "rates", "-n", "bank"], "one");
    let shared = json("bank", "get", &manifest("rates", "bank"));
    assert_eq!((&shared["files"], &shared["commits"]), (&Value::Null, &json!({})));
    let path = "/api/v1/namespaces/bank/configmaps/rates?preview=true&dryRun=All";
    let commit = &json("bank", "delete", path)["commit"];
    assert_eq!(commit["file"], "rates.yaml");
    assert!(commit["patch"].is_null() && commit["plan"].is_null(), "{commit}");
}
