//! Sends requests whose bodies fit in memory, and fails over between the nodes of the cluster.

use std::cell::Cell;
use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use faasm_api::MAX_URI;
use faasm_api::calls::{ErrorBody, ErrorView, ReadyView};
use faasm_node::setup::MemberClient;
use faasm_terminal::progress::{self, Progress};
use rustls::CertificateError;
use serde::de::DeserializeOwned;
use ureq::{Agent, SendBody};

use super::connector::{NodeConnector, NodeResolver, connect_error};
use super::request::{ClientRequest, RESPONSE_TIMEOUT, Repetition, request};
use super::{ClusterClient, restore_notice};
use crate::connection::tls::{self, NodeVerifier, TlsTrust};
use crate::exit::{CliError, CliResult, ExitCodes};

/// Short, because a running node accepts connections immediately.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for sending or receiving a body.
const BODY_TIMEOUT: Duration = Duration::from_secs(600);
/// Maximum size of a response body: the largest output limit plus a margin.
const MAX_BODY: u64 = (1 << 30) + (1 << 20);
/// A body of at least this size shows a progress bar, and is sent only after the node has accepted
/// its length (`Expect: 100-continue`).
pub const LARGE_BODY: u64 = 1 << 20;
/// Routes that need no authentication. They are requested without the token, because they are also
/// used before a node's identity is verified.
const PUBLIC_PATHS: [&str; 3] = ["/healthz", "/readyz", "/v1/certs/ca"];
/// What the error of a change adds if its connection was lost.
pub const MAY_HAVE_APPLIED: &str = "the request may have taken effect";

/// Returns the text of a response header, or an empty string if it is missing.
pub fn header<'a, B>(reply: &'a http::Response<B>, name: &str) -> &'a str {
    reply.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The error for a response body that is not the expected JSON.
pub fn parse_error(error: impl std::fmt::Display) -> CliError {
    let message = format!(
        "failed to parse the response, which may be from another version of faasm: {error}"
    );
    CliError::new(ExitCodes::Unreachable, message)
}

/// A response whose body has been read.
pub type ClientReply = http::Response<Vec<u8>>;

/// A successful response whose body has not been read yet.
pub type IncomingReply = http::Response<ureq::Body>;

/// The outer error is a transport failure; the inner one is the status and body of an error
/// response.
type ExchangeResult<T> = Result<Result<T, (u16, Vec<u8>)>, ureq::Error>;

/// The outcome of a request to one node.
enum NodeAttempt<T> {
    Done(T),
    /// The request failed, and may be sent to another node.
    Retryable(CliError),
    /// The node's certificate is not signed by the trusted CA.
    Untrusted(CliError),
}

/// A request body with a progress bar, which is removed once the body is sent, because the node may
/// then work on it for a long time.
struct LargeBody<'a> {
    rest: &'a [u8],
    progress: Option<Progress>,
    client: &'a ClusterClient,
    base: &'a str,
}

impl Read for LargeBody<'_> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let count = self.rest.read(into)?;
        if count > 0 && self.rest.is_empty() {
            self.progress = None;
            self.progress = self.client.show_waiting(self.base);
        } else if let Some(progress) = &self.progress {
            progress.advance(count as u64);
        }
        Ok(count)
    }
}

impl ClusterClient {
    /// Whether any node is reached over HTTPS.
    pub fn uses_tls(&self) -> bool {
        self.bases.iter().any(|base| base.starts_with("https://"))
    }

    /// Executes a request and parses the response as JSON.
    pub(super) fn json<T: DeserializeOwned>(&self, req: ClientRequest<'_>) -> CliResult<T> {
        serde_json::from_slice(self.execute(req)?.body()).map_err(parse_error)
    }

    /// Like [`Self::json`], but for the node with the advertised address `http`, without failover.
    pub(super) fn json_at<T: DeserializeOwned>(
        &self,
        http: &str,
        req: ClientRequest<'_>,
    ) -> CliResult<T> {
        let scheme = self.bases.first().and_then(|base| base.split_once("://"));
        let base = format!("{}://{http}", scheme.map_or("http", |(scheme, _)| scheme));
        let mut client = self.clone();
        // The operator's certificate need not cover the address. The nodes that it does cover vouch
        // for the cluster's CA.
        if self.uses_tls() && !self.verifier.trusts_cluster_ca() {
            let pem = String::from_utf8_lossy(&self.ca_certs()?).into_owned();
            client.agent = agent(tls::config(TlsTrust::Authority(&pem)).map_err(parse_error)?);
        }
        match client.try_node(&base, &req, |base| client.send_buffered(base, &req))? {
            NodeAttempt::Done(reply) => serde_json::from_slice(reply.body()).map_err(parse_error),
            NodeAttempt::Retryable(error) | NodeAttempt::Untrusted(error) => Err(error),
        }
    }

