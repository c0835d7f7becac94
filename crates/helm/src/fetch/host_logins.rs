//! The registry logins of this host, from the configuration of Docker's client. It is read for each
//! download, since the passwords of cloud registries expire.

use std::{env, path::PathBuf, process::Stdio, time::Duration};

use kinds::registry_login::{ClientConfig, HelperCall, Login};
use tokio::{io::AsyncWriteExt, process::Command};

use crate::support::on_new_thread;

/// Maximum wait for a credential helper, which may ask a cloud provider for a token.
const HELPER_TIME_MAX: Duration = Duration::from_secs(30);

/// The login for a chart, such as `registry.example.org/charts/shop`; that of a helper comes first.
/// The error says why there may be one that was not found.
pub(super) fn for_chart(chart: &str) -> Result<Option<Login>, String> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    let home = || env::home_dir().unwrap_or_default().join(".docker");
    let path = variable("DOCKER_CONFIG").unwrap_or_else(home).join("config.json");
    let Ok(bytes) = std::fs::read(&path) else { return Ok(None) };
    let config =
        ClientConfig::parse(&bytes).map_err(|error| format!("{}: {error}", path.display()))?;
    let stored = config.logins(chart).into_iter().next();
    let Some(call) = config.helper(chart) else { return Ok(stored) };
    let asking = async || tokio::time::timeout(HELPER_TIME_MAX, ask(&call)).await;
    match on_new_thread(asking).and_then(|answer| answer?) {
        Ok(Some(login)) => Ok(Some(login)),
        _ if stored.is_some() => Ok(stored),
        Ok(None) => Err(format!("{} has no credentials for {}", call.program, call.server)),
        Err(error) => Err(format!("cannot run {}: {error}", call.program)),
    }
}

async fn ask(call: &HelperCall) -> std::io::Result<Option<Login>> {
    let mut command = Command::new(&call.program);
    command.arg("get").stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.kill_on_drop(true).spawn()?;
    if let Some(mut stdin) = child.stdin.take() {
        // A helper need not read its input.
        stdin.write_all(call.server.as_bytes()).await.unwrap_or_default();
    }
    Ok(call.login(&String::from_utf8_lossy(&child.wait_with_output().await?.stdout)))
}
