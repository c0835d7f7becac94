//! Kubernetes' channels in the messages of a WebSocket: the first byte is the number of the channel
//! (kubernetes.io/docs/reference/command-line-tools-reference: `channel.k8s.io` subprotocols).

use base64::{Engine, engine::general_purpose::STANDARD};

use super::{Size, Sizes, Source, StreamEnd};

/// The subprotocols of exec and attach, the best first.
pub const COMMAND_PROTOCOLS: [&str; 5] = [
    "v5.channel.k8s.io",
    "v4.channel.k8s.io",
    "v4.base64.channel.k8s.io",
    "channel.k8s.io",
    "base64.channel.k8s.io",
];

/// The subprotocols of port-forward with two channels for each port, the best first.
pub const FORWARD_PROTOCOLS: [&str; 2] = ["v4.channel.k8s.io", "v4.base64.channel.k8s.io"];

/// The subprotocol of port-forward whose messages carry SPDY.
pub const TUNNEL_PROTOCOL: &str = "SPDY/3.1+portforward.k8s.io";

/// Maximum number of ports in one port-forward over channels: the channel number is a byte, and
/// each port has two channels.
pub const PORTS_MAX: usize = 128;

const STDIN: u8 = 0;
const STDOUT: u8 = 1;
const STDERR: u8 = 2;
const ERROR: u8 = 3;
const RESIZE: u8 = 4;
/// The number of the message that closes another channel, since version 5.
const CLOSE: u8 = 255;

/// An invalid message.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The message is empty, so it has no channel.
    #[error("message has no channel")]
    Empty,
    /// Clients must not send on this channel.
    #[error("channel {0} does not accept input")]
    Channel(u8),
    /// The message is not base64, but the subprotocol needs base64.
    #[error("message is not valid base64")]
    Base64,
}

/// The encoding of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Packing {
    base64: bool,
    /// Whether the end of a command is sent as a `Status`, since version 4.
    status: bool,
    /// Whether channels can be closed, since version 5.
    close: bool,
}

/// A message from a client of exec or attach.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientMessage {
    /// Input for the process.
    Input(Vec<u8>),
    /// The end of the input.
    InputEnds,
    /// The size of the terminal.
    Size(Size),
    /// A message without an effect.
    Nothing,
}

impl Packing {
    /// The encoding of a subprotocol, or of a client that named none.
    pub fn of(protocol: &str) -> Self {
        Self {
            base64: protocol.contains("base64"),
            status: protocol.starts_with("v4.") || protocol.starts_with("v5."),
            close: protocol.starts_with("v5."),
        }
    }

    /// Whether the messages are text.
    pub fn is_text(self) -> bool {
        self.base64
    }

    /// Encodes a message.
    pub fn pack(self, channel: u8, bytes: &[u8]) -> Vec<u8> {
        match self.base64 {
            // In base64 messages, the channel is written as a digit.
            true => format!("{channel}{}", STANDARD.encode(bytes)).into_bytes(),
            false => [&[channel], bytes].concat(),
        }
    }

    /// Decodes a message into its channel and its bytes.
    pub fn unpack(self, message: &[u8]) -> Result<(u8, Vec<u8>), Error> {
        let (&channel, bytes) = message.split_first().ok_or(Error::Empty)?;
        if !self.base64 {
            return Ok((channel, bytes.to_vec()));
        }
        let bytes = STANDARD.decode(bytes).map_err(|_| Error::Base64)?;
        match channel {
            b'0'..=b'9' => Ok((channel - b'0', bytes)),
            other => Err(Error::Channel(other)),
        }
    }

    /// A message with output of a command.
    pub fn output(self, source: Source, bytes: &[u8]) -> Vec<u8> {
        let channel = match source {
            Source::Stdout => STDOUT,
            Source::Stderr => STDERR,
        };
        self.pack(channel, bytes)
    }

    /// The message about the end of a command.
    pub fn end(self, ended: &StreamEnd) -> Vec<u8> {
        let text = match self.status {
            true => ended.status().to_string(),
            false => ended.text(),
        };
        self.pack(ERROR, text.as_bytes())
    }
}

/// Decodes the messages of an exec or attach client.
#[derive(Debug)]
pub struct Commands {
    packing: Packing,
    sizes: Sizes,
}

impl Commands {
    /// A decoder for one connection.
    pub fn new(packing: Packing) -> Self {
        Self { packing, sizes: Sizes::default() }
    }

    /// Reads a message.
    pub fn receive(&mut self, message: &[u8]) -> Result<ClientMessage, Error> {
        let (channel, bytes) = self.packing.unpack(message)?;
        Ok(match channel {
            STDIN => ClientMessage::Input(bytes),
            RESIZE => {
                self.sizes.receive(&bytes).map_or(ClientMessage::Nothing, ClientMessage::Size)
            }
            CLOSE if self.packing.close && bytes == [STDIN] => ClientMessage::InputEnds,
            CLOSE if self.packing.close => ClientMessage::Nothing,
            other => return Err(Error::Channel(other)),
        })
    }
}

/// The channels of a port-forward: each port has an even channel for data, and the next channel for
/// errors.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ports {
    packing: Packing,
    ports: Vec<u16>,
}

impl Ports {
    /// The channels for the ports of a request, at most [`PORTS_MAX`].
    pub fn new(packing: Packing, ports: Vec<u16>) -> Self {
        Self { packing, ports }
    }

