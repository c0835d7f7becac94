//! Reads the texts of users, in the encoding in which their editor saved them.
//!
//! Notepad begins UTF-8 with a byte-order mark, and `>` of Windows PowerShell writes UTF-16. Every
//! text file of a user goes through [`decode`], so that all files are read in the same way, with
//! the same error messages.

use std::{borrow::Cow, fmt};

const MARK: char = '\u{feff}';

/// The encoding of a text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Encoding {
    /// UTF-8, with or without a byte-order mark.
    Utf8,
    /// Two bytes per code unit, little-endian, as Windows writes them.
    Utf16Little,
    /// Two bytes per code unit, big-endian.
    Utf16Big,
    /// Four bytes per character, in either byte order.
    Utf32,
}

/// The reason why bytes are not a text, and how to fix the file.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct TextError {
    /// The line number, starting at 1; 0 if the error is not specific to a line.
    pub line: u32,
    message: String,
}

impl Encoding {
    /// Detects the encoding: from the byte-order mark, or else from zero bytes in the first
    /// character.
    pub fn of(bytes: &[u8]) -> Self {
        match *bytes {
            [0xff, 0xfe, 0, 0, ..] | [0, 0, 0xfe, 0xff, ..] => Self::Utf32,
            [0xff, 0xfe, ..] => Self::Utf16Little,
            [0xfe, 0xff, ..] => Self::Utf16Big,
            [a, b, c, d, ..] => match [a, b, c, d].map(|byte| byte != 0) {
                [true, false, false, false] | [false, false, false, true] => Self::Utf32,
                [true, false, true, false] => Self::Utf16Little,
                [false, true, false, true] => Self::Utf16Big,
                _ => Self::Utf8,
            },
            _ => Self::Utf8,
        }
    }
}

/// The text of a file, without a byte-order mark. Line breaks are not changed.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, TextError> {
    let text = match Encoding::of(bytes) {
        Encoding::Utf8 => Cow::Borrowed(utf8(bytes)?),
        Encoding::Utf16Little => Cow::Owned(utf16(bytes, u16::from_le_bytes)?),
        Encoding::Utf16Big => Cow::Owned(utf16(bytes, u16::from_be_bytes)?),
        Encoding::Utf32 => {
            let message = "UTF-32 is not supported; save the file as UTF-8";
            return Err(TextError { line: 0, message: message.to_owned() });
        }
    };
    Ok(match text {
        Cow::Borrowed(text) => Cow::Borrowed(text.strip_prefix(MARK).unwrap_or(text)),
        Cow::Owned(text) if text.starts_with(MARK) => Cow::Owned(text[MARK.len_utf8()..].into()),
        text => text,
    })
}

/// As [`decode`], with Unix line breaks, for keys and lists whose parsers accept no others.
pub fn decode_lines(bytes: &[u8]) -> Result<String, TextError> {
    Ok(decode(bytes)?.replace("\r\n", "\n"))
}

fn utf8(bytes: &[u8]) -> Result<&str, TextError> {
    std::str::from_utf8(bytes).map_err(|error| {
        let at = error.valid_up_to();
        let breaks = bytes[..at].iter().filter(|byte| **byte == b'\n').count();
        let message = format!(
            "invalid UTF-8: byte 0x{:02X} on this line (the file may be Windows-1252 or Latin-1); save the file \
             as UTF-8",
            bytes[at]
        );
        TextError { line: u32::try_from(breaks + 1).unwrap_or(u32::MAX), message }
    })
}

fn utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, TextError> {
    let (pairs, rest) = bytes.as_chunks::<2>();
    let mut text = String::with_capacity(bytes.len() / 2);
    for letter in char::decode_utf16(pairs.iter().map(|pair| unit(*pair))) {
        match letter {
            Ok(letter) => text.push(letter),
            Err(_) => return Err(damaged(&text)),
        }
    }
    if rest.is_empty() { Ok(text) } else { Err(damaged(&text)) }
}

/// The error for an invalid character after the readable prefix of a text.
fn damaged(before: &str) -> TextError {
    let breaks = before.matches('\n').count();
    let message = "invalid UTF-16: incomplete character on this line; save the file as UTF-8";
    TextError { line: u32::try_from(breaks + 1).unwrap_or(u32::MAX), message: message.to_owned() }
}

/// Characters that look like a space but are not spaces in YAML; text from web pages and chats
/// contains them.
const ODD_SPACES: [char; 6] =
    ['\u{a0}', '\u{2007}', '\u{200b}', '\u{202f}', '\u{3000}', '\u{feff}'];

