//! Downloads a chart with `helm pull`. Helm runs in a sandbox, reaches other hosts only through a
//! [`DownloadProxy`], and gets only the credentials for this chart.

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use kinds::registry_login::{Login, TOKEN_USER};
use serde_json::{Map, Value, json};
use tempfile::TempDir;
use url::{Host, Url};

use super::{
    Client, Credentials, Download, Network,
    client::{DOWNLOAD_BYTES_MAX, DOWNLOAD_TIME_MAX},
    credentials::encoded,
    host_logins,
    indexes::{Index, REPOSITORY},
    proxy::{DownloadProxy, Refusal},
    pull_errors::{self, PullError},
};
use crate::{
    chart::Chart,
    failure::Failure,
    run::{
        Sandbox,
        process::{self, Input, Invocation, Limits, Output},
    },
    support::{digest, on_new_thread, private_directory},
};

/// How long before the rendering of a commit an index may have been downloaded, such as for another
/// unit of the same commit.
const INDEX_AGE_MAX: Duration = Duration::from_secs(30);

/// The limits of one run. An index of 25 MiB takes Helm five seconds and 700 MiB.
const LIMITS: Limits = Limits {
    cpu_time: Duration::from_secs(60),
    time: DOWNLOAD_TIME_MAX,
    memory_bytes: 2 << 30,
    file_bytes: DOWNLOAD_BYTES_MAX,
    advice: "commit the chart",
};

/// What Helm needs in order to resolve `localhost`.
const RESOLVER_FILES: [&str; 3] = ["/etc/hosts", "/etc/nsswitch.conf", "/etc/resolv.conf"];

/// A chart repository, or a chart in a registry, with its credentials.
#[derive(Clone)]
struct Remote {
    url: Url,
    credentials: Credentials,
    /// Helm's list of repositories and its configuration of registries, in one document.
    configuration: String,
    /// Whether Helm may send requests without TLS.
    allows_plain_http: bool,
    /// Why a login of this host may be missing.
    login_fault: Option<String>,
}

impl Remote {
    fn has_tls(&self) -> bool {
        match self.url.scheme() {
            "oci" => !self.credentials.is_plain_http,
            scheme => scheme == "https",
        }
    }

    fn origin(&self) -> String {
        format!("{}://{}", self.url.scheme(), self.url.authority())
    }

    /// The certificates of the private CA and of the host's, since a private registry may keep its
    /// content in public storage.
    fn authorities(&self) -> std::io::Result<Vec<u8>> {
        let all = pki::system_bundles()
            .into_iter()
            .map(fs::read)
            .chain(self.credentials.ca.clone().map(Ok));
        Ok(all.collect::<Result<Vec<_>, _>>()?.join(&b'\n'))
    }

    /// Helm never uses a proxy for this machine.
    fn is_loopback(&self) -> bool {
        let host = self.url.host_str().and_then(|host| Host::parse(host).ok());
        match host {
            Some(Host::Ipv4(address)) => address.is_loopback(),
            Some(Host::Ipv6(address)) => address.is_loopback(),
            _ => self.url.host_str() == Some("localhost"),
        }
    }
}

