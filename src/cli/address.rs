//! Addresses of nodes, as people type them.

use super::exit::{CliError, ExitCodes};

/// A variable of the environment, without the spaces or the carriage return of the file that set it.
pub fn variable(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    Some(value).filter(|value| !value.is_empty())
}

/// The URL of a node that is named by its URL or by HOST:PORT; the latter is plain HTTP on
/// loopback and TLS elsewhere, as nodes serve it.
pub fn base_url(address: &str) -> Result<String, CliError> {
    let address = address.trim();
    if address.contains("://") {
        return check_url(address);
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip: Option<std::net::IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    let local = host.eq_ignore_ascii_case("localhost") || ip.is_some_and(|ip| ip.is_loopback());
    check_url(&format!("{}://{address}", if local { "http" } else { "https" }))
}

/// A URL without a slash at its end, and with scheme and host in lower case.
pub fn check_url(url: &str) -> Result<String, CliError> {
    let url = url.trim();
    let (origin, path) =
        url.split_at(url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at));
    let url = origin.to_ascii_lowercase() + path;
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let rest = rest.unwrap_or_default();
    if rest.is_empty() || rest.starts_with('/') || rest.contains(char::is_whitespace) {
        let message = format!(
            "`{url}` is not the address of a cluster: write http://HOST:PORT of one of its nodes, or https://"
        );
        return Err(CliError::new(ExitCodes::Usage, message));
    }
    Ok(url.trim_end_matches('/').to_owned())
}
