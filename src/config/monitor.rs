//! Settings of span retention and trace export.

use std::str::FromStr;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use url::Url;

use super::quantity::OptionalSizeSetting;

/// Settings of tracing.
#[derive(Debug, Clone, Serialize, Deserialize, JsonSchema, PartialEq)]
#[serde(default, deny_unknown_fields)]
pub struct MonitorOptions {
    /// The memory for the spans of calls that completed on a node. A span takes about 200 bytes.
    /// Defaults to 1% of `memory.limit`, up to 16 MiB.
    #[serde(with = "OptionalSizeSetting", skip_serializing_if = "Option::is_none")]
    pub span_bytes: Option<u64>,
    /// The OpenTelemetry collector to which spans are exported, using OTLP over HTTP.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub otlp: Option<OtlpEndpoint>,
    /// The percentage of traces that are exported to the collector, from 0 to 100.
    pub otlp_percent: u8,
}

impl Default for MonitorOptions {
    fn default() -> Self {
        Self { span_bytes: None, otlp: None, otlp_percent: 100 }
    }
}

/// The URL at which a collector accepts traces.
#[derive(Debug, Clone, Serialize, Deserialize, PartialEq, Eq)]
#[serde(try_from = "String", into = "String")]
pub struct OtlpEndpoint(Url);

impl OtlpEndpoint {
    const PATH: &str = "/v1/traces";

    /// The URL, including the `/v1/traces` path.
    pub fn url(&self) -> &Url {
        &self.0
    }
}

const URL_HINT: &str = "expected a URL such as http://localhost:4318";

#[derive(Debug, thiserror::Error)]
pub enum InvalidOtlpEndpoint {
    #[error("missing scheme or port: {URL_HINT}")]
    Incomplete,
    #[error("{0}: {URL_HINT}")]
    Syntax(<Url as FromStr>::Err),
    #[error("unsupported scheme (traces are exported using OTLP over HTTP or HTTPS): {URL_HINT}")]
    Scheme,
}

impl FromStr for OtlpEndpoint {
    type Err = InvalidOtlpEndpoint;

    /// Parses `HOST:PORT`, or a URL with or without the `/v1/traces` path.
    fn from_str(text: &str) -> Result<Self, InvalidOtlpEndpoint> {
        let text = text.trim();
        let full_url = match (text.contains("://"), text.contains(':')) {
            (true, _) => text.to_owned(),
            (false, true) => format!("http://{text}"),
            (false, false) => return Err(InvalidOtlpEndpoint::Incomplete),
        };
        let mut url = Url::parse(&full_url).map_err(InvalidOtlpEndpoint::Syntax)?;
        if !["http", "https"].contains(&url.scheme()) {
            return Err(InvalidOtlpEndpoint::Scheme);
        }
        let base = url.path().trim_end_matches('/').trim_end_matches(Self::PATH).to_owned();
        url.set_path(&(base + Self::PATH));
        Ok(Self(url))
    }
}

impl TryFrom<String> for OtlpEndpoint {
    type Error = InvalidOtlpEndpoint;

    fn try_from(text: String) -> Result<Self, InvalidOtlpEndpoint> {
        text.parse()
    }
}

impl From<OtlpEndpoint> for String {
    fn from(endpoint: OtlpEndpoint) -> Self {
        endpoint.0.into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_collector_is_named_in_any_usual_way() {
        let read = |text: &str| text.parse::<OtlpEndpoint>().map(String::from);
        for text in ["localhost:4318", " HTTP://Localhost:4318/", "localhost:4318/v1/traces/"] {
            assert_eq!(read(text).unwrap(), "http://localhost:4318/v1/traces");
        }
        assert_eq!(read("https://[::1]/otlp").unwrap(), "https://[::1]/otlp/v1/traces");
        for text in ["", "localhost", "grpc://localhost:4317", "http://localhost:port"] {
            assert!(read(text).unwrap_err().to_string().contains("expected a URL"), "{text}");
        }
    }
}