    /// Executes a request and reads the response. Fails over to the next node if one is unreachable
    /// or unavailable (503). A non-idempotent request fails over only if it certainly had no
    /// effect.
    pub(super) fn execute(&self, req: ClientRequest<'_>) -> CliResult<ClientReply> {
        self.with_failover(&req, |base| self.send_buffered(base, &req))
    }

    /// Like [`Self::execute`], but returns the body as a stream, which may be read for up to
    /// `req.timeout`.
    pub(super) fn execute_streaming(&self, req: ClientRequest<'_>) -> CliResult<IncomingReply> {
        self.with_failover(&req, |base| {
            let mut reply = self.run(base, &req, req.timeout)?;
            Ok(match reply.status().is_success() {
                true => Ok(reply),
                false => Err((reply.status().as_u16(), reply.body_mut().read_to_vec()?)),
            })
        })
    }

    fn send_buffered(&self, base: &str, req: &ClientRequest<'_>) -> ExchangeResult<ClientReply> {
        let reply = self.send(base, req)?;
        let status = reply.status();
        Ok(if status.is_success() { Ok(reply) } else { Err((status.as_u16(), reply.into_body())) })
    }

    fn with_failover<T>(
        &self,
        req: &ClientRequest<'_>,
        send: impl Fn(&str) -> ExchangeResult<T>,
    ) -> CliResult<T> {
        check_length(req)?;
        let may_be_stored = Cell::new(false);
        let result = self.try_nodes(req, |base| {
            let exchange = send(base);
            if req.repetition == Repetition::KeyedCall && self.is_inconclusive(base, &exchange) {
                may_be_stored.set(true);
            }
            exchange
        });
        let note =
            "the call may have been stored; if so, it will run and appear in `faasm ps --all`";
        result.map_err(|error| if may_be_stored.get() { error.with_note(note) } else { error })
    }

    /// Whether a request may have taken effect although it has failed.
    fn is_inconclusive<T>(&self, base: &str, exchange: &ExchangeResult<T>) -> bool {
        match exchange {
            Ok(Ok(_)) => false,
            Ok(Err((status, body))) => {
                let code = parse_error_body(*status, body).code;
                matches!(code.as_str(), "FAASM_EUNAVAILABLE" | "FAASM_EHOSTLOST")
            }
            Err(error) => !is_unsent(error) && self.untrusted_error(base, error).is_none(),
        }
    }

    fn try_nodes<T>(
        &self,
        req: &ClientRequest<'_>,
        send: impl Fn(&str) -> ExchangeResult<T>,
    ) -> CliResult<T> {
        let (mut last, mut rejection) = (None, None);
        for base in self.failover_order() {
            let is_repeated_message = matches!(req.repetition, Repetition::KeyedMessage)
                && (last.is_some() || rejection.is_some());
            let attempt = self.try_node(base, req, &send).map_err(|mut error| {
                if is_repeated_message
                    && error.response.as_ref().is_some_and(|it| it.is_about_this_attempt_only())
                {
                    error.message += "; an earlier attempt through another node may have applied";
                }
                error
            });
            // An error from a node is more informative than a later connection failure.
            match attempt? {
                NodeAttempt::Done(reply) => return Ok(reply),
                NodeAttempt::Retryable(error) if error.exit != ExitCodes::Rejected => {
                    last = Some(error)
                }
                NodeAttempt::Retryable(error) | NodeAttempt::Untrusted(error) => {
                    rejection.get_or_insert(error);
                }
            }
        }
        Err(match (rejection, last) {
            (Some(error), _) => error,
            // The hint is about reaching a node, and this error comes from one.
            (None, Some(error)) if error.response.is_some() => error,
            (None, Some(error)) => CliError::new(error.exit, format!("{error}; {}", self.hint)),
            (None, None) => CliError::new(ExitCodes::Unreachable, "the cluster has no nodes"),
        })
    }

