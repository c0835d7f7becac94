//! The sandbox image, which the binary contains.
//!
//! Its only file is the pause program; `build.rs` assembles it from `pause/ARCH.s`. With an
//! argument ([`OWN_NETWORK`]), the program creates a network namespace, which the other containers
//! of the pod join, and then drops all capabilities, including its bounding set. If one of these
//! calls fails, it exits with status 1, because the pod would be on the node's network.
//!
//! Then it ignores SIGCHLD, so that the kernel reaps the processes that PID 1 inherits in a shared
//! process namespace, and sleeps until it is killed.

use serde_json::json;
use sha2::{Digest, Sha256};

/// The name of the sandbox image. Its last part changes with the content.
pub const SANDBOX: &str = "mainstay.io/sandbox:2";

/// The name of the sandbox image of older agents, whose sandboxes keep running.
pub const OLD_SANDBOX: &str = "mainstay.io/sandbox:1";

/// The argument that makes the sandbox process create a network namespace.
pub const OWN_NETWORK: &str = "own-network";

/// The position-independent code and data of the pause program; the entry point is the first byte.
const PAUSE_CODE: &[u8] = include_bytes!(concat!(env!("OUT_DIR"), "/pause.bin"));

/// The target architecture in an ELF header: `EM_AARCH64` or `EM_X86_64`.
const ELF_MACHINE: u16 = if cfg!(target_arch = "aarch64") { 183 } else { 62 };

/// A file of an image.
#[derive(Clone, Copy, Debug)]
pub struct File<'a> {
    /// The path relative to the root: `bin/app`.
    pub path: &'a str,
    /// The permission bits.
    pub mode: u32,
    /// The content.
    pub bytes: &'a [u8],
}

/// Returns the sandbox image for this host as a docker-archive; its id is the same on every node.
pub fn sandbox() -> std::io::Result<Vec<u8>> {
    let file = File { path: "pause", mode: 0o755, bytes: &program() };
    archive(SANDBOX, &[file], &["/pause"])
}

/// The pause program as an executable for the target architecture.
pub(crate) fn program() -> Vec<u8> {
    elf(ELF_MACHINE, PAUSE_CODE)
}

/// Writes an image with one layer as a Docker archive (`docker load`). All times are 1970, so that
/// the same content has the same image id everywhere.
pub fn archive(name: &str, files: &[File<'_>], entrypoint: &[&str]) -> std::io::Result<Vec<u8>> {
    let layer = tar(files)?;
    let diff = format!("sha256:{}", hex(&Sha256::digest(&layer)));
    let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
    let config = json!({
        "architecture": architecture,
        "os": "linux",
        "created": "1970-01-01T00:00:00Z",
        "config": {"Entrypoint": entrypoint},
        "rootfs": {"type": "layers", "diff_ids": [diff]},
        "history": [{"created": "1970-01-01T00:00:00Z", "created_by": "mainstay"}],
    })
    .to_string();
    let config_name = format!("{}.json", hex(&Sha256::digest(config.as_bytes())));
    let manifest = json!([{
        "Config": config_name, "RepoTags": [name], "Layers": ["layer.tar"],
    }])
    .to_string();
    tar(&[
        File { path: &config_name, mode: 0o644, bytes: config.as_bytes() },
        File { path: "layer.tar", mode: 0o644, bytes: &layer },
        File { path: "manifest.json", mode: 0o644, bytes: manifest.as_bytes() },
    ])
}

fn tar(files: &[File<'_>]) -> std::io::Result<Vec<u8>> {
    let mut builder = tar::Builder::new(Vec::new());
    for file in files {
        let mut header = tar::Header::new_gnu();
        header.set_size(file.bytes.len() as u64);
        header.set_mode(file.mode);
        header.set_mtime(0);
        header.set_uid(0);
        header.set_gid(0);
        builder.append_data(&mut header, file.path, file.bytes)?;
    }
    builder.into_inner()
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|b| format!("{b:02x}")).collect()
}

/// A static ELF executable of one segment that holds the headers and the code. A linker's output
/// differs between toolchains, and the image id would differ with it.
fn elf(machine: u16, code: &[u8]) -> Vec<u8> {
    const BASE: u64 = 0x40_0000;
    const HEADERS: u64 = 64 + 56;
    let size = HEADERS + code.len() as u64;
    let mut out = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    out.extend(2u16.to_le_bytes()); // an executable
    out.extend(machine.to_le_bytes());
    out.extend(1u32.to_le_bytes());
    out.extend((BASE + HEADERS).to_le_bytes()); // the entry point
    out.extend(64u64.to_le_bytes()); // program headers
    out.extend(0u64.to_le_bytes()); // no section headers
    out.extend(0u32.to_le_bytes());
    for half in [64u16, 56, 1, 0, 0, 0] {
        out.extend(half.to_le_bytes());
    }
    out.extend(1u32.to_le_bytes()); // to be loaded
    out.extend(5u32.to_le_bytes()); // readable, executable
    for word in [0, BASE, BASE, size, size, 0x1_0000] {
        out.extend(word.to_le_bytes());
    }
    out.extend(code);
    out
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn pause_binary_runs_until_killed() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("pause");
        std::fs::write(&path, program()).unwrap();
        let mode = std::os::unix::fs::PermissionsExt::from_mode(0o755);
        std::fs::set_permissions(&path, mode).unwrap();
        let mut child = std::process::Command::new(&path).spawn().unwrap();
        // The process waits once the kernel reports that it sleeps in a system call.
        let stat = format!("/proc/{}/status", child.id());
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(30);
        let ignores_children = |text: &str| {
            let mask = text.lines().find_map(|l| l.strip_prefix("SigIgn:\t")).unwrap_or("0");
            u64::from_str_radix(mask, 16).unwrap() & (1 << 16) != 0
        };
        while !ignores_children(&std::fs::read_to_string(&stat).unwrap()) {
            assert!(child.try_wait().unwrap().is_none(), "it ended");
            assert!(std::time::Instant::now() < deadline, "it never ignored SIGCHLD");
            std::thread::yield_now();
        }
        assert!(child.try_wait().unwrap().is_none(), "it ended");
        child.kill().unwrap();
        assert_eq!(child.wait().unwrap().signal(), Some(9));
    }

    /// A node loads the image only if it has none of that name, so new code needs a new name.
    #[test]
    fn the_image_name_identifies_the_program() {
        let digest = if cfg!(target_arch = "aarch64") {
            "b80bb96e622affc6857c888b7cec2bb7c657cfd660d29f81fb6aa5992aa96172"
        } else {
            "3691070cad6248fdf4464d79b34f490e8ddd542820dd909dcbeb0bad49399bd7"
        };
        let found = hex(&Sha256::digest(program()));
        assert_eq!((SANDBOX, found.as_str()), ("mainstay.io/sandbox:2", digest));
    }

    #[test]
    fn pause_image_is_reproducible_and_small() {
        assert_eq!(sandbox().unwrap(), sandbox().unwrap());
        assert!(sandbox().unwrap().len() < 16 << 10);
    }
}
