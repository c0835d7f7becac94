//! A server does not outlive its background tasks.

use std::process::Command;

use super::world::{DEADLINE, World, repository};

#[test]
fn a_server_whose_background_task_panics_exits() {
    let world = World::start(1, "", |dir| {
        repository(dir, &[]);
        String::new()
    });
    world.stop(0);
    let kubeconfig = world.servers[0].kubeconfig();
    for task in [
        "server::leader_tasks::controller_manager::run",
        "server::certificates::signer::run",
        "log-flush",
    ] {
        let mut server = Command::new("timeout");
        server.arg(DEADLINE.as_secs().to_string()).arg(env!("CARGO_BIN_EXE_mainstay"));
        server.args(["server", "--dir"]).arg(kubeconfig.parent().unwrap());
        let output = server.env("MAINSTAY_FAILPOINT", format!("panic:{task}")).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(3), "{task}: {log}");
        let line = log.lines().find(|line| line.contains("background task panicked"));
        assert!(line.is_some_and(|line| line.contains(task)), "{task}: {log}");
    }
    world.start_again(0);
}
