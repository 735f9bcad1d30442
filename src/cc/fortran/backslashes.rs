//! Keeps the backslashes in `format` statements and in the Hollerith constants of `data` statements.
//!
//! Flang's preprocessor doubles a backslash in a string, and a format reaches the runtime in that
//! form. In a Hollerith constant it stays single, and then begins an escape unless a comma follows.

/// Returns the new text of a preprocessed line.
pub fn repair(mut rest: &[u8]) -> Vec<u8> {
    // `code` is the current statement so far, without blanks and literals.
    let (mut text, mut code) = (Vec::new(), String::new());
    while let Some(&first) = rest.first() {
        let statement = code.trim_start_matches(|c: char| c.is_ascii_digit());
        let is_format = statement.starts_with("format(") && !code.contains('=');
        let is_data = statement.starts_with("data") && code.ends_with(['/', ',', '*']);
        if matches!(first, b'"' | b'\'') {
            rest = copy_string(rest, is_format && !code.ends_with("dt"), &mut text);
        } else if let Some((value, tail)) = hollerith(rest).filter(|_| is_format || is_data) {
            if !value.contains(&b'\\') {
                text.extend(&rest[..rest.len() - tail.len()]);
            } else if is_format {
                let parts = value.split_inclusive(|byte| *byte == b'\\');
                let parts = parts.map(|it| [format!("{}H", it.len()).as_bytes(), it].concat());
                text.extend(parts.collect::<Vec<_>>().join(&b','));
            } else {
                let escape = |byte: &u8| vec![*byte; 1 + usize::from(b"\\'".contains(byte))];
                text.push(b'\'');
                text.extend(value.iter().flat_map(escape));
                text.push(b'\'');
            }
            rest = tail;
        } else {
            match first {
                b';' => code.clear(),
                b' ' => {}
                _ => code.push(first.to_ascii_lowercase().into()),
            }
            text.push(first);
            rest = &rest[1..];
        }
    }
    text
}

/// Copies the string with which `source` begins, and returns what follows it. In a format, `'a\\b'`
/// becomes `'a',1H\,'b'`.
fn copy_string<'a>(source: &'a [u8], is_format: bool, text: &mut Vec<u8>) -> &'a [u8] {
    let (quote, mut rest) = source.split_at(1);
    text.extend(quote);
    while let Some((part, tail)) = rest.split_at_checked(1 + usize::from(rest.starts_with(b"\\"))) {
        rest = tail;
        if is_format && part == br"\\" {
            text.extend([quote, br",1H\,", quote].concat());
        } else {
            text.extend(part);
        }
        if part == quote {
            break;
        }
    }
    rest
}

/// The value of the Hollerith constant with which the text begins, and what follows it.
fn hollerith(text: &[u8]) -> Option<(&[u8], &[u8])> {
    let (digits, rest) = text.split_at(text.iter().position(|byte| !byte.is_ascii_digit())?);
    let rest = rest.strip_prefix(b"H").or(rest.strip_prefix(b"h"))?;
    rest.split_at_checked(String::from_utf8_lossy(digits).parse().ok()?)
}
