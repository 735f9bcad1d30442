//! The HTTP client for the collector, with retries.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use faasm_config::OtlpEndpoint;
use faasm_util::backoff::Backoff;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use protobuf::Message;
use protobuf::well_known_types::Empty;

/// OpenTelemetry's variable for headers, such as the key of a hosted collector.
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";
/// OpenTelemetry's default.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The retries and their delays are enough to outlast a restart of the collector.
const MAX_RETRIES: u32 = 5;
const INITIAL_BACKOFF: Duration = Duration::from_millis(250);
const MAX_BACKOFF: Duration = Duration::from_secs(30);

/// The usual size limit of OTLP messages.
const MAX_RESPONSE_BYTES: usize = 4 << 20;
/// The maximum number of characters of a collector's message that are logged.
const MAX_MESSAGE_CHARS: usize = 500;

/// OTLP's `ExportTracePartialSuccess`. The default means that all spans were accepted.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PartialSuccess {
    /// The number of spans that the collector rejected.
    pub rejected: u64,
    /// The reason, or a warning if none were rejected.
    pub message: String,
}

impl PartialSuccess {
    /// Reads field 1 of an `ExportTraceServiceResponse`, if it has that field.
    fn decode(response: &[u8]) -> Option<Self> {
        let response = Empty::parse_from_bytes(response).ok()?.unknown_fields;
        let partial = response.get(1)?.length_delimited.concat();
        let fields = Empty::parse_from_bytes(&partial).ok()?.unknown_fields;
        let rejected = fields.get(1).and_then(|values| values.varint.last());
        let message = fields.get(2).and_then(|values| values.length_delimited.last());
        let message = String::from_utf8_lossy(message.map_or(&[], Vec::as_slice));
        Some(Self {
            // The field is an int64.
            rejected: rejected.copied().filter(|count| count.cast_signed() > 0).unwrap_or(0),
            message: message.chars().take(MAX_MESSAGE_CHARS).collect(),
        })
    }
}

/// A client of one collector.
pub struct OtlpCollector {
    client: reqwest::Client,
    url: reqwest::Url,
}

impl OtlpCollector {
    pub fn new(endpoint: &OtlpEndpoint) -> anyhow::Result<Self> {
        // The client uses the process's crypto provider. This fails only if one is already
        // installed.
        let _ = faasm_util::tls::crypto_provider().install_default();
        let mut headers = parse_headers(&std::env::var(HEADERS).unwrap_or_default())
            .with_context(|| format!("invalid {HEADERS}: expected NAME=VALUE,NAME=VALUE"))?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let mut client = reqwest::Client::builder()
            .user_agent(concat!("faasm/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            // The headers may contain a key, which must not be sent to another host.
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIMEOUT);
        if endpoint.url().scheme() == "http" {
            // A plain HTTP collector is assumed to be local: it needs neither a proxy nor root
            // certificates.
            client = client.no_proxy().tls_certs_only([]);
        }
        let client = client.build().context("failed to create the OTLP client")?;
        Ok(Self { client, url: endpoint.url().clone() })
    }

    /// Sends one request, and retries the failures that OTLP defines as retryable.
    pub async fn send(&self, request: Bytes) -> anyhow::Result<PartialSuccess> {
        let collector = self.url.origin().ascii_serialization();
        let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
        let mut retries = 0;
        loop {
            let sent = self.client.post(self.url.clone()).body(request.clone()).send().await;
            let (error, requested_delay) = match sent {
                Ok(response) if response.status().is_success() => {
                    return Ok(partial_success(response).await);
                }
                Ok(response) if matches!(response.status().as_u16(), 429 | 502..=504) => (
                    anyhow!("it responded with {}", response.status()),
                    retry_after(response.headers()),
                ),
                Ok(response) => {
                    bail!("the OTLP collector {collector} responded with {}", response.status())
                }
                Err(error) => (error.without_url().into(), None),
            };
            if retries == MAX_RETRIES {
                let what =
                    format!("{collector} is not accepting OTLP over HTTP (usually port 4318)");
                return Err(error.context(what));
            }
            retries += 1;
            tokio::time::sleep(requested_delay.unwrap_or_else(|| backoff.next_delay())).await;
        }
    }
}

/// Reads the body of a successful response. The request must not be retried, so an unreadable body
/// counts as a full success.
async fn partial_success(mut response: reqwest::Response) -> PartialSuccess {
    let mut body = Vec::new();
    while body.len() <= MAX_RESPONSE_BYTES
        && let Ok(Some(chunk)) = response.chunk().await
    {
        body.extend_from_slice(&chunk);
    }
    PartialSuccess::decode(&body).unwrap_or_default()
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(MAX_BACKOFF))
}

/// Reads `name=value,name=value`, whose values are percent-encoded.
fn parse_headers(text: &str) -> Option<HeaderMap> {
    let header = |pair: &str| {
        let (name, value) = pair.split_once('=')?;
        let mut parts = value.trim().split('%');
        let mut bytes = parts.next()?.as_bytes().to_vec();
        for part in parts {
            let (digits, rest) = part.split_at_checked(2)?;
            bytes.push(u8::from_str_radix(digits, 16).ok()?);
            bytes.extend(rest.bytes());
        }
        Some((name.trim().parse::<HeaderName>().ok()?, HeaderValue::from_bytes(&bytes).ok()?))
    };
    text.split(',').filter(|pair| !pair.trim().is_empty()).map(header).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_response_says_how_many_spans_were_rejected() {
        let partial =
            |rejected, message: &str| PartialSuccess { rejected, message: message.into() };
        let cases: [(&[u8], _); 6] = [
            (b"", partial(0, "")),
            (b"\x0a\x00", partial(0, "")),
            (b"\x0a\x08\x08\xac\x02\x12\x03old", partial(300, "old")),
            (b"\x0a\x06\x12\x04slow", partial(0, "slow")),
            (b"\x0a\x0b\x08\xff\xff\xff\xff\xff\xff\xff\xff\xff\x01", partial(0, "")),
            (b"{}", partial(0, "")),
        ];
        for (response, expected) in cases {
            assert_eq!(PartialSuccess::decode(response).unwrap_or_default(), expected);
        }
    }

    #[test]
    fn headers_are_read_as_opentelemetry_writes_them() {
        let headers = parse_headers("Authorization=Basic%20a+b==, x-team = a ,").unwrap();
        assert_eq!(headers["authorization"], "Basic a+b==");
        assert_eq!(headers["x-team"], "a");
        for invalid in ["key", "a=%2", "a=%0A", "a b=c"] {
            assert_eq!(parse_headers(invalid), None, "{invalid}");
        }
    }
}
