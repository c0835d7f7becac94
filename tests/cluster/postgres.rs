//! A real database with a client that writes all the time: no rollback, hook, resize or rebuild of
//! the cluster loses a row that PostgreSQL has acknowledged.

use std::{collections::BTreeSet, fs, process::Command, thread};

use serde_json::{Value, json};

use super::{
    client::Client,
    drill::lose_servers,
    look::{pods, workload},
    postgres_image::{self, IMAGE, USER},
    world::{CALM, Container, NAMESPACE, World, deployment, run, until},
};

/// Creates the database and its table on an empty volume, and runs the server. As in Kubernetes,
/// `fsGroup` makes the data group-writable for each new pod, which PostgreSQL does not accept.
const SERVER: &str = r#"
if [ ! -e "$PGDATA/PG_VERSION" ]; then
  initdb --auth=trust --no-locale --no-sync
  echo 'host all all all trust' >> "$PGDATA/pg_hba.conf"
  echo 'CREATE TABLE orders (id integer PRIMARY KEY)' | postgres --single postgres
fi
chmod 700 "$PGDATA"
exec postgres -c listen_addresses='*' -c unix_socket_directories= -c jit=off "$@"
"#;

/// Inserts numbered rows, and prints the number of each row that the server has acknowledged.
const WRITER: &str = r#"
while id=$((${id:-0} + 1)); do
  if psql -h db -qc "INSERT INTO orders (id) VALUES ($id)"; then echo "$id"; fi
  sleep 0.1
done
"#;

const MIGRATION: &str = "psql -h db -c 'ALTER TABLE orders ADD COLUMN note text'";

/// The number of new rows that must be acknowledged after each step.
const ROWS_PER_STEP: usize = 5;

/// A pod spec with one container, which runs a shell script with these arguments.
fn pod_spec(name: &str, script: &str, arguments: &[&str]) -> Value {
    let args = [&[script, name], arguments].concat();
    json!({
        "securityContext": {"runAsUser": USER, "runAsGroup": USER, "fsGroup": USER},
        "containers": [{
            "name": name, "image": IMAGE, "imagePullPolicy": "Never", "args": args,
            "env": [
                {"name": "PGDATA", "value": "/data/postgres"},
                {"name": "PGCONNECT_TIMEOUT", "value": "5"},
                {"name": "TZ", "value": "GMT"},
            ],
        }],
    })
}

/// The StatefulSet. PostgreSQL exits at once if it does not know the setting.
fn database(size: &str, setting: &str) -> String {
    let mut spec = pod_spec("db", SERVER, &["-c", setting]);
    spec["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    spec["containers"][0]["readinessProbe"] = json!({
        "exec": {"command": ["pg_isready", "-h", "127.0.0.1"]},
        "periodSeconds": 1, "timeoutSeconds": 10,
    });
    let mut set = workload("db", 1, spec);
    set["kind"] = "StatefulSet".into();
    set["spec"]["serviceName"] = "db".into();
    set["spec"]["volumeClaimTemplates"] = json!([{
        "metadata": {"name": "data"},
        "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": size}}},
    }]);
    format!("{set:#}\n")
}

fn service() -> String {
    json!({
        "apiVersion": "v1", "kind": "Service", "metadata": {"name": "db", "namespace": "shop"},
        "spec": {"selector": {"app": "db"}, "ports": [{"port": 5432}]},
    })
    .to_string()
}

fn migration() -> String {
    let mut spec = pod_spec("migration", MIGRATION, &[]);
    spec["restartPolicy"] = "Never".into();
    json!({
        "apiVersion": "batch/v1", "kind": "Job",
        "metadata": {
            "name": "migration", "namespace": "shop",
            "annotations": {"mainstay.io/hook": "PreSync"},
        },
        "spec": {"template": {"spec": spec}},
    })
    .to_string()
}

/// The running container of a workload that has one pod.
fn running(w: &World, name: &str) -> Container {
    let find = || pods(w, &[1], &format!("shop/{name}-")).pop()?.running.remove(name);
    until(&format!("{name} runs"), find)
}

