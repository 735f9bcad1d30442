//! Parses environment files as shells and Docker Compose do, but without expanding `$NAME`.

use std::path::Path;

use faasm_config::text;

use crate::exit::{CliError, CliResult, file_error};

/// Maximum file size in bytes, far above the limit on a function's environment.
const MAX_FILE: u64 = 1 << 20;

/// Returns the variables in file order. `NAME` without a value forwards the local value.
pub fn read(path: &Path) -> CliResult<Vec<(String, String)>> {
    let text = text::read(path, MAX_FILE).map_err(file_error(path))?;
    parse(&text).map_err(|reason| CliError::usage(format!("{}, {reason}", path.display())))
}

fn parse(text: &str) -> Result<Vec<(String, String)>, String> {
    let mut variables = Vec::new();
    let mut lines = text.lines().zip(1..);
    while let Some((line, number)) = lines.next() {
        if !text::strip_comment(line).is_empty() {
            let next = parse_variable(line, &mut lines.by_ref().map(|(line, _)| line));
            variables.push(next.map_err(|reason| format!("line {number}: {reason}"))?);
        }
    }
    Ok(variables)
}

/// Parses one variable. Errors do not quote the line, because it may contain a secret.
fn parse_variable<'a>(
    line: &'a str,
    more: &mut impl Iterator<Item = &'a str>,
) -> Result<(String, String), String> {
    let bare = text::strip_comment(line);
    let assigned = line.split_once('=').filter(|_| bare.contains('='));
    let words: Vec<&str> = assigned.map_or(bare, |(name, _)| name).split_whitespace().collect();
    let name = match words[..] {
        [name] if !name.contains(['"', '\'']) => name,
        [verb, name] if ["export", "set"].iter().any(|v| verb.eq_ignore_ascii_case(v)) => name,
        _ => return Err("expected NAME=VALUE".to_owned()),
    };
    let value = match assigned {
        None => std::env::var(name)
            .map_err(|_| format!("{name} has no value and is not set in the environment"))?,
        Some((_, value)) => match value.trim_start().split_at_checked(1) {
            Some(("\"", rest)) => parse_quoted('"', rest, more)?,
            Some(("'", rest)) => parse_quoted('\'', rest, more)?,
            _ => bare.split_once('=').map_or("", |(_, value)| value.trim()).to_owned(),
        },
    };
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err("invalid UTF-8; save the file as UTF-8".to_owned());
    }
    Ok((name.to_owned(), value))
}

/// Parses a quoted value, which may span lines. As in a shell, a backslash is special only in
/// double quotes and before a few characters, so `"C:\new"` remains a path.
fn parse_quoted<'a>(
    quote: char,
    first: &'a str,
    more: &mut impl Iterator<Item = &'a str>,
) -> Result<String, &'static str> {
    let mut value = String::new();
    for line in std::iter::once(first).chain(more) {
        let mut chars = line.chars();
        while let Some(c) = chars.next() {
            let rest = chars.as_str();
            if c == quote && text::strip_comment(rest).is_empty() {
                return Ok(value);
            } else if c == quote && !rest.contains(quote) {
                return Err("unexpected text after the closing quote");
            } else if c == '\\' && quote == '"' && rest.starts_with(['"', '\\', '$', '`']) {
                value.extend(chars.next());
            } else {
                value.push(c);
            }
        }
        value.push('\n');
    }
    Err("missing closing quote")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_read_as_a_shell_reads_them() {
        for (text, value) in [
            ("A=1 # it's one", "1"),
            ("# B=2\n\n  EXPORT\tA = x y ", "x y"),
            ("A=#fff", "#fff"),
            ("A=a=b#c", "a=b#c"),
            ("A= # none", ""),
            ("A=\" x # y\" # \"z\"", " x # y"),
            (r#"A="C:\new \"x\"""#, r#"C:\new "x""#),
            ("A='one\n# two'", "one\n# two"),
            ("A=ä", "ä"),
        ] {
            assert_eq!(parse(text), Ok(vec![("A".into(), value.into())]), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_no_value() {
        for line in ["A: secret", "=secret", "A=\"secret", "A='secret' x", "NOT_SET_ANYWHERE"] {
            let error = parse(&format!("B='1\n'\n{line}")).unwrap_err();
            assert!(error.starts_with("line 3: ") && !error.contains("secret"), "{error}");
        }
    }
}
