//! Calls that serve an HTTP request with CGI (RFC 3875): the request body is the function's stdin,
//! and its stdout is the response.
//!
//! The *origin* of such a call has the client's connection, and its *host* runs the function. They
//! exchange `EndpointMessage`s, by a direct call if they are the same node. Flow control is by
//! credit, as in HTTP/2, so a slow client never fills the connection that all calls share:
//!
//! - The host sends output up to a window, and the origin returns credit as the client reads.
//! - The host requests the request body piece by piece, as the function reads.
//!
//! The host holds back output until the function blocks, keeps computing, or fills a buffer. What is
//! left when the function exits becomes the call's output. A small request and response therefore
//! need no message or wake-up beyond those of any other call.
//!
//! Messages between two nodes are ordered, and are lost only with their connection, which fails
//! the attempt. An attempt that has exchanged any is not retried.
//!
//! | File | Purpose |
//! |---|---|
//! | `head` | Parses the head of a CGI response |
//! | `framing` | Finds the head and the end of the response in the function's output |
//! | `attempt` | The host's side |
//! | `exchange` | The origin's side |

mod attempt;
mod exchange;
mod framing;
mod head;

pub use attempt::EndpointAttempt;
pub(crate) use attempt::MAX_WINDOW;
pub use exchange::{EndpointFailure, HttpExchange, RequestBody};
pub use head::{HOP_BY_HOP_HEADERS, ResponseHead};
