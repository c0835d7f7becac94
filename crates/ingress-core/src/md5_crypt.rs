//! The default password hash of `htpasswd`: a thousand rounds of MD5
//! (httpd.apache.org/docs/2.4/misc/password_encryptions.html).

use md5::{Digest, Md5};

/// The number of rounds, which the hash format fixes.
const ROUNDS: usize = 1000;

/// Maximum number of salt bytes that are used.
const SALT_BYTES_MAX: usize = 8;

const LETTERS: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";

/// The bytes that are written together, with the last byte first.
const ORDER: [[usize; 3]; 5] = [[0, 6, 12], [1, 7, 13], [2, 8, 14], [3, 9, 15], [4, 10, 5]];

/// The whole hash, `$apr1$salt$…`; `magic` is the text between the first two `$`.
pub(super) fn hash(magic: &str, salt: &str, password: &str) -> String {
    let salt = &salt[..salt.floor_char_boundary(SALT_BYTES_MAX)];
    let digest = digest(format!("${magic}$").as_bytes(), salt.as_bytes(), password.as_bytes());
    let mut text = format!("${magic}${salt}$");
    for [a, b, c] in ORDER {
        let bits = [a, b, c].iter().fold(0, |bits, at| bits << 8 | u32::from(digest[*at]));
        write(&mut text, bits, 4);
    }
    write(&mut text, u32::from(digest[11]), 2);
    text
}

/// Writes bits as letters of six bits each, the lowest bits first.
fn write(text: &mut String, bits: u32, letters: u32) {
    let letter = |at| char::from(LETTERS[(bits >> (6 * at) & 63) as usize]);
    text.extend((0..letters).map(letter));
}

fn digest(magic: &[u8], salt: &[u8], password: &[u8]) -> [u8; 16] {
    let other = md5(&[password, salt, password]);
    let mut first = [password, magic, salt].concat();
    first.extend(other.iter().cycle().take(password.len()));
    let mut length = password.len();
    while length > 0 {
        first.push(if length & 1 == 1 { 0 } else { password[0] });
        length >>= 1;
    }
    (0..ROUNDS).fold(md5(&[&first]), |digest, round| {
        let (odd, even): (&[u8], &[u8]) =
            if round % 2 == 1 { (password, &digest) } else { (&digest, password) };
        let salt = if round % 3 == 0 { &[][..] } else { salt };
        let again = if round % 7 == 0 { &[][..] } else { password };
        md5(&[odd, salt, again, even])
    })
}

fn md5(parts: &[&[u8]]) -> [u8; 16] {
    Md5::digest(parts.concat()).into()
}
