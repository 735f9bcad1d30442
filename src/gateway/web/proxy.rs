//! What a reverse proxy says about the client of a request. Pure.

use std::net::{IpAddr, SocketAddr};

use http::header::{HOST, HeaderMap, HeaderValue};
use http::uri::Authority;

const FORWARDED_FOR: &str = "x-forwarded-for";
const FORWARDED_PROTO: &str = "x-forwarded-proto";
const FORWARDED_HOST: &str = "x-forwarded-host";
const FORWARDED_PORT: &str = "x-forwarded-port";
/// With the value `421`, a proxy asks for that status if another node should get the request. A 503
/// may come from a function, so it does not tell the proxy that repeating a POST is safe.
const RETRY_STATUS: &str = "faasm-retry-status";

/// Whether a request says that it has passed through a proxy, trusted or not.
pub fn is_forwarded(headers: &HeaderMap) -> bool {
    [FORWARDED_FOR, FORWARDED_PROTO, FORWARDED_HOST, "forwarded", "via", "x-real-ip"]
        .into_iter()
        .any(|name| headers.contains_key(name))
}

/// Removes the header with which a proxy offers to retry after a 421, and returns whether it does.
pub fn take_retry_offer(headers: &mut HeaderMap) -> bool {
    headers.remove(RETRY_STATUS).is_some_and(|value| value == "421")
}

/// Where a request comes from, and how its client addressed it.
#[derive(Debug)]
pub struct RequestOrigin {
    /// The port is 0 if a proxy has not passed it on.
    pub client: SocketAddr,
    pub is_tls: bool,
    pub authority: Option<Authority>,
}

impl RequestOrigin {
    /// If the peer is a trusted proxy, applies its headers and updates `Host` to match. Invalid
    /// values are ignored.
    pub fn apply_forwarded(
        &mut self,
        headers: &mut HeaderMap,
        is_trusted: impl Fn(IpAddr) -> bool,
    ) {
        if !is_trusted(self.client.ip()) {
            return;
        }
        // Each proxy appends its own peer. What precedes an untrusted address may be made up.
        for address in nearest_first(headers, FORWARDED_FOR).map_while(parse_address) {
            self.client = address;
            if !is_trusted(address.ip()) {
                break;
            }
        }
        match nearest_first(headers, FORWARDED_PROTO).next() {
            Some(scheme) if scheme.eq_ignore_ascii_case("https") => self.is_tls = true,
            Some(scheme) if scheme.eq_ignore_ascii_case("http") => self.is_tls = false,
            _ => {}
        }
        if let Some(authority) = self.forwarded_authority(headers)
            && let Ok(value) = HeaderValue::from_str(authority.as_str())
        {
            headers.insert(HOST, value);
            self.authority = Some(authority);
        }
    }

    pub fn default_port(&self) -> u16 {
        if self.is_tls { 443 } else { 80 }
    }

    fn forwarded_authority(&self, headers: &HeaderMap) -> Option<Authority> {
        let host = nearest_first(headers, FORWARDED_HOST).next().filter(|it| !it.contains('@'));
        let host = host.and_then(|host| host.parse::<Authority>().ok());
        let port = nearest_first(headers, FORWARDED_PORT).next();
        let Some(port) = port.and_then(|port| port.parse::<u16>().ok()) else { return host };
        let name = host.as_ref().or(self.authority.as_ref())?.host();
        match port == self.default_port() {
            true => name.parse().ok(),
            false => format!("{name}:{port}").parse().ok(),
        }
    }
}

/// The elements of a list header, starting with the last. One that is not UTF-8 is empty.
fn nearest_first<'a>(headers: &'a HeaderMap, name: &'static str) -> impl Iterator<Item = &'a str> {
    let values = headers.get_all(name).into_iter().rev();
    let elements = values.flat_map(|value| value.as_bytes().rsplit(|byte| *byte == b','));
    elements.map(|element| std::str::from_utf8(element).unwrap_or_default().trim())
}

fn parse_address(text: &str) -> Option<SocketAddr> {
    let without_port = || Some(SocketAddr::new(text.trim_matches(['[', ']']).parse().ok()?, 0));
    text.parse().ok().or_else(without_port)
}
