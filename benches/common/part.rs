//! A copy of the program that serves in a separate process. It prints its address in the first
//! line, and ends when its standard input ends.

use std::{
    io::{BufRead, BufReader, Write as _},
    net::SocketAddr,
    path::Path,
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use super::{PART, Result};

/// The first process's handle on a serving part.
pub(crate) struct Serving {
    child: Child,
    stdin: ChildStdin,
    lines: std::io::Lines<BufReader<ChildStdout>>,
    /// The address at which the part serves.
    pub(crate) address: SocketAddr,
}

impl Serving {
    /// Starts a part and waits until it serves.
    pub(crate) fn start(name: &str, dir: &Path) -> Result<Self> {
        let mut child = Command::new(std::env::current_exe()?)
            .env(PART, format!("{name}:{}", dir.display()))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()?;
        let stdin = child.stdin.take().ok_or("no stdin")?;
        let mut lines = BufReader::new(child.stdout.take().ok_or("no stdout")?).lines();
        let first = lines.next().ok_or("the part ended before it served")??;
        Ok(Self { child, stdin, lines, address: first.parse()? })
    }

    /// Sends a word to the part and returns the line that it answers.
    pub(crate) fn ask(&mut self, word: &str) -> Result<String> {
        writeln!(self.stdin, "{word}")?;
        Ok(self.lines.next().ok_or("the part has ended")??)
    }

    /// The memory of the part; `field` is a field of `/proc/PID/status`.
    pub(crate) fn memory_mib(&self, field: &str) -> f64 {
        super::memory_of(&self.child.id().to_string(), field)
    }

    /// The CPU time that the part has used.
    pub(crate) fn cpu_ms(&self) -> f64 {
        super::cpu_ms_of(&self.child.id().to_string())
    }

    /// Resets the highest resident memory to the memory that is resident now.
    pub(crate) fn forget_peak(&self) -> Result<()> {
        Ok(std::fs::write(format!("/proc/{}/clear_refs", self.child.id()), "5")?)
    }
}

impl Drop for Serving {
    fn drop(&mut self) {
        // An error does not matter: the measurement is over.
        drop(self.child.kill());
        drop(self.child.wait());
    }
}

/// The main loop of a serving part: prints the address, then answers each word until the first
/// process is gone.
pub(crate) async fn serve<F>(address: SocketAddr, mut answer: impl FnMut(String) -> F) -> Result<()>
where
    F: Future<Output = Result<String>>,
{
    println!("{address}");
    let (words, mut received) = tokio::sync::mpsc::unbounded_channel();
    std::thread::spawn(move || {
        let lines = std::io::stdin().lines().map_while(std::result::Result::ok);
        lines.map(|line| words.send(line)).all(|sent| sent.is_ok())
    });
    while let Some(word) = received.recv().await {
        println!("{}", answer(word).await?);
    }
    Ok(())
}