    /// The first messages: each channel sends the number of its port.
    pub fn begin(&self) -> Vec<Vec<u8>> {
        let both = |(at, port): (usize, &u16)| {
            [2 * at, 2 * at + 1].map(|channel| self.pack(channel, &port.to_le_bytes()))
        };
        self.ports.iter().enumerate().flat_map(both).collect()
    }

    /// A message with bytes from the port at index `at`.
    pub fn data(&self, at: usize, bytes: &[u8]) -> Vec<u8> {
        self.pack(2 * at, bytes)
    }

    /// The message that the port at index `at` cannot be reached.
    pub fn error(&self, at: usize, why: &str) -> Vec<u8> {
        self.pack(2 * at + 1, why.as_bytes())
    }

    /// The index of the port and the bytes for it; clients must not send on error channels.
    pub fn receive(&self, message: &[u8]) -> Result<(usize, Vec<u8>), Error> {
        let (channel, bytes) = self.packing.unpack(message)?;
        let at = usize::from(channel / 2);
        match channel % 2 == 0 && at < self.ports.len() {
            true => Ok((at, bytes)),
            false => Err(Error::Channel(channel)),
        }
    }

    fn pack(&self, channel: usize, bytes: &[u8]) -> Vec<u8> {
        self.packing.pack(u8::try_from(channel).unwrap_or(u8::MAX), bytes)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn receive(protocol: &str, message: &[u8]) -> Result<ClientMessage, Error> {
        Commands::new(Packing::of(protocol)).receive(message)
    }

    #[test]
    fn stdin_resize_and_close_messages_are_decoded() {
        assert_eq!(
            receive("v5.channel.k8s.io", b"\0ls\n"),
            Ok(ClientMessage::Input(b"ls\n".to_vec()))
        );
        assert_eq!(receive("v5.channel.k8s.io", b"\xff\0"), Ok(ClientMessage::InputEnds));
        assert_eq!(receive("v5.channel.k8s.io", b"\xff\x01"), Ok(ClientMessage::Nothing));
        assert_eq!(receive("v4.channel.k8s.io", b"\xff\0"), Err(Error::Channel(255)));
        let size = Ok(ClientMessage::Size(Size { width: 80, height: 24 }));
        assert_eq!(receive("v4.channel.k8s.io", b"\x04{\"Width\":80,\"Height\":24}\n"), size);
        assert_eq!(receive("v4.channel.k8s.io", b"\x01x"), Err(Error::Channel(1)));
        assert_eq!(receive("v4.channel.k8s.io", b""), Err(Error::Empty));
        assert_eq!(
            receive("base64.channel.k8s.io", b"0bHMK"),
            Ok(ClientMessage::Input(b"ls\n".to_vec()))
        );
        assert_eq!(receive("base64.channel.k8s.io", b"0!"), Err(Error::Base64));
    }

    #[test]
    fn exit_status_and_output_are_encoded_per_protocol_version() {
        let exit = StreamEnd::Exit(3);
        let v4 = Packing::of("v4.channel.k8s.io").end(&exit);
        assert_eq!(v4[0], 3);
        assert!(v4.ends_with(b"\"status\":\"Failure\"}"), "{}", String::from_utf8_lossy(&v4));
        let old = Packing::of("channel.k8s.io").end(&exit);
        assert_eq!(old, b"\x03command terminated with non-zero exit code: 3");
        let text = Packing::of("v4.base64.channel.k8s.io").output(Source::Stderr, b"ls\n");
        assert_eq!(text, b"2bHMK");
    }

    #[test]
    fn each_forwarded_port_has_a_data_and_an_error_channel() {
        let ports = Ports::new(Packing::of("v4.channel.k8s.io"), vec![80, 8080]);
        let begin: [&[u8]; 4] = [b"\0\x50\0", b"\x01\x50\0", b"\x02\x90\x1f", b"\x03\x90\x1f"];
        assert_eq!(ports.begin(), begin);
        assert_eq!(ports.receive(b"\x02hi"), Ok((1, b"hi".to_vec())));
        assert_eq!(ports.receive(b"\x03hi"), Err(Error::Channel(3)));
        assert_eq!(ports.receive(b"\x04hi"), Err(Error::Channel(4)));
        assert_eq!(ports.data(1, b"hi"), b"\x02hi");
        assert_eq!(ports.error(1, "no"), b"\x03no");
    }

    proptest! {
        #[test]
        fn arbitrary_messages_do_not_panic(protocol in 0..COMMAND_PROTOCOLS.len(), message: Vec<u8>) {
            let packing = Packing::of(COMMAND_PROTOCOLS[protocol]);
            let mut commands = Commands::new(packing);
            if let Ok(ClientMessage::Input(bytes)) = commands.receive(&message) {
                prop_assert!(bytes.len() < message.len());
            }
            let ports = Ports::new(packing, vec![1, 2]);
            if let Ok((at, _)) = ports.receive(&message) {
                prop_assert!(at < 2);
            }
        }

        #[test]
        fn pack_and_unpack_round_trip(protocol in 0..COMMAND_PROTOCOLS.len(), bytes: Vec<u8>) {
            let packing = Packing::of(COMMAND_PROTOCOLS[protocol]);
            prop_assert_eq!(packing.unpack(&packing.pack(1, &bytes)), Ok((1, bytes)));
        }
    }
}
