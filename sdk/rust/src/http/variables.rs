//! Separates the CGI variables of the request from the function's own variables and secrets.

use std::io;

/// The variable in which the node lists the names of the request's variables.
const INDEX: &[u8] = b"FAASM_REQUEST=";
/// Precedes the name of a request's variable if the function has one of the same name.
const SHADOWED_PREFIX: &str = "FAASM_REQUEST_";

/// Returns the names and values of the request's variables.
pub fn of_request() -> io::Result<Vec<(String, Vec<u8>)>> {
    let block = crate::environment::of_host()?;
    let entries = block.split(|byte| *byte == 0);
    let index = entries.clone().find_map(|entry| entry.strip_prefix(INDEX));
    // A node of version 0.3 provides no index.
    let is_listed = |name: &[u8]| {
        index.map_or(true, |index| index.split(|byte| *byte == b' ').any(|it| it == name))
    };
    let variables = entries.filter_map(|entry| {
        let (name, value) = entry.split_at(entry.iter().position(|byte| *byte == b'=')?);
        let name = std::str::from_utf8(name).ok().filter(|_| is_listed(name))?;
        Some((name.strip_prefix(SHADOWED_PREFIX).unwrap_or(name).to_owned(), value[1..].to_vec()))
    });
    Ok(variables.collect())
}
