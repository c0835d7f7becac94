//! Typed messages over a stream: a length (4 bytes, big endian), then that many bytes of JSON.

use std::{collections::BTreeMap, io};

use model::session::FRAME_BYTES_MAX;
use serde::{
    Serialize,
    de::{DeserializeOwned, IgnoredAny},
};
use serde_json::json;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// Reads the next message that this release knows; `None` when the peer closed the stream between
/// two messages. A peer of a later release may send further messages, which are skipped.
pub async fn read_frame<T: DeserializeOwned>(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<Option<T>> {
    loop {
        let Some(frame) = next_frame(stream).await? else { return Ok(None) };
        match serde_json::from_slice(&frame) {
            Ok(message) => return Ok(Some(message)),
            Err(_) if name(&frame).is_some_and(|name| is_unknown::<T>(&name)) => {}
            Err(error) => return Err(error.into()),
        }
    }
}

async fn next_frame(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Option<Vec<u8>>> {
    let length = match stream.read_u32().await {
        Ok(length) => length as usize,
        Err(e) if e.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(e) => return Err(e),
    };
    if length > FRAME_BYTES_MAX {
        let text = format!("frame of {length} bytes exceeds the limit of {FRAME_BYTES_MAX}");
        return Err(io::Error::new(io::ErrorKind::InvalidData, text));
    }
    // The buffer grows with the bytes that arrive, not with the length that the peer announces.
    let mut frame = Vec::new();
    stream.take(length as u64).read_to_end(&mut frame).await?;
    if frame.len() < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(Some(frame))
}

/// The name of a message: the only key of an object, or a text.
fn name(frame: &[u8]) -> Option<String> {
    let named = serde_json::from_slice::<BTreeMap<String, IgnoredAny>>(frame);
    let mut names = named.map_or_else(
        |_| serde_json::from_slice::<String>(frame).into_iter().collect(),
        |all| all.into_keys().collect::<Vec<_>>(),
    );
    names.pop().filter(|_| names.is_empty())
}

/// Whether `T` has no message of this name. serde reads the name before the content, so the content
/// makes no difference.
fn is_unknown<T: DeserializeOwned>(name: &str) -> bool {
    let error = serde_json::from_value::<T>(json!({ name: null })).err();
    error.is_some_and(|e| e.to_string().starts_with(&format!("unknown variant `{name}`")))
}

/// Writes one message and flushes it.
pub async fn write_frame(
    stream: &mut (impl AsyncWrite + Unpin),
    message: &impl Serialize,
) -> io::Result<()> {
    let frame = serde_json::to_vec(message)?;
    if frame.len() > FRAME_BYTES_MAX {
        let text = format!("frame of {} bytes exceeds the limit of {FRAME_BYTES_MAX}", frame.len());
        return Err(io::Error::new(io::ErrorKind::InvalidInput, text));
    }
    let length = u32::try_from(frame.len()).unwrap_or(u32::MAX);
    // One write: with TLS, each write becomes a separate record and packet.
    let bytes = [&length.to_be_bytes()[..], &frame].concat();
    stream.write_all(&bytes).await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use model::{
        Timestamp,
        session::{ToAgent, ToServer},
    };

    use super::*;

    /// Must not happen: a message of a later release closes the session, which reconnects forever,
    /// and the node's pods are rescheduled.
    #[tokio::test]
    async fn messages_of_a_later_release_are_skipped() {
        let (mut there, mut here) = tokio::io::duplex(1 << 16);
        let later = [json!({ "dance": { "steps": [1, 2] } }), json!("rest")];
        for message in &later {
            write_frame(&mut there, message).await.unwrap();
        }
        write_frame(&mut there, &ToServer::Heartbeat(Timestamp(7))).await.unwrap();
        let found = read_frame::<ToServer>(&mut here).await.unwrap();
        assert_eq!(found, Some(ToServer::Heartbeat(Timestamp(7))));
        // A known message with a content that cannot be read is an error, even when the reason is a
        // variant inside.
        for bad in [json!({ "heartbeat": "noon" }), json!({ "desired": 1 }), json!([1]), json!({})]
        {
            write_frame(&mut there, &bad).await.unwrap();
            let error = match bad.get("desired") {
                Some(_) => read_frame::<ToAgent>(&mut here).await.err(),
                None => read_frame::<ToServer>(&mut here).await.err(),
            };
            assert!(error.is_some(), "{bad}");
        }
        write_frame(&mut there, &later[0]).await.unwrap();
        drop(there);
        assert_eq!(read_frame::<ToServer>(&mut here).await.unwrap(), None);
    }
}
