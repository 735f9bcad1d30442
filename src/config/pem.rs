//! Lenient reading of PEM certificates and keys that an editor, an email or a YAML file has
//! reformatted.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::text;

/// Large enough for a system's bundle of all public CA certificates.
pub(super) const MAX_FILE_BYTES: u64 = 1 << 20;
/// The length of a Base64 line in the strict form of RFC 7468.
const BASE64_LINE_LEN: usize = 64;

/// Reads a PEM file and normalizes it to the strict form that all parsers accept. Text outside of
/// blocks is dropped.
pub fn read(path: &Path) -> io::Result<String> {
    let text = text::read(path, MAX_FILE_BYTES).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => {
            io::Error::other(format!("{error}; DER must be converted to PEM first"))
        }
        _ => error,
    })?;
    normalize(&text).ok_or_else(|| io::Error::other("truncated PEM file: missing -----END line"))
}

pub(super) fn normalize(text: &str) -> Option<String> {
    // In JSON and in environment variables, line breaks are escaped.
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let text = text.lines().map(text::strip_comment).collect::<Vec<_>>().join("\n");
    let mut pem = String::new();
    for block in text.replace(char::is_whitespace, " ").split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----")?;
        let (body, _) = rest.split_once("-----END ")?;
        let body: Vec<char> = body.chars().filter(|c| *c != ' ').collect();
        pem += &format!("-----BEGIN {label}-----\n");
        pem.extend(body.chunks(BASE64_LINE_LEN).flat_map(|line| line.iter().chain(&['\n'])));
        pem += &format!("-----END {label}-----\n");
    }
    Some(pem)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn layout_and_text_around_blocks_do_not_matter() {
        let block = format!("-----BEGIN X Y-----\n{}\nQQ==\n-----END X Y-----\n", "A".repeat(64));
        let two = block.repeat(2);
        for end in ["\n", " \n    ", " ", "", "\\n", " # ours\n\n"] {
            let saved = format!("subject=CN\n{}", two.replace('\n', end));
            assert_eq!(normalize(&saved).as_ref(), Some(&two), "{end:?}");
        }
        assert_eq!(normalize(&block[..50]), None);
    }
}
