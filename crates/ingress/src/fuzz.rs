//! Feeds damaged headers to the reader of the PROXY protocol.

#[path = "../../../tests/fuzz/engine.rs"]
mod engine;

use futures_util::FutureExt;

use crate::proxy_protocol::read;

#[test]
fn proxy_protocol_headers() {
    let version_2 = |rest: &[u8]| [b"\r\n\r\n\0\r\nQUIT\n", rest].concat();
    let corpus = [
        b"PROXY TCP4 192.0.2.7 10.0.0.1 50000 443\r\nGET / HTTP/1.1\r\n".to_vec(),
        b"PROXY TCP6 2001:db8::7 ::ffff:10.0.0.1 50000 80\r\n".to_vec(),
        b"PROXY UNKNOWN\r\n".to_vec(),
        version_2(&[0x21, 0x11, 0, 15, 192, 0, 2, 7, 10, 0, 0, 1, 9, 9, 1, 187, 4, 0, 0]),
        version_2(&[&[0x21, 0x21, 0, 36][..], &[7; 36]].concat()),
        version_2(&[0x20, 0, 0, 0]),
    ];
    engine::feed("proxy protocol", &corpus, |input| {
        let mut rest = input;
        let Ok(origin) = read(&mut rest).now_or_never().unwrap() else { return };
        // The bytes after a header belong to the request, and do not change the result.
        let mut header = &input[..input.len() - rest.len()];
        assert_eq!(read(&mut header).now_or_never().unwrap().unwrap(), origin);
        assert!(header.is_empty());
    });
}
