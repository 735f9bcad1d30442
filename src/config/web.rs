//! Settings of the listener for HTTP endpoints.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::time::Duration;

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
}

impl Default for WebOptions {
    fn default() -> Self {
        Self {
            address: None,
            body_bytes: 1 << 30,
            client_timeout: Duration::from_secs(30),
            tls_cert: None,
            tls_key: None,
        }
    }
}
