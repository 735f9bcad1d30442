//! Reads the value of a secret from a file, a pipe or the terminal.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::Path;

use crossterm::terminal;
use faasm_types::id::FunctionKey;
use faasm_wire::consensus::secrets::{MAX_SECRET_BYTES, check_value};

use crate::exit::{CliError, CliResult, file_error};
use crate::{input, out};

const BYTE_ORDER_MARK: &[u8] = b"\xef\xbb\xbf";
/// Enough to recognize an oversized value after [`trim`].
const MAX_READ: usize = MAX_SECRET_BYTES + BYTE_ORDER_MARK.len() + "\r\n".len() + 1;

const CTRL_C: u8 = 0x03;
const CTRL_D: u8 = 0x04;
const CTRL_U: u8 = 0x15;
const BACKSPACE: u8 = 0x08;
const DELETE: u8 = 0x7f;

pub fn read(secret: &FunctionKey, file: Option<&Path>, is_raw: bool) -> CliResult<String> {
    let bytes = match file.filter(|path| path.as_os_str() != "-") {
        Some(path) => File::open(path).and_then(read_bounded).map_err(file_error(path))?,
        None if io::stdin().is_terminal() => prompt(secret)?,
        None => read_bounded(io::stdin()).map_err(input::stdin_error)?,
    };
    let value = if is_raw { &bytes } else { trim(&bytes) };
    let value = check_value(value).map_err(CliError::local)?;
    if !is_raw && let Some(padding) = describe_padding(value) {
        out::note(format!(
            "warning: the value of {secret} {padding}, which is stored as part of the secret; \
             remove that whitespace and set the secret again, or pass --raw if it is intended"
        ));
    }
    Ok(value.to_owned())
}

/// Describes the whitespace around a single line of text, which is rarely part of a password.
fn describe_padding(value: &str) -> Option<&'static str> {
    if value.trim().contains('\n') {
        return None;
    }
    match value.chars().next_back()? {
        '\n' if value[value.trim_end().len()..].matches('\n').count() > 1 => {
            Some("ends with a blank line")
        }
        _ if value.starts_with(char::is_whitespace) => Some("starts with whitespace"),
        '\r' => Some("ends with a carriage return"),
        last => last.is_whitespace().then_some("ends with whitespace"),
    }
}

fn read_bounded(from: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    from.take(MAX_READ as u64).read_to_end(&mut bytes)?;
    Ok(bytes)
}

/// Removes what `echo` and editors add to a password. A document such as a PEM file keeps its last
/// line ending, which some parsers require.
fn trim(bytes: &[u8]) -> &[u8] {
    let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
    let line = bytes.strip_suffix(b"\r\n").or_else(|| bytes.strip_suffix(b"\n"));
    line.filter(|line| !line.contains(&b'\n')).unwrap_or(bytes)
}

/// Reads a line without echoing it. Raw mode also lifts the terminal's limit on the line length.
fn prompt(secret: &FunctionKey) -> CliResult<Vec<u8>> {
    let stdin = input::stdin().map_err(input::stdin_error)?;
    terminal::enable_raw_mode().map_err(input::stdin_error)?;
    out::stderr(format!("Value of {secret} (not shown): ").as_bytes());
    let line = read_line(stdin);
    let restored = terminal::disable_raw_mode();
    out::stderr(b"\n");
    restored.map_err(input::stdin_error)?;
    line
}

fn read_line(mut terminal: impl Read) -> CliResult<Vec<u8>> {
    let (mut line, mut buffer) = (Vec::new(), vec![0; MAX_READ]);
    loop {
        let len = terminal.read(&mut buffer).map_err(input::stdin_error)?;
        let typed = if len == 0 { &[CTRL_C] } else { &buffer[..len] };
        for (at, byte) in typed.iter().enumerate() {
            match *byte {
                CTRL_C => return Err(CliError::local("cancelled; the secret was not changed")),
                b'\r' | b'\n' | CTRL_D if typed[at + 1..].trim_ascii().is_empty() => {
                    return Ok(line);
                }
                // Several lines were pasted, and storing the first alone would go unnoticed.
                b'\r' | b'\n' => {
                    return Err(CliError::usage("the prompt takes one line; use --from-file"));
                }
                CTRL_U => line.clear(),
                // A character ends with its UTF-8 continuation bytes.
                BACKSPACE | DELETE => while line.pop().is_some_and(|last| last & 0xc0 == 0x80) {},
                byte if line.len() < MAX_READ => line.push(byte),
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_single_line_loses_its_ending() {
        for text in ["a b", "a b\n", "a b\r\n", "\u{feff}a b\r\n"] {
            assert_eq!(trim(text.as_bytes()), b"a b", "{text:?}");
        }
        assert_eq!(trim(b"a\nb\n"), b"a\nb\n");
    }

    #[test]
    fn the_prompt_supports_editing_and_rejects_several_lines() {
        let typed = |text: &str| read_line(text.as_bytes()).ok();
        assert_eq!(typed("wrong\x15pä\x7fass\r"), Some(b"pass".to_vec()));
        assert_eq!(typed("pass\x03"), None);
        assert_eq!(typed("one\rtwo\r"), None);
    }
}
