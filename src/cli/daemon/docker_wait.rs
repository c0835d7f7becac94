//! Waits for Docker before starting an agent in the background, where it would wait forever.

use std::{
    io::{self, Read, Write},
    os::unix::net::UnixStream,
    path::Path,
    time::{Duration, Instant},
};

use crate::cli::Error;

/// The time that a Docker daemon gets to finish starting.
pub(crate) const PATIENCE: Duration = Duration::from_secs(30);

/// The time between two attempts.
const RETRY: Duration = Duration::from_millis(250);

/// Returns once Docker responds at `socket`. Fails if it does not within `patience`.
pub(crate) fn wait(socket: &Path, patience: Duration) -> Result<(), Error> {
    let start = Instant::now();
    loop {
        let Err(error) = ping(socket) else { return Ok(()) };
        if start.elapsed() >= patience {
            let text = format!("Docker is not responding at {}: {error}", socket.display());
            return Err(Error::yours(text).hint(
                "run `systemctl start docker`, or set `docker` in agent.yaml; then start the agent with `mainstay \
                 agent --detach` (no need to join again)",
            ));
        }
        std::thread::sleep(RETRY);
    }
}

fn ping(socket: &Path) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(PATIENCE))?;
    stream.write_all(b"GET /_ping HTTP/1.1\r\nHost: docker\r\nConnection: close\r\n\r\n")?;
    stream.read_exact(&mut [0])
}

#[cfg(test)]
mod tests {
    use std::os::unix::net::UnixListener;

    use super::*;

    #[test]
    fn a_missing_docker_is_an_error_that_names_its_socket() {
        let dir = tempfile::tempdir().unwrap();
        let socket = dir.path().join("docker.sock");
        let error = wait(&socket, Duration::ZERO).unwrap_err();
        assert!(error.message.contains("docker.sock"), "{}", error.message);

        let listener = UnixListener::bind(&socket).unwrap();
        let docker = std::thread::spawn(move || {
            let (mut stream, _) = listener.accept().unwrap();
            stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").unwrap();
            stream
        });
        wait(&socket, Duration::ZERO).unwrap();
        docker.join().unwrap();
    }
}
