//! Sends requests whose bodies fit in memory, and fails over between the nodes of the cluster.

use std::io::{self, Read};
use std::time::Duration;

use serde::de::DeserializeOwned;
use ureq::tls::TlsConfig;
use ureq::{Agent, SendBody};

use super::ClusterClient;
use super::request::{ANSWER, ClientRequest, request};
use crate::api::MAX_URI;
use crate::api::calls::{ErrorBody, ErrorView, ReadyView};
use crate::cli::exit::{CliError, CliResult, ExitCodes};
use crate::cli::progress::{self, Progress};

/// Longest time to connect: a node that is up answers at once.
const CONNECT: Duration = Duration::from_secs(2);
/// Longest time to move a body either way.
const TRANSFER: Duration = Duration::from_secs(600);
/// Largest body taken: an output of the largest limit, and some.
const MAX_BODY: u64 = (1 << 30) + (1 << 20);
/// From this size on, a body shows how far it is, and is sent only when the node has agreed to its
/// length (`Expect: 100-continue`).
pub const LARGE_BODY: u64 = 1 << 20;
/// What nodes answer to anybody: they are asked without a token, also to learn whose they are.
const OPEN: [&str; 3] = ["/healthz", "/readyz", "/v1/certs/ca"];

/// Returns the text of a response header, or an empty string if it is missing.
pub fn header<'a, B>(reply: &'a http::Response<B>, name: &str) -> &'a str {
    reply.headers().get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
}

/// The error for a response body that is not the expected JSON.
pub fn unreadable(error: impl std::fmt::Display) -> CliError {
    let message = format!("the answer is not what this version of faasm reads: {error}");
    CliError::new(ExitCodes::Unreachable, message)
}

/// A response whose body has been read.
pub type ClientReply = http::Response<Vec<u8>>;

/// A successful response whose body has not been read yet.
pub type IncomingReply = http::Response<ureq::Body>;

/// A success, or the status and body of a refusal, or no answer.
type NodeAnswer<T> = Result<Result<T, (u16, Vec<u8>)>, ureq::Error>;

/// How one node answered.
enum NodeAttempt<T> {
    /// With a success.
    Done(T),
    /// With an error that another node may not have.
    Elsewhere(CliError),
    /// With a certificate that the authority does not vouch for; the error says what to do.
    Untrusted(CliError),
}

