//! Web endpoints and an HTTP client, with the types of the `http` crate.
//!
//! [`serve`] handles the request of a function that was uploaded with `--http`. [`get`], [`send`]
//! and [`Client`] call other services from any function. Both stream their [`Body`].
//!
//! ```
//! use faasm::http::{self, Response};
//!
//! fn main() {
//!     http::serve(|_request| {
//!         let weather = http::get("https://api.example.org/weather")?;
//!         Ok(Response::builder().status(weather.status()).body(weather.into_body())?)
//!     });
//! }
//! ```

mod body;
mod client;
mod disconnect;
mod events;
mod exchange;
mod server;
mod variables;

pub use ::http::{header, request, response, uri};
pub use ::http::{HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode};
pub use ::http::{Uri, Version};
pub use body::{Body, BoxError};
pub use client::{get, send, wait_any, Client, PendingRequest};
pub use events::{event_stream, Event, EventWriter};
pub use exchange::ClientError;
pub use server::{serve, RequestExt};
