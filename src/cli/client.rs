//! The HTTP client: asks the nodes of a cluster in turn, until one answers.

use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use ureq::tls::TlsConfig;
use ureq::{Agent, SendBody};

use super::address::check_url;
use super::cluster::layout::{self, ClusterDirectory};
use super::cluster::lone::LoneNode;
use super::credentials::ClientCredentials;
use super::exit::{CliError, ExitCodes};
use super::hint::quote;
use super::progress::{self, Progress};
use super::tls::{self, TlsTrust};
use super::{GlobalArgs, named, token};
use crate::api::MAX_URI;
use crate::api::calls::{CALL_HEADER, ErrorBody, ErrorView, ReadyView};
use crate::config::ClusterConfig;
use crate::id::ClusterId;

/// Longest time to connect: a node that is up answers at once.
const CONNECT: Duration = Duration::from_secs(2);
/// Longest time to move a body either way.
const TRANSFER: Duration = Duration::from_secs(600);
/// Longest time for an answer that waits for nothing.
pub const ANSWER: Duration = Duration::from_secs(30);
/// What an answer that waits may take longer than it was asked to wait.
pub const MARGIN: Duration = Duration::from_secs(10);
/// Largest body taken: an output of the largest limit, and some.
const MAX_BODY: u64 = (1 << 30) + (1 << 20);
/// From this size on, a body shows how far it is, and is sent only when the node has agreed to its
/// length (`Expect: 100-continue`).
pub(super) const LARGE_BODY: u64 = 1 << 20;
/// What nodes answer to anybody: they are asked without a token, also to learn whose they are.
const OPEN: [&str; 3] = ["/healthz", "/readyz", "/v1/certs/ca"];

/// A request.
#[derive(Debug, Clone, Copy)]
pub struct ClientRequest<'a> {
    /// Method.
    pub method: &'a str,
    /// Path and query, encoded.
    pub path: &'a str,
    /// Body.
    pub body: &'a [u8],
    /// Longest time until the answer begins.
    pub within: Duration,
    /// Headers beside the token.
    pub headers: &'a [(&'a str, String)],
}

impl<'a> ClientRequest<'a> {
    /// A GET that waits for nothing.
    pub fn get(path: &'a str) -> Self {
        Self { method: "GET", path, body: &[], within: ANSWER, headers: &[] }
    }

    /// Whether it may be sent to another node after it may have been carried out.
    fn repeatable(&self) -> bool {
        self.method != "POST"
    }
}

/// An answer with a status of success.
#[derive(Debug)]
pub struct ClientReply {
    headers: http::HeaderMap,
    /// Its body.
    pub body: Vec<u8>,
}

impl ClientReply {
    /// A header's text; empty when it is not there.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).and_then(|value| value.to_str().ok()).unwrap_or_default()
    }

    /// The body as JSON.
    pub fn json<T: DeserializeOwned>(&self) -> Result<T, CliError> {
        serde_json::from_slice(&self.body).map_err(|error| {
            let message = format!("the answer is not what this version of faasm reads: {error}");
            CliError::new(ExitCodes::Unreachable, message)
        })
    }
}

/// An answer whose body is read as it comes.
pub struct OpenedReply {
    headers: http::HeaderMap,
    /// Its body.
    pub body: ureq::BodyReader<'static>,
}

impl OpenedReply {
    /// The id of the call that it is of.
    pub fn call(&self) -> Result<String, CliError> {
        let call = self.headers.get(CALL_HEADER).and_then(|value| value.to_str().ok());
        call.map(str::to_owned).ok_or_else(|| {
            let message = format!("the answer has no header {CALL_HEADER}: is this a faasm node?");
            CliError::new(ExitCodes::Unreachable, message)
        })
    }
}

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

/// The nodes of one cluster.
#[derive(Clone)]
pub struct ClusterClient {
    pub(super) agent: Agent,
    pub(super) bases: Vec<String>,
    pub(super) hint: String,
    pub(super) token: Option<String>,
    ca: Option<PathBuf>,
    /// Which cluster it is, where that is known.
    pub(super) cluster: Option<ClusterId>,
    /// Those that were found to be of that cluster.
    pub(super) own: Arc<Mutex<Vec<String>>>,
    /// The first of them that answers.
    first: OnceLock<usize>,
}