    /// Returns an explanation if `error` means that the node's certificate failed verification.
    pub(super) fn untrusted_error(&self, base: &str, error: &ureq::Error) -> Option<CliError> {
        let reason = certificate_error(error)?;
        let is_about_issuer =
            matches!(reason, CertificateError::UnknownIssuer | CertificateError::BadSignature);
        let is_about_name = matches!(reason, CertificateError::NotValidForNameContext { .. });
        let message = match &self.ca {
            _ if is_about_name && self.verifier.trusts_cluster_ca() => format!(
                "the certificate of {base} is invalid: {reason}; use one of those, or add the name \
                 to the node's setting gateway.tls_names"
            ),
            _ if !is_about_issuer => format!("the certificate of {base} is invalid: {reason}"),
            Some(ca) => format!(
                "the certificate of {base} is not signed by the CA in {} ({reason}): the node \
                 belongs to another cluster, or the CA was replaced; the current CA certificate is \
                 `certs/ca.pem` in a node's data directory, and `faasm cert ca` prints it",
                ca.display()
            ),
            None => format!(
                "the certificate of {base} is not signed by a CA that this system trusts; specify \
                 the cluster's CA certificate with --ca FILE"
            ),
        };
        Some(CliError::new(ExitCodes::Unreachable, message))
    }

    fn try_node<T>(
        &self,
        base: &str,
        req: &ClientRequest<'_>,
        send: impl Fn(&str) -> ExchangeResult<T>,
    ) -> CliResult<NodeAttempt<T>> {
        if let Err(error) = self.verify_cluster(base, RESPONSE_TIMEOUT) {
            return Ok(NodeAttempt::Retryable(error));
        }
        match send(base) {
            Ok(Ok(reply)) => Ok(NodeAttempt::Done(reply)),
            Ok(Err((status, body))) => {
                let error = parse_error_body(status, &body);
                let rejection = CliError::from_response(&error);
                match req.repetition.allows_after(status, &error) {
                    true => Ok(NodeAttempt::Retryable(rejection)),
                    false => Err(rejection),
                }
            }
            Err(error) => {
                if let Some(error) = self.untrusted_error(base, &error) {
                    return Ok(NodeAttempt::Untrusted(error));
                }
                let failure = transport_error(base, &error);
                let consequence = match req.repetition {
                    _ if is_unsent(&error) => return Ok(NodeAttempt::Retryable(failure)),
                    Repetition::Idempotent | Repetition::KeyedCall | Repetition::KeyedMessage => {
                        return Ok(NodeAttempt::Retryable(failure));
                    }
                    // If the node is still running, it cancels the call of a disconnected client.
                    Repetition::SynchronousCall => "the call may have started, see `faasm ps`",
                    Repetition::ValueWrite | Repetition::AtMostOnce => MAY_HAVE_APPLIED,
                };
                let message = format!("{failure}; {consequence}");
                Err(CliError::new(failure.exit, message))
            }
        }
    }

    /// Sends a request to one node and reads the whole response, whatever its status.
    pub(super) fn send(
        &self,
        base: &str,
        req: &ClientRequest<'_>,
    ) -> Result<ClientReply, ureq::Error> {
        let (head, mut body) = self.run(base, req, BODY_TIMEOUT)?.into_parts();
        let length = body.content_length().unwrap_or(0);
        let mut reader = body.with_config().limit(MAX_BODY).reader();
        let mut body = Vec::new();
        match length < LARGE_BODY {
            true => reader.read_to_end(&mut body)?,
            false => Progress::bytes("receiving", length).reader(reader).read_to_end(&mut body)?,
        };
        Ok(http::Response::from_parts(head, body))
    }

