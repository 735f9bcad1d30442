//! Sends requests whose bodies may have any size, without buffering them in memory.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde::de::DeserializeOwned;
use ureq::SendBody;

use super::ClusterClient;
use super::request::ClientRequest;
use super::transport::{IncomingReply, LARGE_BODY, error_of, header, not_sent, silent, unreadable};
use crate::cli::exit::{CliError, CliResult, ExitCodes};
use crate::cli::progress::Progress;

/// Timeout from the last byte of the request to the start of the response. It covers the node's own
/// timeouts.
const ANSWER: Duration = Duration::from_secs(90);
/// Timeout for sending or receiving a body. Nodes abort slow transfers much earlier.
const TRANSFER: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of bytes read from an error response.
const MAX_ERROR: u64 = 1 << 16;

/// The source of a request body.
#[derive(Debug, Clone)]
pub enum BodySource {
    Nothing,
    File(PathBuf),
    /// A file that advances the progress bar of a larger transfer.
    Shown(PathBuf, Progress),
    /// Standard input, which can be read only once.
    Stdin,
}

impl BodySource {
    /// `-` means standard input.
    pub fn named(path: &Path) -> Self {
        match path.as_os_str() == "-" {
            true => Self::Stdin,
            false => Self::File(path.to_owned()),
        }
    }
}

impl ClusterClient {
    /// Like [`Self::transfer`], but parses the response as JSON.
    pub(super) fn transfer_json<T: DeserializeOwned>(
        &self,
        ask: ClientRequest<'_>,
        source: BodySource,
    ) -> CliResult<T> {
        self.transfer(ask, source)?.body_mut().read_json().map_err(unreadable)
    }

    /// Tries the nodes in order, like [`ClusterClient::ask`]. A body is sent to another node only
    /// if the request certainly had no effect. The body and the timeout of `req` are ignored.
    pub(super) fn transfer(
        &self,
        ask: ClientRequest<'_>,
        source: BodySource,
    ) -> CliResult<IncomingReply> {
        let mut last = None;
        for base in self.in_turn() {
            match self.transfer_at(base, &ask, &source)? {
                Ok(coming) => return Ok(coming),
                Err(error) => last = Some(error),
            }
        }
        Err(match last {
            Some(error) if error.exit == ExitCodes::Refused => error,
            Some(error) => CliError::new(error.exit, format!("{error}; {}", self.hint)),
            None => CliError::new(ExitCodes::Unreachable, "the cluster has no nodes"),
        })
    }

    /// Sends the request to one node. The outer error is final; the inner one allows failover.
    fn transfer_at(
        &self,
        base: &str,
        ask: &ClientRequest<'_>,
        source: &BodySource,
    ) -> CliResult<Result<IncomingReply, CliError>> {
        if let Err(error) = self.check_whose(base, ANSWER) {
            return Ok(Err(error));
        }
        let mut request = self.head(base, ask);
        let from_begin = ask
            .headers
            .iter()
            .any(|(name, value)| *name == "range" && value.starts_with("bytes=0-"));
        let mut repeatable = true;
        let body = match source {
            BodySource::Nothing => SendBody::none(),
            BodySource::Stdin => {
                repeatable = false;
                // A progress bar would overwrite what the user types.
                match io::stdin().is_terminal() {
                    true => SendBody::from_owned_reader(io::stdin()),
                    false => SendBody::from_owned_reader(
                        Progress::bytes("sending", 0).reader(io::stdin()),
                    ),
                }
            }
            BodySource::File(path) | BodySource::Shown(path, _) => {
                let failed = |error| CliError::file(path, &error);
                let file = File::open(path).map_err(failed)?;
                let about = file.metadata().map_err(failed)?;
                if about.is_dir() {
                    return Err(failed(io::ErrorKind::IsADirectory.into()));
                }
                // A pipe has no length and can be read only once. Some kernel files report length
                // 0.
                repeatable = about.is_file();
                if repeatable && about.len() > 0 {
                    request = request.header("content-length", about.len());
                }
                if about.len() >= LARGE_BODY {
                    request = request.header("expect", "100-continue");
                }
                let progress = match source {
                    BodySource::Shown(_, progress) => progress.clone(),
                    _ => Progress::bytes(format!("sending {}", path.display()), about.len()),
                };
                SendBody::from_owned_reader(progress.reader(file))
            }
        };
        let request = request.body(body).map_err(|error| CliError::local(error.to_string()))?;
        let request = self
            .agent
            .configure_request(request)
            .timeout_recv_response(Some(ANSWER))
            .timeout_send_body(Some(TRANSFER))
            .timeout_recv_body(Some(TRANSFER))
            .allow_non_standard_methods(true)
            .build();
        let _waiting = repeatable.then(|| self.waiting(base));
        match self.agent.run(request) {
            Ok(coming) if coming.status().is_success() => Ok(Ok(coming)),
            // A range that starts at 0 of an empty value is empty, not an error.
            Ok(coming) if from_begin && header(&coming, "content-range") == "bytes */0" => {
                Ok(Ok(http::Response::new(ureq::Body::builder().data(Vec::new()))))
            }
            Ok(coming) => {
                let error = refused(coming);
                let again = error.1 == 503 && repeatable;
                if again { Ok(Err(error.0)) } else { Err(error.0) }
            }
            Err(error) => {
                let told = silent(base, &error);
                let again = not_sent(&error) || ask.method == "GET";
                if again { Ok(Err(told)) } else { Err(told) }
            }
        }
    }
}

/// Converts an unsuccessful response to an error, and returns it with the status code.
fn refused(mut coming: IncomingReply) -> (CliError, u16) {
    let status = coming.status().as_u16();
    if status == 304 {
        let message = "not modified: the value still matches --if-none-match";
        return (CliError::new(ExitCodes::Refused, message), status);
    }
    let mut body = Vec::new();
    // If the body cannot be read, the status code is still reported.
    let _read = coming.body_mut().as_reader().take(MAX_ERROR).read_to_end(&mut body);
    (CliError::answered(&error_of(status, &body)), status)
}
