//! Errors of the command line and their exit codes.

use std::fmt;
use std::path::Path;

use faasm_api::calls::ErrorView;
use faasm_embedded::SdkError;
use faasm_node::process::RunError;
use faasm_node::setup::SetupError;
use faasm_terminal::out::StdoutError;

/// Exit codes. They are above those that functions usually return, and below those that shells use.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum ExitCodes {
    /// Some data is damaged or on no reachable node, as a backup or a verification has found.
    Incomplete = 119,
    /// The command line is invalid.
    Usage = 120,
    /// No node of the cluster responds.
    Unreachable = 121,
    /// The cluster rejected the request. See the help text for when it may still take effect.
    Rejected = 122,
    /// The call failed without returning a result, or its outcome is unknown.
    CallFailed = 123,
    /// A deadline expired.
    TimedOut = 124,
    /// A local file or process operation failed.
    Local = 125,
}

/// The end of `faasm --help`.
pub const HELP: &str = "\
Exit codes:
  0        success; for `invoke`, the function returned 0
  1..255   for `invoke`, the function's result
  119      for `backup`, the backup was written, but lacks data that is on no reachable node;
           for `shards verify`, some data is damaged and could not be repaired
  120      invalid command line
  121      no node of the cluster responds, or not all nodes are ready
  122      the cluster rejected the request; nothing was changed, unless the error says otherwise or
           is FAASM_EUNAVAILABLE
  123      the call failed without a result (trap, exceeded limit, cancellation or lost node),
           or its outcome is unknown
  124      a deadline expired
  125      a local file or process operation failed
A function can also return 120 to 125. To tell the cases apart, note that only faasm's own errors
print a line starting with `faasm: error:` on stderr, and that `invoke --json` prints the result as
a field. With --json, a cluster's error is also printed on stdout, as an object with the field
`error`.

Examples:
  faasm cluster up
  faasm upload alice/hello hello.wasm
  faasm invoke alice/hello --input world
  faasm cluster down";

pub type CliResult<T> = Result<T, CliError>;

/// The reason that a command failed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CliError {
    pub exit: ExitCodes,
    /// The cause and, if there is one, the remedy.
    pub message: String,
    /// The cluster's error response, which `--json` prints.
    pub response: Option<Box<ErrorView>>,
}

impl CliError {
    pub fn new(exit: ExitCodes, message: impl fmt::Display) -> Self {
        Self { exit, message: message.to_string(), response: None }
    }

    /// Creates an error for an invalid command line.
    pub fn usage(message: impl fmt::Display) -> Self {
        Self::new(ExitCodes::Usage, message)
    }

    /// Creates an error for a failure on this machine.
    pub fn local(message: impl fmt::Display) -> Self {
        Self::new(ExitCodes::Local, message)
    }

    /// Creates an error for a file that could not be read or written.
    pub fn file(path: &Path, error: &std::io::Error) -> Self {
        Self::local(format!("{}: {error}", path.display()))
    }

    /// Appends a note to the message, and to the response that `--json` prints.
    pub fn with_note(mut self, note: &str) -> Self {
        self.message += &format!("\nfaasm: {note}");
        if let Some(response) = &mut self.response {
            response.detail += &format!("; {note}");
        }
        self
    }

    /// The code in the cluster's error response, such as `FAASM_ENOENT`.
    pub fn code(&self) -> Option<&str> {
        self.response.as_ref().map(|error| error.code.as_str())
    }

    /// Whether the same request may succeed after a failover, or when the load has dropped.
    pub fn is_transient(&self) -> bool {
        matches!(self.exit, ExitCodes::Unreachable | ExitCodes::TimedOut)
            || matches!(
                self.code(),
                Some("FAASM_EUNAVAILABLE" | "FAASM_EHOSTLOST" | "FAASM_EFULL" | "FAASM_EQUOTA")
            )
    }