impl ClusterClient {
    /// The nodes, from the first on that answers at once. One that is stopped takes connections, and
    /// whoever asked it would wait as long as for the longest answer.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = &String> {
        let lives = |base: &String| {
            let ask = request("GET", "/healthz").timeout(CONNECT);
            self.send(base, &ask).is_ok() && self.check_whose(base, CONNECT).is_ok()
        };
        let find = || match self.bases.len() {
            0 | 1 => 0,
            _ => self.bases.iter().position(lives).unwrap_or(0),
        };
        let first = *self.first.get_or_init(find);
        self.bases.iter().cycle().skip(first).take(self.bases.len())
    }

    /// Asks, and reads the answer as JSON.
    pub(super) fn json<T: DeserializeOwned>(&self, ask: ClientRequest<'_>) -> CliResult<T> {
        serde_json::from_slice(self.ask(ask)?.body()).map_err(unreadable)
    }

    /// Asks one node, by the HTTP address that it announced.
    pub(super) fn json_at<T: DeserializeOwned>(
        &self,
        http: &str,
        ask: ClientRequest<'_>,
    ) -> CliResult<T> {
        let scheme = self.bases.first().and_then(|base| base.split_once("://"));
        let base = format!("{}://{http}", scheme.map_or("http", |(scheme, _)| scheme));
        match self.try_node(&base, &ask, |base| self.whole(base, &ask))? {
            NodeAttempt::Done(reply) => serde_json::from_slice(reply.body()).map_err(unreadable),
            NodeAttempt::Elsewhere(error) | NodeAttempt::Untrusted(error) => Err(error),
        }
    }

    /// Asks the nodes in turn. A node that cannot be reached or has no room passes the question
    /// on; a request that must not be made twice is passed on only if it surely was not made.
    pub(super) fn ask(&self, ask: ClientRequest<'_>) -> CliResult<ClientReply> {
        self.ask_with(&ask, |base| self.whole(base, &ask))
    }

    /// The same, but leaves the body to be read as it comes: for at most `ask.timeout`.
    pub(super) fn open(&self, ask: ClientRequest<'_>) -> CliResult<IncomingReply> {
        self.ask_with(&ask, |base| {
            let mut reply = self.run(base, &ask, ask.timeout)?;
            Ok(match reply.status().is_success() {
                true => Ok(reply),
                false => Err((reply.status().as_u16(), reply.body_mut().read_to_vec()?)),
            })
        })
    }

    fn whole(&self, base: &str, ask: &ClientRequest<'_>) -> NodeAnswer<ClientReply> {
        let reply = self.send(base, ask)?;
        let status = reply.status();
        Ok(if status.is_success() { Ok(reply) } else { Err((status.as_u16(), reply.into_body())) })
    }

    fn ask_with<T>(
        &self,
        ask: &ClientRequest<'_>,
        send: impl Fn(&str) -> NodeAnswer<T>,
    ) -> CliResult<T> {
        check_length(ask)?;
        let (mut last, mut answered) = (None, None);
        for base in self.in_turn() {
            // The first answer of a node says more than a later one that is unreachable.
            match self.try_node(base, ask, &send)? {
                NodeAttempt::Done(reply) => return Ok(reply),
                NodeAttempt::Elsewhere(error) if error.exit == ExitCodes::Refused => {
                    answered.get_or_insert(error);
                }
                NodeAttempt::Elsewhere(error) => last = Some(error),
                NodeAttempt::Untrusted(error) => {
                    answered.get_or_insert(error);
                }
            }
        }
        Err(match (answered, last) {
            (Some(error), _) => error,
            (None, Some(error)) => CliError::new(error.exit, format!("{error}; {}", self.hint)),
            (None, None) => CliError::new(ExitCodes::Unreachable, "the cluster has no nodes"),
        })
    }

    /// What to say when a node is not known by the authority's certificate that there is.
    fn untrusted(&self, base: &str, error: &ureq::Error) -> Option<CliError> {
        let ca = self.ca.as_ref().filter(|_| is_untrusted(error))?.display();
        let message = format!(
            "{base} shows a certificate that the authority in {ca} does not vouch for ({error}): it \
             is of another cluster, or its authority was replaced since; `certs/ca.pem` in a \
             node's data directory has what is trusted now, and `faasm cert ca` prints it"
        );
        Some(CliError::new(ExitCodes::Unreachable, message))
    }

    fn try_node<T>(
        &self,
        base: &str,
        ask: &ClientRequest<'_>,
        send: impl Fn(&str) -> NodeAnswer<T>,
    ) -> CliResult<NodeAttempt<T>> {
        if let Err(error) = self.check_whose(base, ANSWER) {
            return Ok(NodeAttempt::Elsewhere(error));
        }
        match send(base) {
            Ok(Ok(reply)) => Ok(NodeAttempt::Done(reply)),
            Ok(Err((status, body))) => {
                let error = error_of(status, &body);
                let answered = CliError::answered(&error);
                match status == 503 && error.call.is_none() {
                    true => Ok(NodeAttempt::Elsewhere(answered)),
                    false => Err(answered),
                }
            }
            Err(error) => {
                if let Some(error) = self.untrusted(base, &error) {
                    return Ok(NodeAttempt::Untrusted(error));
                }
                let silent = silent(base, &error);
                // Every method except POST is idempotent.
                if not_sent(&error) || ask.method != "POST" {
                    return Ok(NodeAttempt::Elsewhere(silent));
                }
                // The node cancels what a client that is gone waited for, if it lives.
                let message = format!("{silent}; the call may have been made: see `faasm ps`");
                Err(CliError::new(silent.exit, message))
            }
        }
    }

    /// Sends a request to one node and reads the whole response, whatever its status.
    pub(super) fn send(
        &self,
        base: &str,
        ask: &ClientRequest<'_>,
    ) -> Result<ClientReply, ureq::Error> {
        let (head, mut body) = self.run(base, ask, TRANSFER)?.into_parts();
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
    pub(super) fn head(&self, base: &str, ask: &ClientRequest<'_>) -> http::request::Builder {
        let mut head =
            http::Request::builder().method(ask.method).uri(format!("{base}{}", ask.path));
        if let Some(token) = self.token.as_ref().filter(|_| !OPEN.contains(&ask.path.as_str())) {
            head = head.header("authorization", format!("Bearer {token}"));
        }
        ask.headers.iter().fold(head, |head, (name, value)| head.header(*name, value.as_bytes()))
    }

    /// Sends a request to one node; `reading` is the longest time to read the body.
    fn run(
        &self,
        base: &str,
        ask: &ClientRequest<'_>,
        reading: Duration,
    ) -> Result<IncomingReply, ureq::Error> {
        let (head, length) = (self.head(base, ask), ask.body.len() as u64);
        if length < LARGE_BODY {
            let _waiting = self.waiting(base);
            return self.exchange(head.body(ask.body)?, ask.timeout, reading);
        }
        let head = head.header("expect", "100-continue").header("content-length", length);
        let mut body = Progress::bytes("sending", length).reader(ask.body);
        let request = head.body(SendBody::from_reader(&mut body))?;
        self.exchange(request, ask.timeout, reading)
    }

    /// Asks one node whether it is ready. The statuses 200 and 503 have the same body.
    pub fn readiness(&self, base: &str, timeout: Duration) -> Option<ReadyView> {
        let reply = self.send(base, &request("GET", "/readyz").timeout(timeout)).ok()?;
        serde_json::from_slice(reply.body()).ok()
    }

    /// Shows that a node is waited for, and why if it says so, unless the command shows more already.
    pub(super) fn waiting(&self, base: &str) -> Option<Progress> {
        let text = format!("waiting for {base}");
        let client = self.clone();
        let base = base.to_owned();
        let look = move || {
            let view = client.readiness(&base, CONNECT)?;
            let what = if view.leader.is_some() { &base } else { "the election of a leader" };
            Some(format!("waiting for {what}"))
        };
        progress::is_idle().then(|| Progress::watched(text, look))
    }

    fn exchange(
        &self,
        request: http::Request<impl ureq::AsSendBody>,
        within: Duration,
        reading: Duration,
    ) -> Result<IncomingReply, ureq::Error> {
        let request = self
            .agent
            .configure_request(request)
            .timeout_recv_response(Some(within))
            .timeout_recv_body(Some(reading))
            .allow_non_standard_methods(true)
            .build();
        self.agent.run(request)
    }
}