impl Client<'_> {
    /// The highest version of a chart in a range. In a registry, a `manifest` takes precedence.
    pub(super) fn pull(
        &mut self,
        repository: &Url,
        name: &str,
        version: &str,
        manifest: Option<&str>,
    ) -> Result<Download, Failure> {
        if repository.scheme() != "oci" {
            return self.pull_from_index(&self.remote(repository.clone())?, name, version);
        }
        let chart = Url::parse(&format!("{repository}{name}/"))
            .map_err(|error| format!("{repository}{name}: {error}"))?;
        let remote = self.remote(chart)?;
        let (reference, selected) = match manifest {
            Some(manifest) => (format!("{repository}{name}@{manifest}"), ""),
            None => (format!("{repository}{name}"), version),
        };
        let download = self.download(&remote, &reference, selected, None)?;
        Ok(match manifest {
            Some(manifest) => Download {
                version: version.to_owned(),
                manifest: Some(manifest.to_owned()),
                ..download
            },
            None => download,
        })
    }

    fn pull_from_index(
        &mut self,
        remote: &Remote,
        name: &str,
        version: &str,
    ) -> Result<Download, Failure> {
        let (indexes, created, key) =
            (self.indexes, self.created, digest(remote.configuration.as_bytes()));
        let mut attempt = |age_max: Duration| {
            let is_recent = |index: &Index| index.downloaded + age_max >= created;
            let index = indexes.get(&key, is_recent, || self.download_index(remote))?;
            Ok::<_, Failure>((self.pull_listed(remote, &index, name, version), index.downloaded))
        };
        match attempt(INDEX_AGE_MAX)? {
            // The chart may have been published since.
            (Err(Failure::Unavailable(_)), downloaded) if downloaded < created => {
                attempt(Duration::ZERO)?.0
            }
            (result, _) => result,
        }
    }

    fn pull_listed(
        &mut self,
        remote: &Remote,
        index: &Index,
        name: &str,
        version: &str,
    ) -> Result<Download, Failure> {
        // A password would follow a redirect to the same host without TLS.
        let may_lack_tls = self.network == Network::Any && remote.credentials.login.is_none();
        let allows_plain_http =
            remote.allows_plain_http || may_lack_tls && !index.urls("http://").is_empty();
        let (remote, reference) =
            (&Remote { allows_plain_http, ..remote.clone() }, format!("{REPOSITORY}/{name}"));
        let failure = match self.download(remote, &reference, version, Some(index)) {
            Ok(download) => return Ok(download),
            Err(failure) => failure,
        };
        // Helm uses no credentials for a registry that an index names.
        let Some((registry, version)) = self.find_in_registry(remote, index, name, version) else {
            return Err(failure);
        };
        Ok(Download { manifest: None, ..self.pull(&registry, name, &version, None)? })
    }

    /// The registry and the version, if the index has the selected version of a chart in one.
    fn find_in_registry(
        &mut self,
        remote: &Remote,
        index: &Index,
        name: &str,
        range: &str,
    ) -> Option<(Url, String)> {
        let (urls, reference) = (index.urls("oci://"), format!("{REPOSITORY}/{name}"));
        urls.first()?;
        let (directory, range) = (private_directory().ok()?, format!("--version={range}"));
        let arguments = ["search", "repo", "--output=json", &range, "--", &reference];
        let output = self.run(remote, &arguments, directory.path(), index.directory.path()).ok()?;
        let found: Vec<Value> = serde_json::from_str(&output.printed).ok()?;
        let version = found.iter().find(|one| one["name"] == *reference)?["version"].as_str()?;
        let ends = [
            format!("{name}:{version}"),
            format!("{name}:{}", version.replace('+', "_")),
            name.to_owned(),
        ];
        let registry = ends.iter().find_map(|end| {
            urls.iter().find_map(|url| url.strip_suffix(end).filter(|rest| rest.ends_with('/')))
        })?;
        Some((Url::parse(registry).ok()?, version.to_owned()))
    }

    fn remote(&self, url: Url) -> Result<Remote, Failure> {
        let credentials = Credentials::select(&self.credentials, &url);
        let mut remote = Remote {
            url,
            credentials,
            configuration: String::new(),
            allows_plain_http: false,
            login_fault: None,
        };
        remote.allows_plain_http = !remote.has_tls();
        self.check(&remote.origin(), remote.has_tls())?;
        let (url, mut login) = (&remote.url, remote.credentials.login.clone());
        if url.scheme() == "oci" && login.is_none() && self.has_host_logins {
            let found = host_logins::for_chart(
                url.as_str().trim_start_matches("oci://").trim_end_matches('/'),
            );
            login = found
                .clone()
                .ok()
                .flatten()
                .map(|login| Login { registry: url.authority().to_owned(), ..login });
            remote.login_fault = found.err();
        }
        let (user, password) =
            login.as_ref().map_or(("", ""), |login| (&login.user, &login.password));
        let repository = json!({ "name": REPOSITORY, "url": url.as_str(), "username": user, "password": password });
        let auths =
            Map::from_iter(login.iter().filter(|_| url.scheme() == "oci").map(registry_entry));
        remote.configuration = json!({ "repositories": [repository], "auths": auths }).to_string();
        Ok(remote)
    }

    fn download_index(&mut self, remote: &Remote) -> Result<TempDir, Failure> {
        let (cache, directory) = (private_directory()?, private_directory()?);
        let output = self.run(remote, &["repo", "update"], directory.path(), cache.path())?;
        // Helm 3 succeeds even if it has downloaded nothing.
        match Index::file(cache.path()).exists() {
            true => Ok(cache),
            false => Err(self.explain(remote, &output)),
        }
    }

    fn download(
        &mut self,
        remote: &Remote,
        reference: &str,
        version: &str,
        index: Option<&Index>,
    ) -> Result<Download, Failure> {
        let directory = private_directory()?;
        let (archives, version) =
            (directory.path().join("archives"), format!("--version={version}"));
        fs::create_dir(&archives)?;
        let mut arguments = vec!["pull", "--destination=archives", &version];
        arguments.extend(remote.credentials.is_plain_http.then_some("--plain-http"));
        arguments.extend(["--", reference]);
        let cache = index.map_or(directory.path(), |index| index.directory.path());
        let output = self.run(remote, &arguments, directory.path(), cache)?;
        let archive = fs::read_dir(archives)?.next().filter(|_| output.is_success);
        let bytes = fs::read(archive.ok_or_else(|| self.explain(remote, &output))??.path())?;
        let line = |start: &str| {
            let mut lines = output.errors.lines().chain(output.printed.lines());
            lines.find_map(|line| line.strip_prefix(start)).filter(|_| index.is_none())
        };
        // A tag cannot contain `+`, so Helm writes `_`.
        let tag =
            line("Pulled: ").and_then(|pulled| Some(pulled.rsplit_once(':')?.1.replace('_', "+")));
        let version = tag.map_or_else(|| Chart::version_in(&bytes), Ok)?;
        Ok(Download { bytes, version, manifest: line("Digest: ").map(str::to_owned) })
    }

    /// Runs Helm in a directory, with the indexes in `cache`.
    fn run(
        &mut self,
        remote: &Remote,
        arguments: &[&str],
        directory: &Path,
        cache: &Path,
    ) -> Result<Output, Failure> {
        self.check(&remote.origin(), remote.has_tls())?;
        let (program, start) = (self.helm.locate()?, Instant::now());
        let authorities = directory.join("ca.crt");
        fs::write(&authorities, remote.authorities()?)?;
        let variables = [
            ("HELM_REPOSITORY_CONFIG", "/dev/stdin".into()),
            ("HELM_REGISTRY_CONFIG", "/dev/stdin".into()),
            ("HELM_REPOSITORY_CACHE", cache.into()),
            ("HELM_CACHE_HOME", directory.into()),
            ("TMPDIR", directory.into()),
            ("SSL_CERT_FILE", authorities.into()),
        ];
        let (output, refusal) = on_new_thread(async || {
            let _permit = process::permit(self.processes, &self.cancellation).await?;
            let proxy = DownloadProxy::bind(remote.allows_plain_http).await?;
            let readable = RESOLVER_FILES.map(Path::new).into();
            let invocation = Invocation {
                arguments,
                directory,
                variables: &variables,
                proxy_port: proxy.port,
                input: Input::File(&remote.configuration),
                sandbox: Sandbox {
                    readable,
                    writable: vec![directory, cache],
                    ports: self.ports(remote, proxy.port),
                },
                limits: LIMITS,
            };
            tokio::select! {
                output = invocation.run(program, &self.cancellation) => Ok((output?, proxy.refusal.take())),
                error = proxy.serve() => Err(Failure::from(error)),
            }
        })??;
        self.spent += start.elapsed();
        let has_failed = !output.is_success || output.printed.contains("Unable to get an update");
        refusal
            .filter(|_| has_failed)
            .map_or(Ok(output), |refusal| Err(self.refused(remote, refusal)))
    }

    /// The ports that Helm may connect to.
    fn ports(&self, remote: &Remote, proxy: u16) -> Option<Vec<u16>> {
        match (remote.is_loopback(), self.network) {
            (_, Network::Any) => None,
            (false, _) => Some(vec![proxy]),
            (true, _) => Some(vec![proxy, remote.url.port().unwrap_or(443)]),
        }
    }

    fn refused(&mut self, remote: &Remote, refusal: Refusal) -> Failure {
        let origin = remote.origin();
        match refusal {
            Refusal::Unencrypted(other) => {
                format!("{origin} refers to {other}, which has no TLS").into()
            }
            Refusal::TooLarge(host) => {
                format!("{host}: the response exceeds {DOWNLOAD_BYTES_MAX} bytes").into()
            }
            Refusal::Unreachable { host, why } => {
                self.unreachable(&origin, format!("{host}: {why}"))
            }
        }
    }

    fn explain(&self, remote: &Remote, output: &Output) -> Failure {
        let (origin, why) =
            (remote.origin(), pull_errors::message(&output.printed, &output.errors));
        let named = if why.contains(remote.url.authority()) {
            why.clone()
        } else {
            format!("{origin}{}: {why}", remote.url.path())
        };
        match PullError::of(&why) {
            PullError::Denied => match &remote.login_fault {
                Some(fault) => self.denied(format!("{named} ({fault})"), ""),
                None => self.denied(named, ""),
            },
            PullError::UnknownAuthority => self.denied(named, ", or url and ca.crt"),
            PullError::PlainHttp => Failure::Denied(format!(
                "{origin} has no TLS: for a registry, commit a Secret of type mainstay.io/helm-repository with its url and `plainHTTP: \"true\"`"
            )),
            // Helm's message could quote the response of a host that the author cannot read.
            PullError::NotAnIndex => format!(
                "{origin}{}index.yaml is not the index of a chart repository: check the URL",
                remote.url.path()
            )
            .into(),
            PullError::InvalidVersion => {
                format!("{why}: use a version such as 1.2.3, or a range such as 1.x").into()
            }
            PullError::TooLarge => {
                format!("{origin}: the response exceeds {DOWNLOAD_BYTES_MAX} bytes").into()
            }
            PullError::NotFound => Failure::Unavailable(format!(
                "{named}: check the repository, the name and the version"
            )),
            PullError::Loopback => format!(
                "{origin} refers to a port of this server, which only the main source may use"
            )
            .into(),
            PullError::Other => Failure::Unavailable(named),
        }
    }
}

/// A login in the form of Docker's `config.json`.
fn registry_entry(login: &Login) -> (String, Value) {
    let registry = match login.registry.as_str() {
        "docker.io" | "registry-1.docker.io" => "https://index.docker.io/v1/",
        other => other,
    };
    let entry = match login.user.as_str() {
        TOKEN_USER => json!({ "identitytoken": login.password }),
        _ => json!({ "auth": encoded(login) }),
    };
    (registry.to_owned(), entry)
}
