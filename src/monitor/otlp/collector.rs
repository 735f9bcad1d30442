//! Requests to the collector, and which of them are tried again.

use std::time::Duration;

use anyhow::{Context, anyhow, bail};
use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};

use crate::backoff::Backoff;
use crate::config::OtlpEndpoint;

/// OpenTelemetry's variable for headers, such as the key of a hosted collector.
const HEADERS: &str = "OTEL_EXPORTER_OTLP_HEADERS";
/// Longest time of one request: OpenTelemetry's default.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// Tries after the first one, and the pauses before them: enough for a collector that restarts.
const RETRIES: u32 = 5;
const FIRST_PAUSE: Duration = Duration::from_millis(250);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// A client of one collector.
pub struct OtlpCollector {
    client: reqwest::Client,
    url: reqwest::Url,
}

impl OtlpCollector {
    pub fn new(endpoint: &OtlpEndpoint) -> anyhow::Result<Self> {
        // The client takes the process's provider. This fails only if there is one already.
        let _ = rustls::crypto::ring::default_provider().install_default();
        let mut headers = parse_headers(&std::env::var(HEADERS).unwrap_or_default())
            .with_context(|| format!("invalid {HEADERS}: expected NAME=VALUE,NAME=VALUE"))?;
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/x-protobuf"));
        let mut client = reqwest::Client::builder()
            .user_agent(concat!("faasm/", env!("CARGO_PKG_VERSION")))
            .default_headers(headers)
            // The headers may hold a key, which is for this collector alone.
            .redirect(reqwest::redirect::Policy::none())
            .timeout(REQUEST_TIME);
        if endpoint.url().scheme() == "http" {
            // A collector nearby: it is behind no proxy, and the machine needs no certificates.
            client = client.no_proxy().tls_certs_only([]);
        }
        let client = client.build().context("cannot make a client for the OTLP collector")?;
        Ok(Self { client, url: endpoint.url().clone() })
    }

    /// Sends one request, again after the failures that OTLP calls retryable.
    pub async fn send(&self, request: Bytes) -> anyhow::Result<()> {
        let collector = self.url.origin().ascii_serialization();
        let mut pauses = Backoff::new(FIRST_PAUSE, LONGEST_PAUSE);
        let mut retries = 0;
        loop {
            let sent = self.client.post(self.url.clone()).body(request.clone()).send().await;
            let (error, asked) = match sent {
                Ok(answer) if answer.status().is_success() => return Ok(()),
                Ok(answer) if matches!(answer.status().as_u16(), 429 | 502..=504) => {
                    (anyhow!("it answers {}", answer.status()), retry_after(answer.headers()))
                }
                Ok(answer) => bail!("the OTLP collector {collector} answers {}", answer.status()),
                Err(error) => (error.without_url().into(), None),
            };
            if retries == RETRIES {
                let what = format!("{collector} takes no OTLP over HTTP (usually port 4318)");
                return Err(error.context(what));
            }
            retries += 1;
            tokio::time::sleep(asked.unwrap_or_else(|| pauses.pause())).await;
        }
    }
}

fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let seconds = headers.get(RETRY_AFTER)?.to_str().ok()?.parse().ok()?;
    Some(Duration::from_secs(seconds).min(LONGEST_PAUSE))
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
    fn headers_are_read_as_opentelemetry_writes_them() {
        let headers = parse_headers("Authorization=Basic%20a+b==, x-team = a ,").unwrap();
        assert_eq!(headers["authorization"], "Basic a+b==");
        assert_eq!(headers["x-team"], "a");
        for invalid in ["key", "a=%2", "a=%0A", "a b=c"] {
            assert_eq!(parse_headers(invalid), None, "{invalid}");
        }
    }
}