impl ClusterClient {
    /// Finds the cluster that the command line, the environment, `faasm use` or the default names.
    pub fn find(globals: &GlobalArgs) -> Result<Self, CliError> {
        let globals = named::resolve(globals)?;
        let token = globals.token.as_deref().map(token::resolve).transpose()?;
        let credentials = ClientCredentials { token, ca: globals.ca.clone() };
        match &globals.cluster {
            Some(url) => Self::of_url(url, credentials),
            None => Self::of_data_dir(&data_dir(&globals)?, credentials),
        }
    }

    /// A client of one node.
    pub fn of_url(url: &str, credentials: ClientCredentials) -> Result<Self, CliError> {
        let base = check_url(url)?;
        let hint = match base.starts_with("https://") && credentials.ca.is_none() {
            true => "name the certificate of the cluster's authority with --ca FILE",
            false => "is it the HTTP address of a node that runs?",
        };
        Self::new(vec![base], hint.to_owned(), credentials)
    }

    /// A client of one node over TLS that shows no token.
    pub fn over_tls(base: &str, trust: TlsTrust<'_>) -> Result<Self, CliError> {
        let hint = "is it the HTTP address of a node that runs?".to_owned();
        let agent = agent_with(tls::config(trust).map_err(CliError::local)?);
        Ok(Self::with(agent, vec![base.to_owned()], hint))
    }

    fn new(
        bases: Vec<String>,
        hint: String,
        credentials: ClientCredentials,
    ) -> Result<Self, CliError> {
        bases.iter().try_for_each(|base| credentials.check(base))?;
        let client = Self::with(agent(&credentials)?, bases, hint);
        let cluster = credentials.cluster();
        let ClientCredentials { token, ca } = credentials;
        Ok(Self { token, ca, cluster, ..client })
    }

    fn with(agent: Agent, bases: Vec<String>, hint: String) -> Self {
        let (own, first) = (Arc::default(), OnceLock::new());
        Self { agent, bases, hint, token: None, ca: None, cluster: None, own, first }
    }

    /// The same, for this cluster alone if there is one.
    pub fn only_of(self, cluster: Option<ClusterId>) -> Self {
        Self { cluster: cluster.or(self.cluster), ..self }
    }

    fn of_data_dir(dir: &Path, credentials: ClientCredentials) -> Result<Self, CliError> {
        let layout = ClusterDirectory::new(dir);
        let file = layout.config();
        if !file.exists() {
            let message = format!(
                "there is no cluster in {}: start one with `faasm cluster up --data-dir {}`, or \
                 name another with --cluster URL",
                dir.display(),
                quote(dir)
            );
            let message = LoneNode::find(&layout)?.map_or(message, |node| {
                format!("{}; other commands reach it with --cluster URL", node.describe())
            });
            return Err(CliError::new(ExitCodes::Unreachable, message));
        }
        let config =
            ClusterConfig::load(&file).map_err(|error| CliError::local(error.to_string()))?;
        let bases = config.nodes.iter().map(|node| layout.base(node)).collect();
        let hint = match config.nodes.iter().all(|node| node.http.ip().is_loopback()) {
            _ if crate::node::has_started(dir) => {
                format!("see `faasm cluster status --data-dir {}`", quote(dir))
            }
            true => format!(
                "see `faasm cluster status --data-dir {0}`; `faasm cluster up --data-dir {0}` \
                 starts the nodes that are down",
                quote(dir)
            ),
            false => "do the nodes run, and does this machine reach their addresses?".to_owned(),
        };
        let client = Self::new(bases, hint, credentials.or_local(&layout)?)?;
        Ok(client.only_of(config.cluster_id()))
    }

