//! Debian's `sshd` on loopback, with keys of its own.

use std::{
    fs,
    io::{BufRead, BufReader},
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
};

/// A running server; it stops when this value is dropped. It accepts the key `client`, and rejects
/// `client-other`; its host key is `host`, and `host-other` is a wrong one.
pub(super) struct Sshd {
    child: Child,
    port: u16,
    dir: PathBuf,
}

impl Drop for Sshd {
    fn drop(&mut self) {
        self.child.kill().ok();
        self.child.wait().ok();
    }
}

impl Sshd {
    /// Starts a server with its keys in `dir`; `None`, with a printed reason, without sshd.
    pub(super) fn start(dir: &Path) -> Option<Self> {
        if !Path::new("/usr/sbin/sshd").exists() {
            testutil::skip(
                &testutil::test_name(),
                testutil::Missing::Setup,
                "/usr/sbin/sshd is not installed (apt-get install openssh-server)",
            );
            return None;
        }
        let ed25519 = ["host", "host-other", "client", "client-other"].map(|key| (key, "ed25519"));
        for (key, key_type) in
            [("host-ecdsa", "ecdsa"), ("host-rsa", "rsa")].into_iter().chain(ed25519)
        {
            let file = dir.join(key);
            let keygen = ["-q", "-t", key_type, "-N", "", "-f", file.to_str().unwrap()];
            assert!(Command::new("ssh-keygen").args(keygen).status().unwrap().success());
        }
        fs::copy(dir.join("client.pub"), dir.join("authorized_keys")).unwrap();
        fs::create_dir_all("/run/sshd").unwrap();
        let port = testutil::reserve_port();
        // A home directory without startup files, so that the user's shell settings do not affect
        // the test.
        let config = format!(
            "ListenAddress 127.0.0.1:{port}\nHostKey {0}/host\nAuthorizedKeysFile \
             {0}/authorized_keys\nStrictModes no\nPermitRootLogin yes\nPidFile none\n\
             HostKey {0}/host-ecdsa\nHostKey {0}/host-rsa\nPasswordAuthentication no\nUsePAM no\n\
             SetEnv HOME={0}\n",
            dir.display()
        );
        fs::write(dir.join("sshd_config"), config).unwrap();
        let mut child = Command::new("/usr/sbin/sshd")
            .args(["-D", "-e", "-f"])
            .arg(dir.join("sshd_config"))
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        let mut lines = BufReader::new(child.stderr.take().unwrap()).lines().map_while(Result::ok);
        assert!(lines.any(|line| line.contains("Server listening")), "sshd did not start");
        // The output must be read continuously, or sshd blocks on a full pipe.
        std::thread::spawn(move || lines.for_each(drop));
        Some(Self { child, port, dir: dir.into() })
    }

    /// The URL of a repository on disk, with the user that runs this test.
    pub(super) fn url(&self, repository: &Path) -> String {
        let user = String::from_utf8(Command::new("id").arg("-un").output().unwrap().stdout);
        let user = user.unwrap();
        format!("ssh://{}@127.0.0.1:{}{}", user.trim(), self.port, repository.display())
    }

    /// The path of a private key.
    pub(super) fn key(&self, name: &str) -> PathBuf {
        self.dir.join(name)
    }

    /// A line for known_hosts with this server's address and the given key.
    pub(super) fn known_host(&self, key: &str) -> String {
        let public = fs::read_to_string(self.dir.join(format!("{key}.pub"))).unwrap();
        format!("[127.0.0.1]:{} {public}", self.port)
    }
}
