//! The HTTP/1.1 client of functions, over hyper and rustls.
//!
//! | file | responsibility |
//! |---|---|
//! | `call` | The open requests of one call, and the operations on them |
//! | `request` | Validating a request, and deriving the request that a redirect asks for |
//! | `exchange` | The course of one request: retries, redirects and the response body |
//! | `task` | Polling that future on the guest's thread or in the background |
//! | `buffers` | The bounded buffers between the guest and the future |
//! | `gzip` | Decompressing a response body |
//! | `connector` | Network rules, name resolution and opening connections |
//! | `pool` | Each user's idle connections, resolved names and TLS sessions |
//! | `connection`, `transport` | One connection, and the byte stream below it |
//! | `trust` | Certificate verification |
//! | `error` | Failures, with their codes and messages |
//!
//! hyper-util's pooled client is not used, because it cannot check a reused connection against the
//! rules of the call that takes it, and because it runs each connection in a task of its own, which
//! adds two thread wake-ups to a request.

mod buffers;
mod call;
mod connection;
mod connector;
mod error;
mod exchange;
mod gzip;
mod pool;
mod request;
mod task;
mod transport;
mod trust;

pub use call::{CallRequests, MAX_WRITE, OpenRequest, RequestEvent, RequestInfo};
pub use connector::{HttpClient, HttpConnector};
pub use error::HttpError;
pub use request::{MAX_HEAD_SIZE, OutgoingRequest, RequestBody, RequestOptions};
pub use task::TaskRuntimes;