/// The message for a line that has a character that only looks like a space.
pub fn odd_space(line: &str) -> Option<String> {
    let (at, found) = line.chars().enumerate().find(|(_, c)| ODD_SPACES.contains(c))?;
    Some(format!(
        "character {} on this line looks like a space but is U+{:04X} (a no-break space or similar, common in web \
         pages); replace it with a regular space",
        at + 1,
        u32::from(found)
    ))
}

/// A number with its noun, for people: `1 problem`, `2 problems`.
pub fn count_of(number: impl fmt::Display, thing: &str) -> String {
    let number = number.to_string();
    let end = if number == "1" { "" } else { "s" };
    format!("{number} {thing}{end}")
}

/// Maximum length of a file name in bytes on Linux, macOS and Windows.
const FILE_NAME_BYTES_MAX: usize = 255;

/// A text that is safe to print: control characters, which a terminal would take as commands,
/// become U+FFFD. Line breaks and tabs stay.
pub fn printable(text: &str) -> String {
    let is_unsafe = |c: char| c.is_control() && c != '\n' && c != '\t';
    text.replace("\r\n", "\n").replace(is_unsafe, "\u{fffd}")
}

/// `stem` and `suffix` as a name that Git can check out. A stem that is too long is cut, and ends
/// with a hash of the whole stem.
pub fn file_name(stem: &str, suffix: &str) -> String {
    if stem.len() + suffix.len() <= FILE_NAME_BYTES_MAX {
        return format!("{stem}{suffix}");
    }
    let end = format!("-{:016x}{suffix}", crate::hash::fnv1a(stem.as_bytes()));
    let fits = |at: &usize| at + end.len() <= FILE_NAME_BYTES_MAX;
    let kept = stem.char_indices().map(|(at, _)| at).take_while(fits).last().unwrap_or_default();
    format!("{}{end}", &stem[..kept])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// What must not happen: a file whose first rule is lost because of a byte-order mark, or that
    /// is ignored because of its encoding.
    #[test]
    fn utf8_and_utf16_decode_to_the_same_text_with_or_without_a_bom() {
        let text = "Grüße: 🌍\r\nzwei\r\n";
        let sixteen = |order: fn(u16) -> [u8; 2]| -> Vec<u8> {
            text.encode_utf16().flat_map(order).collect()
        };
        let (little, big) = (sixteen(u16::to_le_bytes), sixteen(u16::to_be_bytes));
        let marked = |mark: &[u8], rest: &[u8]| [mark, rest].concat();
        for saved in [
            text.as_bytes().to_vec(),
            marked(&[0xef, 0xbb, 0xbf], text.as_bytes()),
            little.clone(),
            marked(&[0xff, 0xfe], &little),
            big.clone(),
            marked(&[0xfe, 0xff], &big),
        ] {
            assert_eq!(decode(&saved).unwrap(), text, "{saved:?}");
            assert_eq!(decode_lines(&saved).unwrap(), "Grüße: 🌍\nzwei\n");
        }
        assert_eq!(decode(b"").unwrap(), "");
    }

    #[test]
    fn invalid_text_is_reported_with_its_encoding_and_line() {
        let error_of = |bytes: &[u8]| {
            let error = decode(bytes).unwrap_err();
            (error.line, error.to_string())
        };
        let (line, latin) = error_of(b"a\ncaf\xe9\n");
        assert!(line == 2 && latin.contains("0xE9") && latin.ends_with("as UTF-8"), "{latin}");
        let (_, wide) = error_of(b"\xff\xfe\0\0a\0\0\0");
        assert!(wide.contains("UTF-32"), "{wide}");
        let (line, half) = error_of(b"\xff\xfea\0\n\0\x3d\xd8");
        assert!(line == 2 && half.contains("UTF-16"), "{half}");
        assert!(error_of(b"\xff\xfea\0b").1.contains("UTF-16"));
    }

    #[test]
    fn control_characters_are_replaced() {
        assert_eq!(
            printable("\x1b]0;T\x07 \u{9b}2J\ra"),
            "\u{fffd}]0;T\u{fffd} \u{fffd}2J\u{fffd}a"
        );
        assert_eq!(printable("Grüße\r\n\tb\n"), "Grüße\n\tb\n");
    }

    #[test]
    fn only_file_names_that_are_too_long_are_shortened() {
        let longest = "a".repeat(250);
        assert_eq!(file_name(&longest, ".yaml"), format!("{longest}.yaml"));
        let [one, two] = ["b", "c"].map(|last| file_name(&format!("{longest}{last}"), ".yaml"));
        assert!(one != two && one.len() == 255 && one.ends_with(".yaml"), "{one}");
        assert!(file_name(&"ü".repeat(200), ".yaml").len() <= 255);
    }
}
