//! Sends requests whose bodies may have any size, without buffering them in memory.

use std::fs::File;
use std::io::{self, IsTerminal, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use faasm_terminal::progress::Progress;
use serde::de::DeserializeOwned;
use ureq::SendBody;

use super::request::ClientRequest;
use super::transport::{
    IncomingReply, LARGE_BODY, MAY_HAVE_APPLIED, header, is_unsent, parse_error, parse_error_body,
    transport_error,
};
use super::{ClusterClient, restore_notice};
use crate::exit::{CliError, CliResult, ExitCodes};

/// Timeout from the last byte of the request to the start of the response. It covers the node's own
/// timeouts.
const STREAM_RESPONSE_TIMEOUT: Duration = Duration::from_secs(90);
/// Timeout for sending or receiving a body. Nodes abort slow transfers much earlier.
const STREAM_BODY_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Maximum number of bytes read from an error response.
const MAX_ERROR_BYTES: u64 = 1 << 16;

/// The source of a request body.
#[derive(Debug, Clone)]
pub enum BodySource {
    Empty,
    File(PathBuf),
    /// A file that advances the progress bar of a larger transfer.
    TrackedFile(PathBuf, Progress),
    /// Standard input, which can be read only once.
    Stdin,
}

impl BodySource {
    /// `-` means standard input.
    pub fn from_path(path: &Path) -> Self {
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
        req: ClientRequest<'_>,
        source: BodySource,
    ) -> CliResult<T> {
        self.transfer(req, source)?.body_mut().read_json().map_err(parse_error)
    }

    /// Tries the nodes in order, like [`ClusterClient::execute`]. A body is sent to another node only
    /// if the request certainly had no effect. The body and the timeout of `req` are ignored.
    pub(super) fn transfer(
        &self,
        req: ClientRequest<'_>,
        source: BodySource,
    ) -> CliResult<IncomingReply> {
        let (mut last, mut rejection) = (None, None);
        for base in self.failover_order() {
            match self.transfer_at(base, &req, &source)? {
                Ok(response) => return Ok(response),
                Err(error) if error.exit != ExitCodes::Rejected => last = Some(error),
                // An error from a node is more informative than a later connection failure.
                Err(error) => rejection = rejection.or(Some(error)),
            }
        }
        Err(match rejection.or(last) {
            Some(error) if error.exit == ExitCodes::Rejected => error,
            Some(error) => CliError::new(error.exit, format!("{error}; {}", self.hint)),
            None => CliError::new(ExitCodes::Unreachable, "the cluster has no nodes"),
        })
    }

    /// Sends the request to one node. The outer error is final; the inner one allows failover.
    fn transfer_at(
        &self,
        base: &str,
        req: &ClientRequest<'_>,
        source: &BodySource,
    ) -> CliResult<CliResult<IncomingReply>> {
        if let Err(error) = self.verify_cluster(base, STREAM_RESPONSE_TIMEOUT) {
            return Ok(Err(error));
        }
        let mut request = self.head(base, req);
        let range = req.headers.iter().find(|(name, _)| *name == "range");
        let is_range_from_start = range.is_some_and(|(_, value)| value.starts_with("bytes=0-"));
        let mut repeatable = true;
        let body = match source {
            BodySource::Empty => SendBody::none(),
            BodySource::Stdin => {
                repeatable = false;
                // A progress bar would overwrite what the user types.
                if io::stdin().is_terminal() {
                    SendBody::from_owned_reader(io::stdin())
                } else {
                    SendBody::from_owned_reader(Progress::bytes("sending", 0).reader(io::stdin()))
                }
            }
            BodySource::File(path) | BodySource::TrackedFile(path, _) => {
                let failed = |error| CliError::file(path, &error);
                let file = File::open(path).map_err(failed)?;
                let metadata = file.metadata().map_err(failed)?;
                if metadata.is_dir() {
                    return Err(failed(io::ErrorKind::IsADirectory.into()));
                }
                // A pipe has no length and can be read only once. Some kernel files report length
                // 0.
                repeatable = metadata.is_file();
                if repeatable && metadata.len() > 0 {
                    request = request.header("content-length", metadata.len());
                }
                if metadata.len() >= LARGE_BODY {
                    request = request.header("expect", "100-continue");
                }
                let progress = match source {
                    BodySource::TrackedFile(_, progress) => progress.clone(),
                    _ => Progress::bytes(format!("sending {}", path.display()), metadata.len()),
                };
                SendBody::from_owned_reader(progress.reader(file))
            }
        };
        let request = request.body(body).map_err(CliError::local)?;
        let request = self
            .agent
            .configure_request(request)
            .timeout_recv_response(Some(STREAM_RESPONSE_TIMEOUT))
            .timeout_send_body(Some(STREAM_BODY_TIMEOUT))
            .timeout_recv_body(Some(STREAM_BODY_TIMEOUT))
            .allow_non_standard_methods(true)
            .build();
        let _waiting = repeatable.then(|| self.show_waiting(base));
        match self.agent.run(request).inspect(restore_notice::report) {
            Ok(response) if response.status().is_success() => Ok(Ok(response)),
            // A range that starts at 0 of an empty value is empty, not an error.
            Ok(response)
                if is_range_from_start && header(&response, "content-range") == "bytes */0" =>
            {
                Ok(Ok(http::Response::new(ureq::Body::builder().data(Vec::new()))))
            }
            Ok(response) => {
                let status = response.status().as_u16();
                let error = response_error(response);
                let view = error.response.as_deref().filter(|_| repeatable);
                let is_retryable =
                    view.is_some_and(|view| req.repetition.allows_after(status, view));
                if is_retryable { Ok(Err(error)) } else { Err(error) }
            }
            Err(error) => {
                let untrusted = self.untrusted_error(base, &error);
                let failure = untrusted.unwrap_or_else(|| transport_error(base, &error));
                if is_unsent(&error) || req.method == "GET" {
                    return Ok(Err(failure));
                }
                Err(CliError::new(failure.exit, format!("{failure}; {MAY_HAVE_APPLIED}")))
            }
        }
    }
}

fn response_error(mut response: IncomingReply) -> CliError {
    let status = response.status().as_u16();
    if status == 304 {
        let message = "not modified: the value still matches --if-none-match";
        return CliError::new(ExitCodes::Rejected, message);
    }
    let mut body = Vec::new();
    // If the body cannot be read, the status code is still reported.
    let _read = response.body_mut().as_reader().take(MAX_ERROR_BYTES).read_to_end(&mut body);
    CliError::from_response(&parse_error_body(status, &body))
}
