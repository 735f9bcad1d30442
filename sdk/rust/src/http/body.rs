//! The bodies of requests and responses.

use std::io::{self, Cursor, Read, Write};
use std::{fmt, mem};

use super::disconnect::UntilDisconnect;

/// Any error, so that `?` works on everything in a handler.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

type Producer = Box<dyn FnOnce(&mut dyn Write) -> Result<(), BoxError>>;

/// The size of the pieces in which a body is copied, which is what the host takes at once.
pub(super) const CHUNK_SIZE: usize = 64 << 10;

/// The body of a request or response: bytes in memory, or a stream.
///
/// Create one with `into()` from a string, bytes or `()`. A received body is a stream. Consume it
/// with [`bytes`](Self::bytes), [`text`](Self::text) or [`Read`], or send it on as it is.
pub struct Body(Source);

enum Source {
    Bytes(Cursor<Vec<u8>>),
    Reader { reader: Box<dyn Read>, remaining: Option<u64> },
    Producer(Producer),
}

impl Body {
    /// A body without content.
    pub fn empty() -> Self {
        Vec::new().into()
    }

    /// Streams from a reader, such as a file. `len` is the number of bytes in it, if that is known.
    pub fn from_reader(reader: impl Read + 'static, len: Option<u64>) -> Self {
        Self(Source::Reader { reader: Box::new(reader), remaining: len })
    }

    /// Streams what a closure writes. It runs once the headers are sent. Small writes are buffered
    /// until it flushes. If it fails, the connection is aborted.
    pub fn from_fn(write: impl FnOnce(&mut dyn Write) -> Result<(), BoxError> + 'static) -> Self {
        Self(Source::Producer(Box::new(write)))
    }

    /// The number of unread bytes, if it is known.
    pub fn content_length(&self) -> Option<u64> {
        match &self.0 {
            Source::Bytes(_) => self.in_memory().map(|bytes| bytes.len() as u64),
            Source::Reader { remaining, .. } => *remaining,
            Source::Producer(_) => None,
        }
    }

    /// Reads the rest of the body into memory.
    pub fn bytes(mut self) -> io::Result<Vec<u8>> {
        let mut bytes = Vec::new();
        self.read_to_end(&mut bytes).map(|_| bytes)
    }

    /// Reads the rest of the body, which must be UTF-8.
    pub fn text(mut self) -> io::Result<String> {
        let mut text = String::new();
        self.read_to_string(&mut text).map(|_| text)
    }

    /// The unread bytes, unless the body is a stream.
    pub(super) fn in_memory(&self) -> Option<&[u8]> {
        match &self.0 {
            Source::Bytes(bytes) => Some(&bytes.get_ref()[bytes.position() as usize..]),
            _ => None,
        }
    }

    /// Stops a reader, which may be endless, when the client of this call has left.
    pub(super) fn until_disconnect(self) -> Self {
        match self.0 {
            Source::Reader { reader, remaining } => {
                Self::from_reader(UntilDisconnect(reader), remaining)
            }
            other => Self(other),
        }
    }

    /// Writes the body and flushes. A reader's data is forwarded as soon as it arrives.
    pub(super) fn write_to(mut self, out: &mut dyn Write) -> Result<(), BoxError> {
        if let Some(bytes) = self.in_memory() {
            out.write_all(bytes)?;
        } else if let Source::Producer(produce) = self.0 {
            out.flush()?;
            produce(out)?;
        } else {
            let mut chunk = vec![0; CHUNK_SIZE];
            loop {
                out.flush()?;
                match self.read(&mut chunk) {
                    Ok(0) => break,
                    Ok(len) => out.write_all(&chunk[..len])?,
                    Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                    Err(error) => return Err(error.into()),
                }
            }
        }
        Ok(out.flush()?)
    }
}

impl Read for Body {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Source::Bytes(bytes) => bytes.read(into),
            Source::Reader { reader, remaining: None } => reader.read(into),
            Source::Reader { reader, remaining: Some(remaining) } => {
                let len = reader.take(*remaining).read(into)?;
                if len == 0 && *remaining > 0 && !into.is_empty() {
                    let message = format!("the body ended {remaining} bytes before its length");
                    return Err(io::Error::new(io::ErrorKind::UnexpectedEof, message));
                }
                *remaining -= len as u64;
                Ok(len)
            }
            // A closure cannot be suspended, so it runs to its end first.
            Source::Producer(_) => {
                let mut bytes = Vec::new();
                let written = mem::take(self).write_to(&mut bytes);
                written.map_err(|error| io::Error::new(io::ErrorKind::Other, error))?;
                *self = bytes.into();
                self.read(into)
            }
        }
    }
}

impl Default for Body {
    fn default() -> Self {
        Self::empty()
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").field("content_length", &self.content_length()).finish()
    }
}

impl From<()> for Body {
    fn from((): ()) -> Self {
        Self::empty()
    }
}

macro_rules! from_bytes {
    ($($type:ty),*) => {$(
        impl From<$type> for Body {
            fn from(bytes: $type) -> Self {
                Self(Source::Bytes(Cursor::new(bytes.into())))
            }
        }
    )*};
}

from_bytes!(Vec<u8>, &[u8], String, &str);

impl<const N: usize> From<&[u8; N]> for Body {
    fn from(bytes: &[u8; N]) -> Self {
        bytes.as_slice().into()
    }
}
