//! Expands `@FILE` arguments, with the syntax of gcc.

use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use crate::error::{CcError, CcResult};

/// How deeply response files may include each other.
const MAX_DEPTH: usize = 16;

/// Replaces each `@FILE` with the arguments in that file. As in gcc, an argument that does not name
/// a readable file is left as it is.
pub fn expand(args: &[OsString]) -> CcResult<Vec<OsString>> {
    let mut expanded = Vec::new();
    expand_into(args, 0, &mut expanded)?;
    Ok(expanded)
}

fn expand_into(args: &[OsString], depth: usize, expanded: &mut Vec<OsString>) -> CcResult<()> {
    for arg in args {
        let path = arg.as_bytes().strip_prefix(b"@").map(|path| Path::new(OsStr::from_bytes(path)));
        match path.and_then(|path| Some((path, std::fs::read(path).ok()?))) {
            None => expanded.push(arg.clone()),
            Some((path, _)) if depth == MAX_DEPTH => {
                return Err(CcError::RecursiveResponseFile(path.to_owned()));
            }
            Some((_, text)) => expand_into(&split(&text), depth + 1, expanded)?,
        }
    }
    Ok(())
}

/// Splits at white space. Quotes group, and a backslash escapes the next character.
fn split(text: &[u8]) -> Vec<OsString> {
    let text = text.strip_prefix(b"\xef\xbb\xbf").unwrap_or(text);
    let (mut words, mut word, mut quote) = (Vec::new(), None::<Vec<u8>>, None);
    let mut bytes = text.iter().copied();
    while let Some(byte) = bytes.next() {
        match (byte, quote) {
            (b'\\', _) => word.get_or_insert_default().extend(bytes.next()),
            (b'"' | b'\'', None) => {
                word.get_or_insert_default();
                quote = Some(byte);
            }
            (_, Some(open)) if byte == open => quote = None,
            (_, None) if byte.is_ascii_whitespace() => words.extend(word.take()),
            _ => word.get_or_insert_default().push(byte),
        }
    }
    words.into_iter().chain(word).map(OsString::from_vec).collect()
}

/// Formats arguments as a response file.
pub fn format(args: impl IntoIterator<Item = impl AsRef<OsStr>>) -> Vec<u8> {
    let mut text = Vec::new();
    for arg in args {
        text.push(b'"');
        for &byte in arg.as_ref().as_bytes() {
            text.extend(matches!(byte, b'"' | b'\\').then_some(b'\\'));
            text.push(byte);
        }
        text.extend(b"\"\n");
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quotes_escapes_and_line_endings_are_read_as_by_gcc() {
        let text = b"\xef\xbb\xbf-a 'b c'\r\n\"d \\\" e\" f\\ g '' -DX=\"it's\"";
        assert_eq!(split(text), ["-a", "b c", "d \" e", "f g", "", "-DX=it's"]);
    }

    #[test]
    fn formatted_arguments_are_read_back() {
        let args = ["a b", "", "c\\d\"e'"];
        assert_eq!(split(&format(args)), args);
    }

    #[test]
    fn a_file_that_includes_itself_is_rejected() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let arg = format!("@{}", file.path().display());
        std::fs::write(&file, &arg).unwrap();
        assert!(matches!(expand(&[arg.into()]), Err(CcError::RecursiveResponseFile(_))));
    }
}
