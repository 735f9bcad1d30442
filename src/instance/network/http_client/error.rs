//! Why a request failed.

use std::error::Error as StdError;
use std::io;
use std::time::Duration;

use faasm_types::errno::Errno;
use rustls::CertificateError;

use crate::network::access::AccessDenied;

/// The codes that only HTTP requests have, as in `faasm/fetch.h`. They are compiled into guests.
const EDNS: i32 = -101;
const ECONNECT: i32 = -102;
const ETLS: i32 = -103;
const EPROTOCOL: i32 = -104;
const ECLOSED: i32 = -105;
const EREDIRECT: i32 = -106;

/// Messages name a host but never a path, query or header value, which may contain a secret.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum HttpError {
    #[error("invalid request: {0}")]
    Invalid(String),
    /// The network rules do not allow the destination.
    #[error("{0}")]
    Denied(AccessDenied),
    #[error("failed to resolve {host}: {reason}")]
    Dns { host: String, reason: &'static str },
    #[error("failed to connect to {server}: {reason}; check the address and that the server is up")]
    Connect { server: String, reason: String },
    #[error("TLS with {server} failed: {reason}")]
    Tls { server: String, reason: String },
    #[error("invalid HTTP response from {server}: {reason}")]
    Protocol { server: String, reason: String },
    #[error(
        "the connection to {server} closed before the response was complete ({reason}); the \
         server may have processed the request, so repeat it only if that is safe"
    )]
    Closed { server: String, reason: String },
    #[error("failed to follow a redirect from {server}: {reason}")]
    Redirect { server: String, reason: String },
    #[error(
        "connecting to {server} timed out after {limit:?}; check the address and any firewall on \
         the way"
    )]
    ConnectTimeout { server: String, limit: Duration },
    #[error(
        "the request timed out after {limit:?} {phase}; raise its timeout if that is too short"
    )]
    Timeout { limit: Duration, phase: &'static str },
    #[error(
        "the user has too many open sockets on this node; close finished requests, or ask an \
         admin to raise the setting function.sockets"
    )]
    TooManyConnections,
    #[error("the call has too many open requests; close finished ones")]
    TooManyRequests,
    #[error("there is not enough memory to hold the request; stream its body instead")]
    OutOfMemory,
    #[error("the request was closed")]
    Aborted,
    #[error("the node's HTTP client failed; see the node's log")]
    Internal,
}

impl HttpError {
    pub fn invalid(reason: impl Into<String>) -> Self {
        Self::Invalid(reason.into())
    }

    /// The code that the guest sees, and the label for metrics.
    pub fn class(&self) -> (i32, &'static str) {
        match self {
            Self::Invalid(_) => (Errno::Inval.code(), "invalid"),
            Self::Denied(_) => (Errno::Perm.code(), "denied"),
            Self::Dns { .. } => (EDNS, "dns"),
            Self::Connect { .. } => (ECONNECT, "connect"),
            Self::Tls { .. } => (ETLS, "tls"),
            Self::Protocol { .. } => (EPROTOCOL, "protocol"),
            Self::Closed { .. } => (ECLOSED, "closed"),
            Self::Redirect { .. } => (EREDIRECT, "redirect"),
            Self::ConnectTimeout { .. } | Self::Timeout { .. } => {
                (Errno::TimedOut.code(), "timeout")
            }
            Self::TooManyConnections => (Errno::Quota.code(), "limit"),
            Self::TooManyRequests => (Errno::Limit.code(), "limit"),
            Self::OutOfMemory => (Errno::NoMem.code(), "limit"),
            Self::Aborted => (Errno::Cancelled.code(), "aborted"),
            Self::Internal => (Errno::Failed.code(), "internal"),
        }
    }

    pub fn code(&self) -> i32 {
        self.class().0
    }

    /// Classifies an error of an established connection.
    pub(super) fn from_hyper(server: String, error: &hyper::Error) -> Self {
        if error.is_parse() {
            let reason = format!("{error}; check that the URL has the right scheme and port");
            return Self::Protocol { server, reason };
        }
        let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
        let Some(cause) = causes.find_map(|cause| cause.downcast_ref::<io::Error>()) else {
            return Self::Closed { server, reason: "the server closed it".to_owned() };
        };
        let reason = cause.to_string();
        match cause.kind() {
            _ if tls_cause(cause).is_some() => Self::from_tls(server, cause),
            io::ErrorKind::InvalidData | io::ErrorKind::InvalidInput => {
                Self::Protocol { server, reason }
            }
            _ => Self::Closed { server, reason },
        }
    }

    /// Explains a failure of the TLS layer.
    pub(super) fn from_tls(server: String, error: &io::Error) -> Self {
        const NOT_TLS: &str = "check that the server speaks TLS on this port, or use http://";
        let remedy = match tls_cause(error) {
            Some(rustls::Error::InvalidCertificate(problem)) => match problem {
                CertificateError::NotValidForName
                | CertificateError::NotValidForNameContext { .. } => {
                    "the URL's host must be a subject alternative name of the certificate"
                }
                CertificateError::Expired
                | CertificateError::ExpiredContext { .. }
                | CertificateError::NotValidYet
                | CertificateError::NotValidYetContext { .. } => {
                    "renew the certificate, or check the node's clock"
                }
                _ => {
                    "to trust a private CA or a self-signed certificate, run \
                     `faasm config USER/NAME --net-ca FILE`"
                }
            },
            Some(rustls::Error::InvalidMessage(_)) | None => NOT_TLS,
            Some(_) => "the server must support TLS 1.2 or 1.3 without a client certificate",
        };
        // rustls has no variant for this, and prints only the name of its verifier's error.
        let cause = match error.to_string() {
            text if text.contains("CaUsedAsEndEntity") => "the certificate is self-signed".into(),
            text => text,
        };
        Self::Tls { server, reason: format!("{cause}; {remedy}") }
    }
}

fn tls_cause(error: &io::Error) -> Option<&rustls::Error> {
    error.get_ref()?.downcast_ref()
}