fn check_length(ask: &ClientRequest<'_>) -> CliResult<()> {
    if ask.path.len() < MAX_URI {
        return Ok(());
    }
    let message = format!(
        "names, options and arguments have {} bytes in all, and nodes take less than {MAX_URI}: give \
         functions more by --input",
        ask.path.len()
    );
    Err(CliError::new(ExitCodes::Usage, message))
}

/// The agent: no proxy, since a cluster on loopback is never behind one.
pub fn agent(tls: TlsConfig) -> Agent {
    Agent::config_builder()
        .http_status_as_error(false)
        .tls_config(tls)
        .proxy(None)
        .max_redirects(0)
        .timeout_connect(Some(CONNECT))
        .timeout_send_body(Some(TRANSFER))
        .timeout_recv_body(Some(TRANSFER))
        .user_agent(concat!("faasm/", env!("CARGO_PKG_VERSION")))
        .build()
        .new_agent()
}

/// Whether the node's certificate was refused, before anything was sent.
fn is_untrusted(error: &ureq::Error) -> bool {
    let ureq::Error::Io(error) = error else { return false };
    let inner = error.get_ref().and_then(|inner| inner.downcast_ref::<rustls::Error>());
    matches!(inner, Some(rustls::Error::InvalidCertificate(_)))
}

/// What to say of a node that did not answer.
pub fn silent(base: &str, error: &ureq::Error) -> CliError {
    let exit = match error {
        ureq::Error::Timeout(ureq::Timeout::RecvResponse) => ExitCodes::TimedOut,
        _ => ExitCodes::Unreachable,
    };
    CliError::new(exit, format!("{base} does not answer: {error}"))
}

/// Whether a request surely did not reach the node.
pub fn not_sent(error: &ureq::Error) -> bool {
    match error {
        ureq::Error::Io(error) => error.kind() == io::ErrorKind::ConnectionRefused,
        ureq::Error::Timeout(timeout) => {
            matches!(timeout, ureq::Timeout::Resolve | ureq::Timeout::Connect)
        }
        ureq::Error::HostNotFound | ureq::Error::ConnectionFailed => true,
        _ => false,
    }
}

/// The error in an answer; one of our own for an answer that is none of a node.
pub fn error_of(status: u16, body: &[u8]) -> ErrorView {
    serde_json::from_slice::<ErrorBody>(body).map(|body| body.error).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(body);
        let text: String = text.chars().take(200).collect();
        ErrorView { code: format!("HTTP {status}"), detail: text, call: None }
    })
}
