//! Settings of the listener for HTTP endpoints.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use ipnet::IpNet;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::quantity::{SizeSetting, TimeSetting};

/// Settings of HTTP endpoints.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct WebOptions {
    /// The address at which the node serves endpoints, as in `"0.0.0.0:8443"`. Without one, it
    /// serves none. An address that is not a loopback address always uses TLS.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub address: Option<SocketAddr>,
    /// The maximum size of the body of a request to an endpoint.
    #[serde(with = "SizeSetting")]
    pub body_bytes: usize,
    /// How long a client of an endpoint may take to send its headers, and how long it may pause
    /// while it sends a body, reads a response or leaves its connection idle.
    #[serde(with = "TimeSetting")]
    pub client_timeout: Duration,
    /// Like `gateway.tls_cert`, which is its default, but for endpoints only.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_cert: Option<PathBuf>,
    /// The absolute path of the unencrypted private key of `tls_cert`, in PEM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tls_key: Option<PathBuf>,
    /// The IP addresses and networks of the reverse proxies whose `X-Forwarded-For`, `-Proto`,
    /// `-Host` and `-Port` headers describe the client of an endpoint.
    // The default is not written to files, which the previous release must be able to read.
    #[serde(skip_serializing_if = "TrustedProxies::is_default")]
    #[schemars(with = "Vec<String>", extend("default" = TrustedProxies::default()))]
    pub trusted_proxies: TrustedProxies,
    /// Whether open mode applies to the account that runs the node, and to no other, whatever
    /// `gateway.require_token` says. Not a setting: it is set for a temporary node.
    #[serde(skip)]
    pub admits_own_account: bool,
}

impl Default for WebOptions {
    fn default() -> Self {
        Self {
            address: None,
            body_bytes: 1 << 30,
            client_timeout: Duration::from_secs(30),
            tls_cert: None,
            tls_key: None,
            trusted_proxies: TrustedProxies::default(),
            admits_own_account: false,
        }
    }
}

#[derive(Debug, Clone, Serialize, Deserialize, PartialEq)]
#[serde(try_from = "Vec<String>", into = "Vec<String>")]
pub struct TrustedProxies(Vec<IpNet>);

#[derive(Debug, thiserror::Error)]
#[error("invalid proxy `{0}`; use an IP address, or a network such as 10.0.0.0/24")]
pub struct InvalidProxy(String);

impl TrustedProxies {
    pub fn contains(&self, address: IpAddr) -> bool {
        self.0.iter().any(|network| network.contains(&address.to_canonical()))
    }

    fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Default for TrustedProxies {
    fn default() -> Self {
        let loopback = IpNet::new_assert(Ipv4Addr::LOCALHOST.into(), 8).trunc();
        Self(vec![loopback, IpAddr::V6(Ipv6Addr::LOCALHOST).into()])
    }
}

impl TryFrom<Vec<String>> for TrustedProxies {
    type Error = InvalidProxy;

    fn try_from(texts: Vec<String>) -> Result<Self, InvalidProxy> {
        let parse = |text: String| match text.trim().parse::<IpAddr>() {
            Ok(address) => Ok(IpNet::from(address.to_canonical())),
            Err(_) => text.trim().parse().map_err(|_| InvalidProxy(text)),
        };
        texts.into_iter().map(parse).collect::<Result<_, _>>().map(Self)
    }
}

impl From<TrustedProxies> for Vec<String> {
    fn from(proxies: TrustedProxies) -> Self {
        proxies.0.iter().map(IpNet::to_string).collect()
    }
}
