//! Server-sent events, in the `text/event-stream` format of the HTML standard.

use std::io::{self, Write};
use std::time::Duration;

use http::header::{HeaderValue, CACHE_CONTROL, CONTENT_TYPE};
use http::Response;

use super::body::{Body, BoxError};
use super::disconnect::check_client;

/// A response that streams the events that a closure sends. When the client disconnects, the call is
/// cancelled, or with `--on-disconnect finish`, sending fails.
///
/// ```
/// faasm::http::serve(|_request| {
///     Ok(faasm::http::event_stream(|events| {
///         events.send(faasm::http::Event::new("50%").name("progress"))?;
///         Ok(events.send("done")?)
///     }))
/// });
/// ```
pub fn event_stream(
    produce: impl FnOnce(&mut EventWriter<'_>) -> Result<(), BoxError> + 'static,
) -> Response<Body> {
    let mut response = Response::new(Body::from_fn(|out| produce(&mut EventWriter(out))));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("text/event-stream"));
    response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
    response
}

/// One event. A string converts to an event that has only data.
#[derive(Debug, Clone, Default)]
pub struct Event {
    data: String,
    name: Option<String>,
    id: Option<String>,
    retry: Option<Duration>,
}

impl Event {
    /// An event with this data, which may have several lines.
    pub fn new(data: impl Into<String>) -> Self {
        Self { data: data.into(), ..Self::default() }
    }

    /// Sets the event's type, which is `message` by default.
    pub fn name(self, name: impl Into<String>) -> Self {
        Self { name: Some(name.into()), ..self }
    }

    /// Sets the id that a reconnecting browser sends as `Last-Event-ID`.
    pub fn id(self, id: impl Into<String>) -> Self {
        Self { id: Some(id.into()), ..self }
    }

    /// Sets how long a browser waits before it reconnects.
    pub fn retry(self, delay: Duration) -> Self {
        Self { retry: Some(delay), ..self }
    }
}

impl<T: Into<String>> From<T> for Event {
    fn from(data: T) -> Self {
        Self::new(data)
    }
}

/// Sends the events of an [`event_stream`].
pub struct EventWriter<'a>(&'a mut dyn Write);

impl EventWriter<'_> {
    /// Sends an event immediately. Fails with `InvalidInput` if its name or id has a control
    /// character, such as a line break, and with `BrokenPipe` if the client has disconnected.
    pub fn send(&mut self, event: impl Into<Event>) -> io::Result<()> {
        let Event { data, name, id, retry } = event.into();
        if name.iter().chain(&id).any(|text| text.contains(char::is_control)) {
            let message = "the name and id of an event cannot contain control characters";
            return Err(io::Error::new(io::ErrorKind::InvalidInput, message));
        }
        let retry = retry.map(|delay| delay.as_millis().to_string());
        for (field, value) in [("event", name), ("id", id), ("retry", retry)] {
            if let Some(value) = value {
                writeln!(self.0, "{field}: {value}")?;
            }
        }
        for line in data.replace("\r\n", "\n").split(['\r', '\n']) {
            writeln!(self.0, "data: {line}")?;
        }
        writeln!(self.0)?;
        self.flush()
    }

    /// Sends a comment, which clients ignore, so that proxies do not close an idle connection.
    pub fn keep_alive(&mut self) -> io::Result<()> {
        self.0.write_all(b":\n\n")?;
        self.flush()
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()?;
        check_client()
    }
}