fn numbers(lines: &str) -> BTreeSet<u32> {
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// The numbers that a query selects.
fn select(w: &World, query: &str) -> BTreeSet<u32> {
    let exec = ["docker", "1", "exec", &running(w, "db").id];
    numbers(&run(w.harness(&[&exec[..], &["psql", "-h", "127.0.0.1", "-Atc", query]].concat())))
}

/// Waits until more rows are acknowledged, and asserts that the table has every acknowledged row.
fn assert_no_row_is_lost(w: &World, writer: &Container, step: &str) {
    let log = || numbers(&run(w.harness(&["docker", "1", "logs", &writer.id])));
    let wanted = log().len() + ROWS_PER_STEP;
    let acknowledged =
        until(&format!("new rows {step}"), || Some(log()).filter(|rows| rows.len() >= wanted));
    let stored = select(w, "SELECT id FROM orders");
    let lost: Vec<_> = acknowledged.difference(&stored).collect();
    assert!(lost.is_empty(), "rows lost {step}: {lost:?}");
    eprintln!("{} rows acknowledged {step}", acknowledged.len());
}

/// Pushes a commit, waits until the cluster has reverted it and is healthy, and pulls the revert.
/// Returns the message of the revert.
fn push_and_await_revert(w: &World, files: &[(&str, &str)], message: &str) -> String {
    let failing = w.push(files, message);
    let revert = until(&format!("the revert of {message:?}"), || {
        let tip = w.bare(&["rev-parse", "main"])?.trim().to_owned();
        (tip != failing).then_some(tip)
    });
    w.healthy(1, &revert);
    run(w.git(&["pull", "-q", "--ff-only", "origin", "main"]));
    let message = run(w.git(&["log", "-1", "--format=%B"]));
    eprintln!("{message}");
    assert!(message.contains(&format!("Mainstay-Reverts: {failing}")), "{message}");
    message
}

/// Waits until the claim of the database has this capacity.
fn await_capacity(w: &World, size: &str) {
    let wait = || {
        let client = Client::new(w);
        let path = "/api/v1/namespaces/shop/persistentvolumeclaims/data-db-0";
        until(&format!("the claim has {size}"), || {
            let claim = client.ask(1, "GET", path, None)?.1.pop()?;
            (claim["status"]["capacity"]["storage"] == size).then_some(())
        });
    };
    // A client moves its thread into another network namespace.
    thread::scope(|scope| scope.spawn(wait).join().unwrap());
}

/// Loses the server with its data and the repository, and starts a new cluster from a clone.
fn rebuild_from_clone(w: &World) {
    let head = run(w.git(&["rev-parse", "HEAD"])).trim().to_owned();
    until("the status branch is up to date", || {
        w.status_file(&format!("commits/{head}.yaml")).filter(|file| file.contains("Healthy"))?;
        w.status_file(&format!("nodes/{}.yaml", w.host(1))).filter(|f| f.contains("ready: true"))
    });
    let clone = w.path("clone.git");
    run(Command::new("git").args(["clone", "-q", "--mirror"]).arg(w.path("repo.git")).arg(&clone));
    lose_servers(w, &clone);
    w.servers(1, CALM);
    w.stop_agent(1);
    w.agents(&[1]);
    w.healthy(1, &head);
}

#[test]
fn postgresql_loses_no_acknowledged_row_in_rollbacks_and_a_rebuild() {
    let test = "postgres::postgresql_loses_no_acknowledged_row_in_rollbacks_and_a_rebuild";
    let Some(packages) = postgres_image::packages() else {
        return testutil::skip(
            test,
            testutil::Missing::Setup,
            "needs PostgreSQL: tests/run prepare",
        );
    };
    let Some(w) = World::up(test, 1) else { return };
    let image = w.path("postgres.tar");
    fs::write(&image, postgres_image::archive(&packages)).unwrap();
    run(w.harness(&["docker", "1", "load", "-q", "-i", image.to_str().unwrap()]));
    w.servers(1, CALM);
    w.agents(&[1]);
    let files = [
        ("ns.yaml", NAMESPACE),
        ("db.json", &database("1Gi", "work_mem=4MB")),
        ("service.json", &service()),
        ("web.json", &deployment("web", 1, "1")),
        ("writer.json", &workload("writer", 1, pod_spec("writer", WRITER, &[])).to_string()),
    ];
    w.healthy(1, &w.push(&files, "Add the shop"));
    let (writer, first) = (running(&w, "writer"), running(&w, "db"));
    assert_no_row_is_lost(&w, &writer, "at the start");

    // A commit breaks the database, and the revert brings it back.
    let files = [("db.json", &*database("1Gi", "unknown=1"))];
    let revert = push_and_await_revert(&w, &files, "Break the database\n\nDeploy-Deadline: 8s");
    assert!(revert.contains("StatefulSet shop/db"), "{revert}");
    let second = running(&w, "db");
    assert_ne!(second.id, first.id, "the rollout stopped the database");
    assert_no_row_is_lost(&w, &writer, "after a failed rollout");

    // A migration succeeds and its application fails. The progress deadline starts after the hook,
    // however long that takes.
    let web = deployment("web", 1, "2").replace("/live", "/nowhere");
    let mut web: Value = serde_json::from_str(&web).unwrap();
    web["spec"]["progressDeadlineSeconds"] = 3.into();
    let files = [("migration.json", &*migration()), ("web.json", &web.to_string())];
    let revert = push_and_await_revert(&w, &files, "Add notes");
    assert!(revert.contains("effects are not undone:\n- Job shop/migration"), "{revert}");
    assert_eq!(select(&w, "SELECT count(note) FROM orders"), [0].into(), "the column stays");
    assert_no_row_is_lost(&w, &writer, "after a migration");
    assert_eq!(running(&w, "db"), second, "the database was not restarted");

    // A commit grows the claim and breaks the database. A claim cannot shrink, so the commit is not
    // rolled back, and a person pushes the fix.
    await_capacity(&w, "1Gi");
    let files = [("db.json", &*database("2Gi", "unknown=2"))];
    let failing = w.push(&files, "Grow the database\n\nDeploy-Deadline: 8s");
    until("status says that the rollback is blocked", || {
        w.status(1).filter(|status| status.to_string().contains("was not rolled back"))
    });
    until("the metric shows it", || {
        w.metrics(1).filter(|m| m.contains("mainstay_rollback_blocked{"))
    });
    assert_eq!(w.bare(&["rev-parse", "main"]).unwrap().trim(), failing);
    w.healthy(1, &w.push(&[("db.json", &database("2Gi", "work_mem=4MB"))], "Fix the database"));
    await_capacity(&w, "2Gi");
    assert_no_row_is_lost(&w, &writer, "after a resize");

    let third = running(&w, "db");
    rebuild_from_clone(&w);
    await_capacity(&w, "2Gi");
    assert_no_row_is_lost(&w, &writer, "after the rebuild");
    assert_eq!(running(&w, "db"), third, "the new cluster kept the database");

    // Only a new pod shows that the claim of the new cluster is bound to the old data.
    w.healthy(1, &w.push(&[("db.json", &database("2Gi", "work_mem=8MB"))], "Tune the database"));
    assert_ne!(running(&w, "db").id, third.id, "the rollout replaced the database");
    assert_no_row_is_lost(&w, &writer, "after a rollout in the new cluster");
    assert_eq!(running(&w, "writer"), writer, "one log has all acknowledged rows");
}