    /// Builds the method, URL and headers of a request to one node.
    pub(super) fn head(&self, base: &str, req: &ClientRequest<'_>) -> http::request::Builder {
        let mut head =
            http::Request::builder().method(req.method).uri(format!("{base}{}", req.path));
        let is_public = PUBLIC_PATHS.contains(&req.path.as_str());
        if let Some(token) = self.token.as_ref().filter(|_| !is_public) {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        if !is_public {
            head = restore_notice::ask(head, &req.path);
        }
        req.headers.iter().fold(head, |head, (name, value)| head.header(*name, value.as_bytes()))
    }

    /// Sends a request to one node. `body_timeout` limits the time to read the response body.
    fn run(
        &self,
        base: &str,
        req: &ClientRequest<'_>,
        body_timeout: Duration,
    ) -> Result<IncomingReply, ureq::Error> {
        let (head, length) = (self.head(base, req), req.body.len() as u64);
        if length < LARGE_BODY {
            let _waiting = self.show_waiting(base);
            return self.exchange(head.body(req.body)?, req.timeout, body_timeout);
        }
        let head = head.header("expect", "100-continue").header("content-length", length);
        let progress = Some(Progress::bytes("sending", length));
        let mut body = LargeBody { rest: req.body, progress, client: self, base };
        let request = head.body(SendBody::from_reader(&mut body))?;
        self.exchange(request, req.timeout, body_timeout)
    }

    /// Asks one node whether it is ready. The statuses 200 and 503 have the same body.
    pub fn readiness(&self, base: &str, timeout: Duration) -> Option<ReadyView> {
        let reply = self.send(base, &request("GET", "/readyz").timeout(timeout)).ok()?;
        serde_json::from_slice(reply.body()).ok()
    }

    /// Shows a spinner while waiting for a node or a leader election, unless another indicator is
    /// active.
    pub(super) fn show_waiting(&self, base: &str) -> Option<Progress> {
        let text = format!("waiting for {base}");
        let client = self.clone();
        let base = base.to_owned();
        let poll = move || {
            let view = client.readiness(&base, CONNECT_TIMEOUT)?;
            let what = if view.leader.is_some() { &base } else { "a leader election" };
            Some(format!("waiting for {what}"))
        };
        progress::is_idle().then(|| Progress::polled(text, poll))
    }

    fn exchange(
        &self,
        request: http::Request<impl ureq::AsSendBody>,
        response_timeout: Duration,
        body_timeout: Duration,
    ) -> Result<IncomingReply, ureq::Error> {
        let request = self
            .agent
            .configure_request(request)
            .timeout_recv_response(Some(response_timeout))
            .timeout_recv_body(Some(body_timeout))
            .allow_non_standard_methods(true)
            .build();
        self.agent.run(request).inspect(restore_notice::report)
    }
}

fn check_length(req: &ClientRequest<'_>) -> CliResult<()> {
    if req.path.len() < MAX_URI {
        return Ok(());
    }
    Err(CliError::usage(format!(
        "the names, options and arguments total {} bytes, but must be less than {MAX_URI}; pass \
         larger data with --input",
        req.path.len()
    )))
}

/// Creates the HTTP agent. It ignores proxy settings, since a cluster on loopback is never behind a
/// proxy.
pub fn agent(verifier: Arc<NodeVerifier>) -> Agent {
    let config = Agent::config_builder()
        .http_status_as_error(false)
        .proxy(None)
        .max_redirects(0)
        .timeout_connect(Some(CONNECT_TIMEOUT))
        .timeout_send_body(Some(BODY_TIMEOUT))
        .timeout_recv_body(Some(BODY_TIMEOUT))
        .user_agent(concat!("faasm/", env!("CARGO_PKG_VERSION")))
        .build();
    Agent::with_parts(config, NodeConnector(verifier), NodeResolver)
}

/// Why the node's certificate was rejected, if it was.
fn certificate_error(error: &ureq::Error) -> Option<&CertificateError> {
    let ureq::Error::Io(error) = connect_error(error)? else { return None };
    match error.get_ref()?.downcast_ref()? {
        rustls::Error::InvalidCertificate(reason) => Some(reason),
        _ => None,
    }
}

pub fn transport_error(base: &str, error: &ureq::Error) -> CliError {
    let error = connect_error(error).unwrap_or(error);
    let exit = match error {
        ureq::Error::Timeout(ureq::Timeout::RecvResponse) => ExitCodes::TimedOut,
        _ => ExitCodes::Unreachable,
    };
    CliError::new(exit, format!("no response from {base}: {error}"))
}

/// Whether the request certainly did not reach the node.
pub fn is_unsent(error: &ureq::Error) -> bool {
    connect_error(error).is_some()
        || matches!(error, ureq::Error::Timeout(ureq::Timeout::Resolve | ureq::Timeout::Connect))
}

/// Parses an error response. If it is not from a faasm node, uses the status and the start of the
/// body.
pub fn parse_error_body(status: u16, body: &[u8]) -> ErrorView {
    serde_json::from_slice::<ErrorBody>(body).map(|body| body.error).unwrap_or_else(|_| {
        let detail: String = String::from_utf8_lossy(body).chars().take(200).collect();
        ErrorView::new(format!("HTTP {status}"), detail)
    })
}