    /// Converts a node's error response.
    pub fn from_response(error: &ErrorView) -> Self {
        let exit = match (error.code.as_str(), &error.call) {
            ("FAASM_ETIMEDOUT", _) => ExitCodes::TimedOut,
            (_, Some(_)) => ExitCodes::CallFailed,
            (_, None) => ExitCodes::Rejected,
        };
        let message = match (&error.call, missing_feature(error)) {
            (None, Some(feature)) => format!(
                "{}: the node's release has no {feature}; upgrade all nodes, and then run \
                 `faasm upgrade finalize`",
                error.code
            ),
            (None, None) => format!("{}: {}", error.code, error.detail),
            (Some(call), _) => format!(
                "call {call}: {}: {}\nfaasm: see `faasm status {call}` and `faasm logs {call}`",
                error.code, error.detail
            ),
        };
        Self { response: Some(Box::new(error.clone())), ..Self::new(exit, message) }
    }
}

/// The feature for whose lack a node of release 0.3 has rejected a request.
fn missing_feature(error: &ErrorView) -> Option<&'static str> {
    let rejections = [
        ("unknown query parameter `actor`", "actors"),
        ("path /v1/actors", "actors"),
        ("unknown query parameter `checkpoint", "checkpoints"),
        ("unknown query parameter `retries`", "--retries for jobs"),
        ("unknown query parameter `cpus`", "reservations"),
        ("unknown query parameter `reserve_memory`", "reservations"),
        ("unknown query parameter `on_disconnect`", "--on-disconnect"),
    ];
    rejections.into_iter().find(|(start, _)| error.detail.starts_with(start)).map(|(_, name)| name)
}

/// Returns [`CliError::file`] for `path`, as an argument for `map_err`.
pub fn file_error(path: &Path) -> impl Fn(std::io::Error) -> CliError + Copy {
    move |error| CliError::file(path, &error)
}

impl From<SdkError> for CliError {
    fn from(error: SdkError) -> Self {
        Self::local(error)
    }
}

impl From<SetupError> for CliError {
    fn from(error: SetupError) -> Self {
        let exit = match error {
            SetupError::Wildcard(_) | SetupError::InvalidInitialNode(_) => ExitCodes::Usage,
            SetupError::InvalidResponse(_) => ExitCodes::Unreachable,
            SetupError::CaMismatch { .. } | SetupError::UnauthenticatedCa => ExitCodes::Rejected,
            SetupError::NoCluster { .. } => ExitCodes::TimedOut,
            _ => ExitCodes::Local,
        };
        Self::new(exit, error)
    }
}

impl From<RunError> for CliError {
    fn from(error: RunError) -> Self {
        Self::local(error)
    }
}

impl From<StdoutError> for CliError {
    fn from(error: StdoutError) -> Self {
        Self::local(error)
    }
}

impl fmt::Display for CliError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn exit_code(code: &str, call: Option<&str>) -> ExitCodes {
        let call = call.map(str::to_owned);
        CliError::from_response(&ErrorView { call, ..ErrorView::new(code, "x") }).exit
    }

    #[test]
    fn error_responses_map_to_exit_codes() {
        assert_eq!(exit_code("FAASM_ENOENT", None), ExitCodes::Rejected);
        assert_eq!(exit_code("FAASM_EFAILED", Some("ab")), ExitCodes::CallFailed);
        assert_eq!(exit_code("FAASM_ETIMEDOUT", Some("ab")), ExitCodes::TimedOut);
        assert_eq!(exit_code("FAASM_ETIMEDOUT", None), ExitCodes::TimedOut);
    }

    #[test]
    fn a_node_without_actors_gets_a_remedy() {
        let response = ErrorView::new("FAASM_ENOENT", "path /v1/actors not found");
        let error = CliError::from_response(&response);
        assert!(error.message.contains("faasm upgrade finalize"), "{error}");
    }

    #[test]
    fn every_exit_code_is_documented() {
        let exits = [
            ExitCodes::Incomplete,
            ExitCodes::Usage,
            ExitCodes::Unreachable,
            ExitCodes::Rejected,
            ExitCodes::CallFailed,
            ExitCodes::TimedOut,
            ExitCodes::Local,
        ];
        for exit in exits {
            assert!(HELP.contains(&format!("\n  {}  ", exit as u8)), "{exit:?}");
        }
    }
}
