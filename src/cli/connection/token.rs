//! Extracts a token from pasted text or a file.

use std::path::Path;

use faasm_config::text;
use faasm_wire::users::token::PREFIX;

use crate::exit::{CliError, CliResult, file_error};

/// Maximum size of a token file in bytes.
const MAX_FILE: u64 = 64 << 10;

/// Resolves an argument that is a token or the path of a token file. Errors never quote a token.
pub fn resolve(given: &str) -> CliResult<String> {
    let path = Path::new(given);
    let is_path = ["/", "./", "../"].iter().any(|start| given.starts_with(start));
    if is_path || given.ends_with(".token") || path.is_file() {
        return read(path);
    }
    find(given).map_err(|reason| CliError::usage(format!("invalid token: {reason}")))
}

pub fn read(path: &Path) -> CliResult<String> {
    let text = text::read(path, MAX_FILE).map_err(file_error(path))?;
    find(&text).map_err(|reason| CliError::local(format!("{}: {reason}", path.display())))
}

/// Finds a token, ignoring quotes, comments, `Bearer` and `FAASM_TOKEN=`.
fn find(text: &str) -> Result<String, &'static str> {
    let text = text.lines().map(text::strip_comment).collect::<Vec<_>>().join(" ");
    let lower = text.to_ascii_lowercase();
    let words = lower.split(|c: char| !c.is_ascii_alphanumeric() && c != '_');
    let mut tokens: Vec<&str> = words.filter(|word| is_generated_token(word)).collect();
    tokens.dedup();
    match (&tokens[..], text.trim()) {
        ([token], _) => Ok((*token).to_owned()),
        ([_, _, ..], _) => Err("found more than one token"),
        (_, "") => Err("the token is empty"),
        // A cluster file may contain the hash of an arbitrary word.
        (_, own) if own.bytes().all(|byte| byte.is_ascii_graphic()) => Ok(own.to_owned()),
        _ => Err("expected a single word that starts with faasm_"),
    }
}

/// Whether a word has the format of a generated user token or join token.
fn is_generated_token(word: &str) -> bool {
    let Some(rest) = word.strip_prefix(PREFIX) else { return false };
    let digits = rest.strip_prefix("join_").unwrap_or(rest);
    digits.len() >= 32 && digits.bytes().all(|byte| byte.is_ascii_hexdigit() || byte == b'_')
}

#[cfg(test)]
mod tests {
    use faasm_wire::users::token::generate;

    use super::*;

    #[test]
    fn a_token_is_found_in_surrounding_text() {
        let token = generate();
        for form in ["\u{feff}%\r", " “%” ", "Bearer %", "FAASM_CA=x FAASM_TOKEN='%'", "% # mine"]
        {
            let text = format!("# was {}\n{}", generate(), form.replace('%', &token));
            assert_eq!(find(&text).as_ref(), Ok(&token), "{form}");
        }
        assert_eq!(find(&token.to_uppercase()).as_ref(), Ok(&token));
        assert_eq!(find("Hand+Made=\n").unwrap(), "Hand+Made=");
        assert!(find(&format!("{token}\n{}", generate())).unwrap_err().contains("more than one"));
        assert!(find("# none\n").unwrap_err().contains("empty"));
    }
}
