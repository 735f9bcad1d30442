//! Parses and normalises the node addresses that users enter.

use crate::exit::{CliError, CliResult};

/// Returns a non-empty environment variable, trimmed of the spaces or carriage return that the file
/// which set it may have left.
pub fn env_var(name: &str) -> Option<String> {
    let value = std::env::var_os(name)?.to_string_lossy().trim().to_owned();
    Some(value).filter(|value| !value.is_empty())
}

/// Converts a URL or `HOST:PORT` to a node's base URL. Without a scheme, loopback addresses use
/// HTTP and all others HTTPS, as nodes do.
pub fn base_url(address: &str) -> CliResult<String> {
    let address = address.trim();
    if address.contains("://") {
        return check_url(address);
    }
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    let ip: Option<std::net::IpAddr> = host.trim_matches(['[', ']']).parse().ok();
    let local = host.eq_ignore_ascii_case("localhost") || ip.is_some_and(|ip| ip.is_loopback());
    check_url(&format!("{}://{address}", if local { "http" } else { "https" }))
}

/// Applies `parse` to each address in a comma-separated list, and drops repeated ones.
pub fn parse_list(list: &str, parse: fn(&str) -> CliResult<String>) -> CliResult<Vec<String>> {
    let mut urls = Vec::new();
    for address in list.trim().trim_end_matches(',').split(',') {
        let url = parse(address)?;
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    Ok(urls)
}

/// Validates a URL, removes trailing slashes, and converts the scheme and host to lower case.
pub fn check_url(url: &str) -> CliResult<String> {
    let url = url.trim();
    let (origin, path) =
        url.split_at(url.match_indices('/').nth(2).map_or(url.len(), |(at, _)| at));
    let url = origin.to_ascii_lowercase() + path;
    let rest = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let rest = rest.unwrap_or_default();
    if rest.is_empty() || rest.starts_with('/') || rest.contains(char::is_whitespace) {
        return Err(CliError::usage(format!(
            "invalid cluster address `{url}`: expected http://HOST:PORT or https://HOST:PORT of \
             one of its nodes"
        )));
    }
    Ok(url.trim_end_matches('/').to_owned())
}
