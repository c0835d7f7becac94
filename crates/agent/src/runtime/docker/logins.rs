//! The node's own registry credentials.
//!
//! `docker login` stores them in the configuration of Docker's client, which the engine never
//! reads. The file is read for each pull, so a new login or token takes effect immediately.

use std::{
    io,
    path::{Path, PathBuf},
    time::Duration,
};

use agent_core::pod::registry::{ClientConfig, HelperCall, Login};

use crate::command::{CommandError, Netns, run};

/// Maximum wait for a credential helper, which may ask a cloud provider for a token.
const HELPER: Duration = Duration::from_secs(30);

/// The node's logins for one image.
#[derive(Debug, Default)]
pub(super) struct NodeLogins {
    pub(super) logins: Vec<Login>,
    /// Why a login may be missing. A pull continues without it, since the image may be public.
    pub(super) fault: Option<String>,
}

/// The file that `docker login` writes for the agent's user.
pub(super) fn config_path() -> PathBuf {
    let variable = |name| std::env::var_os(name).filter(|v| !v.is_empty()).map(PathBuf::from);
    let of_home = || crate::command::home(std::env::var_os("HOME")).join(".docker");
    variable("DOCKER_CONFIG").unwrap_or_else(of_home).join("config.json")
}

/// The logins that the file at `path` has for an image: that of its helper first.
pub(super) async fn for_image(path: &Path, image: &str) -> NodeLogins {
    let config = match std::fs::read(path).and_then(|bytes| Ok(ClientConfig::parse(&bytes)?)) {
        Ok(config) => config,
        Err(e) if e.kind() == io::ErrorKind::NotFound => return NodeLogins::default(),
        Err(e) => {
            return NodeLogins { logins: vec![], fault: Some(format!("{}: {e}", path.display())) };
        }
    };
    let mut found = match config.helper(image) {
        Some(call) => call_helper(&call).await,
        None => NodeLogins::default(),
    };
    found.logins.extend(config.logins(image));
    found
}

async fn call_helper(call: &HelperCall) -> NodeLogins {
    let none = || format!("{} has no credentials for {}", call.program, call.server);
    let login = match run(&Netns::own(), &call.program, &["get"], &call.server, HELPER).await {
        Ok(output) => call.login(&output).ok_or_else(none),
        // The error appears in the pod's events, and a helper's output may be confidential.
        Err(error @ CommandError::Failed { .. }) => {
            tracing::debug!(event = "credential helper failed", %error);
            Err(none())
        }
        Err(error) => Err(error.to_string()),
    };
    NodeLogins { fault: login.as_ref().err().cloned(), logins: login.into_iter().collect() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn docker_config_is_read_for_each_pull() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("config.json");
        let found = for_image(&path, "reg.test/web").await;
        assert!(found.logins.is_empty() && found.fault.is_none());
        std::fs::write(&path, "{").unwrap();
        assert!(for_image(&path, "reg.test/web").await.fault.unwrap().contains("config.json"));
        let config = r#"{"auths": {"reg.test": {"auth": "YWRhOnB3"}}, "credsStore": "absent"}"#;
        std::fs::write(&path, config).unwrap();
        let found = for_image(&path, "reg.test/web").await;
        assert_eq!((&*found.logins[0].user, &*found.logins[0].password), ("ada", "pw"));
        assert!(found.fault.unwrap().starts_with("docker-credential-absent is not installed"));
        assert_eq!(for_image(&path, "other.test/web").await.logins, []);
    }

    #[tokio::test]
    async fn credential_helper_receives_the_registry_and_returns_a_login() {
        let dir = tempfile::tempdir().unwrap();
        let (script, program) = (dir.path().join("script"), dir.path().join("helper"));
        let answer = r#"printf '{"Username":"%s","Secret":"%s"}' "$1" "$(cat)""#;
        std::fs::write(&script, format!("#!/bin/sh\n{answer}\n")).unwrap();
        // A file that this process wrote may still be open in the child of another test.
        let (script, program) = (script.display().to_string(), program.display().to_string());
        run(&Netns::own(), "install", &[&script, &program], "", HELPER).await.unwrap();
        let found = call_helper(&HelperCall { program, server: "reg.test".into() }).await;
        assert_eq!((&*found.logins[0].user, &*found.logins[0].password), ("get", "reg.test"));
    }

    /// Runs itself again without `HOME`, as systemd starts the agent.
    #[tokio::test]
    async fn helpers_get_a_home_directory() {
        if std::env::var_os("HOME").is_none() {
            let home = run(&Netns::own(), "printenv", &["HOME"], "", HELPER).await.unwrap();
            return assert_eq!(home, "/root\n");
        }
        let mut again = std::process::Command::new(std::env::current_exe().unwrap());
        let output = again.arg("helpers_get_a_home_directory").env_remove("HOME").output().unwrap();
        assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
    }
}
