//! Runs the program of `tests/go/kubernetes-says`, which has Kubernetes' own rules.

use std::{
    io::{BufRead, BufReader, Write},
    path::{Path, PathBuf},
    process::{Child, ChildStdout, Command, Stdio},
    thread,
};

use serde::Deserialize;
use serde_json::Value;

/// The result of Kubernetes' rules for one manifest.
#[derive(Debug, Default, Deserialize)]
pub(crate) struct Answer {
    pub(crate) object: Option<Value>,
    pub(crate) unreadable: Option<String>,
    #[serde(default)]
    pub(crate) causes: Vec<Cause>,
    pub(crate) unknown: Option<String>,
}

#[derive(Debug, Deserialize)]
pub(crate) struct Cause {
    pub(crate) reason: String,
    pub(crate) field: String,
    pub(crate) message: String,
}

pub(crate) struct Program {
    child: Child,
    answers: BufReader<ChildStdout>,
}

impl Program {
    /// Starts the program; `None` when `tests/run prepare` could not build it.
    pub(crate) fn start() -> Option<Self> {
        let program = program()?;
        let mut child =
            Command::new(program).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        let answers = BufReader::new(child.stdout.take().unwrap());
        Some(Self { child, answers })
    }

    /// The program's answers for `sent`; `meanwhile` runs at the same time.
    pub(crate) fn ask<T>(
        &mut self,
        sent: &[Value],
        meanwhile: impl FnOnce() -> T,
    ) -> (Vec<Answer>, T) {
        let question = |sent| format!("{}\n", serde_json::json!({ "sent": sent }));
        let questions: String = sent.iter().map(question).collect();
        let (stdin, answers) = (self.child.stdin.as_mut().unwrap(), &mut self.answers);
        let read = || sent.iter().map(|_| read(answers)).collect();
        thread::scope(|scope| {
            scope.spawn(|| stdin.write_all(questions.as_bytes()).unwrap());
            let answers = scope.spawn(read);
            let done = meanwhile();
            (answers.join().unwrap(), done)
        })
    }
}

fn read(answers: &mut impl BufRead) -> Answer {
    let mut line = String::new();
    answers.read_line(&mut line).unwrap();
    serde_json::from_str(&line).unwrap_or_else(|e| panic!("{e}: {line}"))
}

impl Drop for Program {
    fn drop(&mut self) {
        // The program ends at the end of its input.
        drop(self.child.stdin.take());
        drop(self.child.wait());
    }
}

/// The path of the program that `tests/run prepare` built.
fn program() -> Option<PathBuf> {
    let above = Path::new(env!("CARGO_BIN_EXE_mainstay")).ancestors();
    above.map(|dir| dir.join("tools/kubernetes-says")).find(|path| path.exists())
}
