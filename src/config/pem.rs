//! Certificates and keys that went through an editor, a mail or a YAML file.

use std::io::{self, ErrorKind};
use std::path::Path;

use super::text;

/// Largest file, in bytes: a system's bundle of all public authorities fits.
const MAX_FILE: u64 = 1 << 20;
/// Characters of a line of Base64 in the strict form of RFC 7468.
const LINE: usize = 64;

/// Reads a PEM file into the strict form that all parsers take. Text around its blocks is dropped.
pub fn read(path: &Path) -> io::Result<String> {
    let text = text::read(path, MAX_FILE).map_err(|error| match error.kind() {
        ErrorKind::InvalidData => {
            io::Error::other(format!("{error}; DER must be converted to PEM first"))
        }
        _ => error,
    })?;
    strict(&text).ok_or_else(|| io::Error::other("it is cut off: a line -----END is missing"))
}

fn strict(text: &str) -> Option<String> {
    // JSON and environment variables hold it on one line.
    let text = text.replace("\\r", "").replace("\\n", "\n");
    let text = text.lines().map(text::uncommented).collect::<Vec<_>>().join("\n");
    let mut pem = String::new();
    for block in text.replace(char::is_whitespace, " ").split("-----BEGIN ").skip(1) {
        let (label, rest) = block.split_once("-----")?;
        let (body, _) = rest.split_once("-----END ")?;
        let body: Vec<char> = body.chars().filter(|c| *c != ' ').collect();
        pem += &format!("-----BEGIN {label}-----\n");
        pem.extend(body.chunks(LINE).flat_map(|line| line.iter().chain(&['\n'])));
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
            assert_eq!(strict(&saved).as_ref(), Some(&two), "{end:?}");
        }
        assert_eq!(strict(&block[..50]), None);
    }
}
