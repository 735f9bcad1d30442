//! The host calls for one outgoing request and its response.

use std::fmt;
use std::io::{self, Read, Write};
use std::time::Duration;

use crate::error::{check, Error};
use crate::host;

/// Flags of [`HostRequest`]: the body follows in writes; the response is decompressed.
pub const STREAM: u32 = 1;
pub const DECOMPRESS: u32 = 2;

#[repr(C)]
pub struct Slice<'a> {
    start: *const u8,
    len: usize,
    bytes: std::marker::PhantomData<&'a [u8]>,
}

impl<'a> From<&'a [u8]> for Slice<'a> {
    fn from(bytes: &'a [u8]) -> Self {
        Self { start: bytes.as_ptr(), len: bytes.len(), bytes: std::marker::PhantomData }
    }
}

#[repr(C)]
pub struct HostRequest<'a> {
    pub method: Slice<'a>,
    pub url: Slice<'a>,
    /// Each name and each value is followed by a NUL.
    pub headers: Slice<'a>,
    pub body: Slice<'a>,
    pub flags: u32,
    pub max_redirects: u32,
    /// The length of a streamed body, or -1 if it is unknown.
    pub stream_len: i64,
    pub timeout_ms: i64,
}

#[repr(C)]
struct PollEntry {
    handle: u32,
    /// 0 waits for the response's headers.
    event: u32,
}

#[derive(Clone, Copy)]
pub enum Info {
    Headers = 0,
    Url = 1,
    ErrorMessage = 2,
}

#[link(wasm_import_module = "faasm")]
extern "C" {
    fn http_start(request: &HostRequest<'_>) -> i32;
    fn http_write(handle: u32, data: *const u8, len: usize) -> i32;
    fn http_finish(handle: u32) -> i32;
    fn http_response(handle: u32) -> i32;
    fn http_info(handle: u32, what: u32, into: *mut u8, capacity: usize) -> i32;
    fn http_read(handle: u32, into: *mut u8, capacity: usize) -> i32;
    fn http_poll(entries: *const PollEntry, count: usize, ms: i64) -> i32;
    fn http_close(handle: u32) -> i32;
}

/// The reason why an outgoing request failed. A response with an error status is not a failure.
///
/// When reading a response's body fails, the `io::Error` contains a `ClientError`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientError {
    kind: Error,
    message: String,
}

impl ClientError {
    pub(super) fn new(kind: Error, message: impl ToString) -> Self {
        Self { kind, message: message.to_string() }
    }

    /// The class of the failure: `NotPermitted` if no `--net` rule allows the destination, `Dns`,
    /// `Connect`, `Tls`, `TimedOut`, `Protocol`, `Closed`, `Redirect`, `InvalidArgument`, `Limit`,
    /// `Quota`, or `Io` if the request's own body failed.
    pub fn kind(&self) -> Error {
        self.kind
    }
}

impl From<Error> for ClientError {
    fn from(kind: Error) -> Self {
        Self::new(kind, kind)
    }
}

impl fmt::Display for ClientError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ClientError {}

impl From<ClientError> for io::Error {
    fn from(error: ClientError) -> Self {
        let kind = match error.kind {
            Error::TimedOut => io::ErrorKind::TimedOut,
            Error::NotPermitted => io::ErrorKind::PermissionDenied,
            Error::Closed => io::ErrorKind::UnexpectedEof,
            _ => io::ErrorKind::Other,
        };
        Self::new(kind, error)
    }
}

/// An open request. Dropping it aborts the request if it is incomplete.
#[derive(Debug)]
pub struct Exchange {
    handle: u32,
    /// The error of a write, which the body's producer may have wrapped or ignored.
    pub write_error: Option<ClientError>,
    /// The server has responded, and takes no more of the body.
    pub is_body_rejected: bool,
}

impl Exchange {
    pub fn start(request: &HostRequest<'_>) -> Result<Self, ClientError> {
        // SAFETY: the host reads the request and the slices that it borrows.
        let handle = check(unsafe { http_start(request) })? as u32;
        Ok(Self { handle, write_error: None, is_body_rejected: false })
    }

    /// Returns the index of a request whose response has arrived, or that has failed.
    pub fn poll<'a>(
        exchanges: impl Iterator<Item = &'a Self>,
        timeout: Option<Duration>,
    ) -> Result<usize, Error> {
        let entries: Vec<_> =
            exchanges.map(|it| PollEntry { handle: it.handle, event: 0 }).collect();
        // SAFETY: the host reads the entries.
        check(unsafe { http_poll(entries.as_ptr(), entries.len(), host::millis(timeout)) })
            .map(|index| index as usize)
    }

    /// Completes a streamed body.
    pub fn finish(&self) -> Result<(), ClientError> {
        // SAFETY: no memory is named.
        self.check(unsafe { http_finish(self.handle) }).map(drop)
    }

    /// Waits for the response's headers.
    pub fn status(&self) -> Result<u16, ClientError> {
        // SAFETY: no memory is named.
        self.check(unsafe { http_response(self.handle) }).map(|status| status as u16)
    }

    pub fn info(&self, what: Info) -> Result<Vec<u8>, Error> {
        let copy = |into: &mut [u8]| {
            // SAFETY: the host writes within the slice.
            check(unsafe { http_info(self.handle, what as u32, into.as_mut_ptr(), into.len()) })
        };
        let mut bytes = vec![0; copy(&mut [])? as usize];
        copy(&mut bytes).map(|_| bytes)
    }

    fn check(&self, returned: i32) -> Result<usize, ClientError> {
        let explain = |kind| match self.info(Info::ErrorMessage) {
            Ok(text) if !text.is_empty() => ClientError::new(kind, String::from_utf8_lossy(&text)),
            _ => ClientError::from(kind),
        };
        check(returned).map(|value| value as usize).map_err(explain)
    }
}

impl Write for Exchange {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        // SAFETY: the host reads the slice.
        match self.check(unsafe { http_write(self.handle, data.as_ptr(), data.len()) }) {
            Ok(len) => {
                self.is_body_rejected |= len == 0 && !data.is_empty();
                Ok(len)
            }
            Err(error) => Err(self.write_error.insert(error).clone().into()),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Read for Exchange {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        // SAFETY: the host writes within the slice.
        Ok(self.check(unsafe { http_read(self.handle, into.as_mut_ptr(), into.len()) })?)
    }
}

impl Drop for Exchange {
    fn drop(&mut self) {
        // SAFETY: no memory is named. Closing an open handle cannot fail.
        unsafe { http_close(self.handle) };
    }
}
