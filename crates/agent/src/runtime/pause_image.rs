//! The image of the sandbox, which the binary contains.

use serde_json::json;
use sha2::{Digest, Sha256};

/// The name of the sandbox image. Its last part changes with the content.
pub const SANDBOX: &str = "mainstay.io/sandbox:2";

/// The name of the sandbox image of older agents, whose sandboxes run on.
pub const OLD_SANDBOX: &str = "mainstay.io/sandbox:1";

/// The argument with which the sandbox's program makes a network namespace.
pub const OWN_NETWORK: &str = "own-network";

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

/// Returns the sandbox image for this machine as a docker-archive; its id is the same on every
/// node.
pub fn sandbox() -> std::io::Result<Vec<u8>> {
    let file = File { path: "pause", mode: 0o755, bytes: &program() };
    archive(SANDBOX, &[file], &["/pause"])
}

/// The program of the sandbox, for this machine.
pub(crate) fn program() -> Vec<u8> {
    match cfg!(target_arch = "aarch64") {
        true => elf(183, &pause_aarch64()),
        false => elf(62, &pause_x86_64()),
    }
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

/// The data behind the code of the sandbox's program: the header of `capset` (version 3, this
/// process), then a `struct sigaction` with `SIG_IGN` and no flags. Its last 24 bytes are zero, and
/// so they are also an empty set of capabilities.
fn data() -> [u8; 40] {
    let mut data = [0; 40];
    data[..4].copy_from_slice(&0x2008_0522u32.to_le_bytes());
    data[8] = 1;
    data
}

/// The program of the sandbox.
///
/// With an argument ([`OWN_NETWORK`]), it first makes a network namespace, which the other
/// containers of the pod join, and then gives up every capability, also those that it could get
/// back (the bounding set). If one of these calls fails, the program ends, because the pod would be
/// on the node's network.
///
/// Then it ignores SIGCHLD, so that the kernel reaps the processes that process 1 inherits in a
/// shared process namespace, and waits for ever.
fn pause_x86_64() -> Vec<u8> {
    let mut code = vec![
        0x48, 0x83, 0x3c, 0x24, 1, // cmp qword [rsp], 1: the number of arguments
        0x74, 77, // je hold
        0xbf, 0, 0, 0, 0x40, // mov edi, CLONE_NEWNET
        0xb8, 0x10, 1, 0, 0, // mov eax, unshare
        0x0f, 0x05, // syscall
        0x89, 0xc3, // mov ebx, eax
        0xbf, 24, 0, 0, 0, // mov edi, PR_CAPBSET_DROP
        0xbe, 21, 0, 0, 0, // mov esi, CAP_SYS_ADMIN
        0xb8, 157, 0, 0, 0, // mov eax, prctl
        0x0f, 0x05, // syscall
        0x09, 0xc3, // or ebx, eax
        0xbf, 24, 0, 0, 0, // mov edi, PR_CAPBSET_DROP
        0xbe, 8, 0, 0, 0, // mov esi, CAP_SETPCAP
        0xb8, 157, 0, 0, 0, // mov eax, prctl
        0x0f, 0x05, // syscall
        0x09, 0xc3, // or ebx, eax
        0x48, 0x8d, 0x3d, 70, 0, 0, 0, // lea rdi, [rip + 70]: the header
        0x48, 0x8d, 0x35, 79, 0, 0, 0, // lea rsi, [rip + 79]: no capability
        0xb8, 126, 0, 0, 0, // mov eax, capset
        0x0f, 0x05, // syscall
        0x09, 0xc3, // or ebx, eax
        0x75, 36, // jne fail
        0xbf, 17, 0, 0, 0, // hold: mov edi, SIGCHLD
        0x48, 0x8d, 0x35, 48, 0, 0, 0, // lea rsi, [rip + 48]: the action
        0x31, 0xd2, // xor edx, edx
        0x41, 0xba, 8, 0, 0, 0, // mov r10d, 8
        0xb8, 13, 0, 0, 0, // mov eax, rt_sigaction
        0x0f, 0x05, // syscall
        0xb8, 34, 0, 0, 0, // again: mov eax, pause
        0x0f, 0x05, // syscall
        0xeb, 0xf7, // jmp again
        0xbf, 1, 0, 0, 0, // fail: mov edi, 1
        0xb8, 60, 0, 0, 0, // mov eax, exit
        0x0f, 0x05, // syscall
    ];
    code.resize(136, 0);
    code.extend(data());
    code
}

/// The same for 64-bit ARM, which has no `pause`; `ppoll` without files waits for ever too.
fn pause_aarch64() -> Vec<u8> {
    const SVC: u32 = 0xd400_0001;
    /// `orr x19, x19, x0`: collects the errors.
    const COLLECT: u32 = 0xaa00_0273;
    let mov = |register: u32, value: u32| 0xd280_0000 | (value << 5) | register;
    // The address of the data at `offset`, which begin 38 instructions after the start.
    let adr = |register: u32, at: u32, offset: u32| {
        0x1000_0000 | ((38 - at + offset / 4) << 5) | register
    };
    let code = [
        0xf940_03e0, // ldr x0, [sp]: the number of arguments
        0xf100_041f, // cmp x0, 1
        0x5400_0280, // b.eq hold
        0xd2a8_0000, // mov x0, CLONE_NEWNET
        mov(8, 97),  // unshare
        SVC,
        0xaa00_03f3, // mov x19, x0
        mov(0, 24),  // PR_CAPBSET_DROP
        mov(1, 21),  // CAP_SYS_ADMIN
        mov(8, 167), // prctl
        SVC,
        COLLECT,
        mov(0, 24), // PR_CAPBSET_DROP
        mov(1, 8),  // CAP_SETPCAP
        SVC,
        COLLECT,
        adr(0, 16, 0),  // the header
        adr(1, 17, 16), // no capability
        mov(8, 91),     // capset
        SVC,
        COLLECT,
        0xb500_01d3, // cbnz x19, fail
        mov(0, 17),  // hold: SIGCHLD
        adr(1, 23, 8),
        mov(2, 0),
        mov(3, 8),
        mov(8, 134), // rt_sigaction
        SVC,
        mov(0, 0), // again:
        mov(1, 0),
        mov(2, 0),
        mov(3, 0),
        mov(8, 73), // ppoll
        SVC,
        0x17ff_fffa, // b again
        mov(0, 1),   // fail:
        mov(8, 93),  // exit
        SVC,
    ];
    let mut bytes: Vec<u8> = code.iter().flat_map(|word| word.to_le_bytes()).collect();
    bytes.extend(data());
    bytes
}

/// A static ELF executable of one segment that holds the headers and the code.
fn elf(machine: u16, code: &[u8]) -> Vec<u8> {
    const BASE: u64 = 0x40_0000;
    const HEADERS: u64 = 64 + 56;
    let size = HEADERS + code.len() as u64;
    let mut out = vec![0x7f, b'E', b'L', b'F', 2, 1, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    out.extend(2u16.to_le_bytes()); // an executable
    out.extend(machine.to_le_bytes());
    out.extend(1u32.to_le_bytes());
    out.extend((BASE + HEADERS).to_le_bytes()); // where it begins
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
    fn the_sandbox_program_runs_until_it_is_killed() {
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

    #[test]
    fn the_same_content_gives_the_same_bytes() {
        assert_eq!(sandbox().unwrap(), sandbox().unwrap());
        assert!(sandbox().unwrap().len() < 16 << 10);
    }
}
