//! Reads text files in the encodings and line endings that editors, Windows and PowerShell produce.
//! All files that users write by hand are read through this module.

use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::path::Path;

use serde::de::DeserializeOwned;

use super::units::format_size;

const BOM: char = '\u{feff}';
/// Ctrl-Z, which `copy` on Windows appends to a file.
const END_OF_FILE: char = '\u{1a}';

/// Reads a file or a pipe of at most `limit` bytes, in UTF-8, UTF-16 or UTF-32. The text has no byte
/// order marks, and its lines end with `\n`.
pub fn read(path: &Path, limit: u64) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(limit.saturating_add(1)).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > limit {
        let reason = format!("file exceeds the size limit of {}", format_size(limit));
        return Err(io::Error::new(ErrorKind::FileTooLarge, reason));
    }
    decode(&bytes).map_err(|reason| io::Error::new(ErrorKind::InvalidData, reason))
}

/// Strips the comment from a line. A comment starts with a `#` at the beginning of a word.
pub fn strip_comment(line: &str) -> &str {
    let mut before = line.match_indices('#').map(|(at, _)| &line[..at]);
    before
        .find(|text| text.is_empty() || text.ends_with(char::is_whitespace))
        .unwrap_or(line)
        .trim()
}

/// Parses TOML, tolerating no-break spaces outside of strings, as found in text copied from a web
/// page.
pub fn parse_toml<T: DeserializeOwned>(text: &str) -> Result<T, toml::de::Error> {
    toml::from_str(text).or_else(|_| {
        // Two spaces have the same length in bytes as a no-break space, so error positions stay
        // valid.
        let spaced = |line: &str| {
            let (key, value) = line.split_at(line.find(['"', '\'']).unwrap_or(line.len()));
            key.replace('\u{a0}', "  ") + value
        };
        toml::from_str(&text.split_inclusive('\n').map(spaced).collect::<String>())
    })
}

#[derive(Debug, thiserror::Error)]
pub(super) enum TextError {
    #[error("file is not text, or mixes encodings; save it as UTF-8")]
    NotText,
    #[error("line {0} is not valid UTF-8; save the file as UTF-8")]
    InvalidLine(usize),
}

pub(super) fn decode(bytes: &[u8]) -> Result<String, TextError> {
    // Without a BOM, the zero bytes of the first character identify the encoding, because these
    // files start with an ASCII character.
    let text = match bytes {
        [0xff, 0xfe, 0, 0, ..] | [1..=127, 0, 0, 0, ..] => decode_utf32(bytes, u32::from_le_bytes),
        [0, 0, 0xfe, 0xff, ..] | [0, 0, 0, 1..=127, ..] => decode_utf32(bytes, u32::from_be_bytes),
        [0xff, 0xfe, ..] | [1..=127, 0, ..] => decode_utf16(bytes, u16::from_le_bytes),
        [0xfe, 0xff, ..] | [0, 1..=127, ..] => decode_utf16(bytes, u16::from_be_bytes),
        _ => Some(String::from_utf8_lossy(bytes).into_owned()),
    };
    let text = text.filter(|text| !text.contains('\0'));
    let text = text.ok_or(TextError::NotText)?;
    // Concatenated files have BOMs in the middle.
    let text = text.trim_end_matches(END_OF_FILE).replace(BOM, "");
    let text = text.replace("\r\n", "\n").replace('\r', "\n");
    // A legacy code page cannot be detected, but is harmless within comments.
    match text.lines().position(|line| strip_comment(line).contains(char::REPLACEMENT_CHARACTER)) {
        Some(at) => Err(TextError::InvalidLine(at + 1)),
        None => Ok(text),
    }
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Option<String> {
    let (units, []) = bytes.as_chunks() else { return None };
    char::decode_utf16(units.iter().copied().map(unit)).map(Result::ok).collect()
}

fn decode_utf32(bytes: &[u8], unit: fn([u8; 4]) -> u32) -> Option<String> {
    let (units, []) = bytes.as_chunks() else { return None };
    units.iter().copied().map(unit).map(char::from_u32).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_encodings_and_line_ends_give_the_same_text() {
        for saved in ["a=ä\nb=😀\n", "\u{feff}a=ä\r\nb=😀\r\n", "a=ä\r\u{feff}b=😀\r\u{1a}"]
        {
            let encoded: [Vec<u8>; 5] = [
                saved.into(),
                saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                saved.encode_utf16().flat_map(u16::to_be_bytes).collect(),
                saved.chars().map(u32::from).flat_map(u32::to_le_bytes).collect(),
                saved.chars().map(u32::from).flat_map(u32::to_be_bytes).collect(),
            ];
            for bytes in encoded {
                assert_eq!(decode(&bytes).unwrap(), "a=ä\nb=😀\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn no_break_spaces_count_only_in_strings() {
        let table: toml::Table = parse_toml("a\u{a0}=\u{a0}'x\u{a0}'").unwrap();
        assert_eq!(table["a"].as_str(), Some("x\u{a0}"));
    }

    #[test]
    fn undecodable_text_is_rejected_except_in_comments() {
        assert_eq!(strip_comment(&decode(b"n1 # gro\xdf").unwrap()), "n1");
        assert!(decode(b"a=1\nb=#gro\xdf").unwrap_err().to_string().contains("line 2"));
        assert!(decode(b"\xff\xfea\0b").unwrap_err().to_string().contains("not text"));
        assert!(decode(b"a=1\nb\0=\0").unwrap_err().to_string().contains("mixes"));
        assert_eq!(read(Path::new("/dev/zero"), 64).unwrap_err().kind(), ErrorKind::FileTooLarge);
    }
}