    /// The nodes, from the first on that answers at once. One that is stopped takes connections, and
    /// whoever asked it would wait as long as for the longest answer.
    pub(super) fn in_turn(&self) -> impl Iterator<Item = &String> {
        let lives = |base: &String| {
            let ask = ClientRequest { within: CONNECT, ..ClientRequest::get("/healthz") };
            self.send(base, ask).is_ok() && self.check_whose(base, CONNECT).is_ok()
        };
        let find = || match self.bases.len() {
            0 | 1 => 0,
            _ => self.bases.iter().position(lives).unwrap_or(0),
        };
        let first = *self.first.get_or_init(find);
        self.bases.iter().cycle().skip(first).take(self.bases.len())
    }

    /// Asks, and reads the answer as JSON.
    pub fn json<T: DeserializeOwned>(&self, ask: ClientRequest<'_>) -> Result<T, CliError> {
        self.ask(ask)?.json()
    }

    /// Asks one node, by the HTTP address that it announced.
    pub fn json_at<T: DeserializeOwned>(
        &self,
        http: &str,
        ask: ClientRequest<'_>,
    ) -> Result<T, CliError> {
        let scheme = self.bases.first().and_then(|base| base.split_once("://"));
        let base = format!("{}://{http}", scheme.map_or("http", |(scheme, _)| scheme));
        match self.try_node(&base, ask, |base| self.whole(base, ask))? {
            NodeAttempt::Done(reply) => reply.json(),
            NodeAttempt::Elsewhere(error) | NodeAttempt::Untrusted(error) => Err(error),
        }
    }

    /// Asks the nodes in turn. A node that cannot be reached or has no room passes the question
    /// on; a request that must not be made twice is passed on only if it surely was not made.
    pub fn ask(&self, ask: ClientRequest<'_>) -> Result<ClientReply, CliError> {
        self.ask_with(ask, |base| self.whole(base, ask))
    }

    /// The same, but leaves the body to be read as it comes: for at most `ask.within`.
    pub fn open(&self, ask: ClientRequest<'_>) -> Result<OpenedReply, CliError> {
        self.ask_with(ask, |base| {
            let (head, mut body) = self.run(base, ask, Some(ask.within))?;
            Ok(match head.status.is_success() {
                true => Ok(OpenedReply { headers: head.headers, body: body.into_reader() }),
                false => Err((head.status.as_u16(), body.read_to_vec()?)),
            })
        })
    }

    fn whole(&self, base: &str, ask: ClientRequest<'_>) -> NodeAnswer<ClientReply> {
        let (status, reply) = self.send(base, ask)?;
        Ok(if (200..300).contains(&status) { Ok(reply) } else { Err((status, reply.body)) })
    }

