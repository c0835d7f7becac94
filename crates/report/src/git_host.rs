//! The web pages of a repository, derived from its URL.

/// The address of a repository's pages, without credentials.
#[derive(Debug)]
pub struct WebAddress(String);

impl WebAddress {
    /// `None` for a local repository.
    pub fn of(remote: &str) -> Option<Self> {
        let (scheme, (authority, path)) = match remote.split_once("://") {
            Some((scheme, rest)) => (scheme, rest.split_once('/')?),
            None => ("ssh", remote.split_once(':').filter(|(host, _)| !host.contains('/'))?),
        };
        let host = authority.rsplit('@').next()?;
        let path = path.split(['?', '#']).next()?.trim_matches('/').trim_end_matches(".git");
        Some(Self(match (scheme, host.split(':').next()?) {
            ("http" | "https", _) => format!("{scheme}://{host}/{path}"),
            ("ssh", "ssh.dev.azure.com") => {
                let (project, name) = path.strip_prefix("v3/")?.rsplit_once('/')?;
                format!("https://dev.azure.com/{project}/_git/{name}")
            }
            ("ssh", host) => format!("https://{}/{path}", host.trim_start_matches("ssh.")),
            _ => return None,
        }))
    }

    /// The page of a commit.
    pub fn commit(&self, id: &str) -> String {
        format!("{}/{}/{id}", self.0, if self.is_bitbucket() { "commits" } else { "commit" })
    }

    /// The page of a line. Unknown hosts get GitHub's form.
    pub fn line(&self, id: &str, file: &str, line: u32) -> String {
        let encode = |byte: u8| match byte.is_ascii_alphanumeric() || b"/._-".contains(&byte) {
            true => char::from(byte).to_string(),
            false => format!("%{byte:02X}"),
        };
        let (base, file) = (&self.0, String::from_iter(file.bytes().map(encode)));
        if self.is_bitbucket() {
            format!("{base}/src/{id}/{file}#lines-{line}")
        } else if base.contains("/_git/") {
            format!("{base}?path=/{file}&version=GC{id}&line={line}")
        } else {
            format!("{base}/blob/{id}/{file}#L{line}")
        }
    }

    /// The page that opens a pull request from `branch` into `base`. Unknown hosts get the form
    /// that GitHub, Gitea and Forgejo share.
    pub fn pull_request(&self, base: &str, branch: &str) -> String {
        let page = &self.0;
        if self.is_bitbucket() {
            format!("{page}/pull-requests/new?source={branch}&dest={base}")
        } else if page.contains("/_git/") {
            format!("{page}/pullrequestcreate?sourceRef={branch}&targetRef={base}")
        } else if page.split('/').nth(2).is_some_and(|host| host.contains("gitlab")) {
            let field = |name| format!("merge_request%5B{name}_branch%5D");
            format!(
                "{page}/-/merge_requests/new?{}={branch}&{}={base}",
                field("source"),
                field("target")
            )
        } else {
            format!("{page}/compare/{base}...{branch}")
        }
    }

    fn is_bitbucket(&self) -> bool {
        self.0.starts_with("https://bitbucket.org/")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_have_the_form_of_the_host_and_no_credentials() {
        let link = |remote| WebAddress::of(remote).map(|web| web.line("c", "a #.yaml", 3));
        for remote in [
            "https://user:token@example.org/o/r.git/",
            "ssh://git@example.org:2222/o/r",
            "git@example.org:o/r.git",
        ] {
            assert_eq!(link(remote).unwrap(), "https://example.org/o/r/blob/c/a%20%23.yaml#L3");
        }
        assert!(link("git@bitbucket.org:o/r").unwrap().ends_with("/src/c/a%20%23.yaml#lines-3"));
        assert!(link("git@ssh.dev.azure.com:v3/o/p/r").unwrap().contains("com/o/p/_git/r?path="));
        assert_eq!([link("file:///srv/r.git"), link("/srv/a:b")], [None, None]);
    }
}