    fn ask_with<T>(
        &self,
        ask: ClientRequest<'_>,
        send: impl Fn(&str) -> NodeAnswer<T>,
    ) -> Result<T, CliError> {
        check_length(&ask)?;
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
        ask: ClientRequest<'_>,
        send: impl Fn(&str) -> NodeAnswer<T>,
    ) -> Result<NodeAttempt<T>, CliError> {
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
                if not_sent(&error) || ask.repeatable() {
                    return Ok(NodeAttempt::Elsewhere(silent));
                }
                // The node cancels what a client that is gone waited for, if it lives.
                let message = format!("{silent}; the call may have been made: see `faasm ps`");
                Err(CliError::new(silent.exit, message))
            }
        }
    }

    /// Sends a request to one node; gives the status and the whole answer.
    pub fn send(
        &self,
        base: &str,
        ask: ClientRequest<'_>,
    ) -> Result<(u16, ClientReply), ureq::Error> {
        let (head, mut body) = self.run(base, ask, None)?;
        let length = body.content_length().unwrap_or(0);
        let mut reader = body.with_config().limit(MAX_BODY).reader();
        let mut body = Vec::new();
        match length < LARGE_BODY {
            true => reader.read_to_end(&mut body)?,
            false => Progress::bytes("receiving", length).reader(reader).read_to_end(&mut body)?,
        };
        Ok((head.status.as_u16(), ClientReply { headers: head.headers, body }))
    }

    /// Sends a request to one node; `reading` is the longest time to read the body.
    fn run(
        &self,
        base: &str,
        ask: ClientRequest<'_>,
        reading: Option<Duration>,
    ) -> Result<(http::response::Parts, ureq::Body), ureq::Error> {
        let request =
            http::Request::builder().method(ask.method).uri(format!("{base}{}", ask.path));
        let request = match self.token.as_ref().filter(|_| !OPEN.contains(&ask.path)) {
            None => request,
            Some(token) => request.header("authorization", format!("Bearer {token}")),
        };
        let add = |request: http::request::Builder, (name, value): &(&str, String)| {
            request.header(*name, value.as_bytes())
        };
        let request = ask.headers.iter().fold(request, add);
        let length = ask.body.len() as u64;
        if length < LARGE_BODY {
            let _waiting = self.waiting(base);
            return self.exchange(request.body(ask.body)?, ask.within, reading);
        }
        let request = request.header("expect", "100-continue");
        let mut body = Progress::bytes("sending", length).reader(ask.body);
        let request =
            request.header("content-length", length).body(SendBody::from_reader(&mut body))?;
        self.exchange(request, ask.within, reading)
    }

    /// Shows that a node is waited for, and why if it says so, unless the command shows more already.
    pub(super) fn waiting(&self, base: &str) -> Option<Progress> {
        let text = format!("waiting for {base}");
        let client = self.clone();
        let base = base.to_owned();
        let look = move || {
            let ask = ClientRequest { within: CONNECT, ..ClientRequest::get("/readyz") };
            let view: ReadyView = client.send(&base, ask).ok()?.1.json().ok()?;
            let what = if view.leader.is_some() { &base } else { "the election of a leader" };
            Some(format!("waiting for {what}"))
        };
        progress::is_idle().then(|| Progress::watched(text, look))
    }

    fn exchange(
        &self,
        request: http::Request<impl ureq::AsSendBody>,
        within: Duration,
        reading: Option<Duration>,
    ) -> Result<(http::response::Parts, ureq::Body), ureq::Error> {
        let request = self
            .agent
            .configure_request(request)
            .timeout_recv_response(Some(within))
            .timeout_recv_body(Some(reading.unwrap_or(TRANSFER)))
            .allow_non_standard_methods(true)
            .build();
        Ok(self.agent.run(request)?.into_parts())
    }
}

fn check_length(ask: &ClientRequest<'_>) -> Result<(), CliError> {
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

/// The directory of the local cluster.
pub fn data_dir(globals: &GlobalArgs) -> Result<PathBuf, CliError> {
    let from = |name: &str| std::env::var_os(name).filter(|value| !value.is_empty());
    layout::data_dir(globals.data_dir.clone(), from("FAASM_DATA_DIR"), from("HOME")).ok_or_else(
        || CliError::new(ExitCodes::Usage, "HOME is not set: name the directory with --data-dir D"),
    )
}

/// The agent: no proxy, since a cluster on loopback is never behind one.
pub fn agent(credentials: &ClientCredentials) -> Result<Agent, CliError> {
    Ok(agent_with(credentials.tls()?))
}

fn agent_with(tls: TlsConfig) -> Agent {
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
pub(super) fn silent(base: &str, error: &ureq::Error) -> CliError {
    let exit = match error {
        ureq::Error::Timeout(ureq::Timeout::RecvResponse) => ExitCodes::TimedOut,
        _ => ExitCodes::Unreachable,
    };
    CliError::new(exit, format!("{base} does not answer: {error}"))
}

/// Whether a request surely did not reach the node.
pub(super) fn not_sent(error: &ureq::Error) -> bool {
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
pub(super) fn error_of(status: u16, body: &[u8]) -> ErrorView {
    serde_json::from_slice::<ErrorBody>(body).map(|body| body.error).unwrap_or_else(|_| {
        let text = String::from_utf8_lossy(body);
        let text: String = text.chars().take(200).collect();
        ErrorView { code: format!("HTTP {status}"), detail: text, call: None }
    })
}

#[cfg(test)]
#[path = "client_tests.rs"]
mod tests;
