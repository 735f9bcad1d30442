//! Finds the head and the end of the response in a function's output. Pure. The host and the origin
//! both run it, so they agree on the outcome without trusting each other.

use std::ops::Range;

use faasm_types::errno::{CallError, Errno};

use super::head::{HeadError, ResponseHead};

/// The maximum size of a response's head, in bytes.
const MAX_HEAD_BYTES: usize = 32 << 10;

#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ResponseError {
    #[error(
        "the function's stdout is not a CGI response: {0}; print headers such as `Content-Type: \
         text/plain`, an empty line and the body, and write log messages to stderr"
    )]
    Head(#[from] HeadError),
    #[error(
        "the function exited with code {0} before it completed the headers of its response; print \
         headers such as `Content-Type: text/plain`, an empty line and the body to stdout"
    )]
    NoHead(u8),
    #[error("the response body is {0} bytes shorter than its Content-Length")]
    Truncated(u64),
    #[error("the function exited with code {0} before it completed its response")]
    Failed(u8),
}

impl From<ResponseError> for CallError {
    fn from(error: ResponseError) -> Self {
        Self::new(Errno::Failed, error.to_string())
    }
}

/// What a piece of output contains.
#[derive(Debug, PartialEq, Eq)]
pub struct FramedOutput {
    /// The head, if it ends in this piece.
    pub head: Option<ResponseHead>,
    /// The part that belongs to the body. Anything after it is beyond the end of the response.
    pub body: Range<usize>,
}

#[derive(Debug, Default)]
pub struct ResponseFraming {
    /// The head so far, until it is complete.
    partial_head: Vec<u8>,
    /// Whether the head's current line has more than carriage returns.
    is_mid_line: bool,
    status: Option<u16>,
    /// The bytes of the body that are still to come, if its length is known.
    remaining: Option<u64>,
}

impl ResponseFraming {
    /// The status, once the head is complete.
    pub fn status(&self) -> Option<u16> {
        self.status
    }

    /// Whether the body has reached its known length.
    pub fn is_complete(&self) -> bool {
        self.remaining == Some(0)
    }

    /// Consumes the next piece of output.
    pub fn feed(&mut self, bytes: &[u8]) -> Result<FramedOutput, ResponseError> {
        let (head, start) = match self.status {
            Some(_) => (None, 0),
            None => self.feed_head(bytes)?,
        };
        let mut len = bytes.len() - start;
        if let Some(remaining) = &mut self.remaining {
            len = len.min(usize::try_from(*remaining).unwrap_or(usize::MAX));
            *remaining -= len as u64;
        }
        Ok(FramedOutput { head, body: start..start + len })
    }

    /// Returns the head if it is complete, and the number of `bytes` that belong to it.
    fn feed_head(&mut self, bytes: &[u8]) -> Result<(Option<ResponseHead>, usize), HeadError> {
        let blank_line = bytes.iter().position(|byte| match byte {
            b'\r' => false,
            b'\n' => !std::mem::take(&mut self.is_mid_line),
            _ => {
                self.is_mid_line = true;
                false
            }
        });
        let len = blank_line.map_or(bytes.len(), |at| at + 1);
        if self.partial_head.len() + len > MAX_HEAD_BYTES {
            return Err(HeadError::TooLarge(MAX_HEAD_BYTES));
        }
        self.partial_head.extend_from_slice(&bytes[..len]);
        if blank_line.is_none() {
            return Ok((None, len));
        }
        let head = ResponseHead::parse(&std::mem::take(&mut self.partial_head))?;
        self.status = Some(head.status.as_u16());
        self.remaining = if head.allows_body() { head.content_length } else { Some(0) };
        Ok((Some(head), len))
    }

    /// Checks that the response is whole if the function exits now with `code`. A function that
    /// reports a failure after it announced success has probably not written all of the body: this
    /// is how a Go program panics.
    pub fn check_end(&self, code: u8) -> Result<(), ResponseError> {
        match (self.status, self.remaining) {
            (None, _) => Err(ResponseError::NoHead(code)),
            (_, Some(missing @ 1..)) => Err(ResponseError::Truncated(missing)),
            (Some(200..=299), None) if code != 0 => Err(ResponseError::Failed(code)),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn fed(output: &str) -> ResponseFraming {
        let mut framing = ResponseFraming::default();
        framing.feed(output.as_bytes()).unwrap();
        framing
    }

    #[test]
    fn the_body_is_the_same_however_the_output_is_split() {
        let output = b"Status: 404\r\nContent-Length: 6\r\n\r\n\r\n\r\nabexcess";
        for size in 1..=output.len() {
            let (mut framing, mut heads, mut body) = (ResponseFraming::default(), 0, Vec::new());
            for piece in output.chunks(size) {
                let framed = framing.feed(piece).unwrap();
                heads += usize::from(framed.head.is_some());
                body.extend_from_slice(&piece[framed.body]);
            }
            assert_eq!((heads, &body[..]), (1, &b"\r\n\r\nab"[..]), "pieces of {size}");
            assert!(framing.is_complete());
        }
    }

    #[test]
    fn an_exit_completes_only_a_whole_response() {
        assert_eq!(fed("A: 1\n").check_end(0), Err(ResponseError::NoHead(0)));
        assert_eq!(fed("Content-Length: 3\n\na").check_end(0), Err(ResponseError::Truncated(2)));
        assert_eq!(fed("A: 1\n\nbody").check_end(2), Err(ResponseError::Failed(2)));
        assert_eq!(fed("A: 1\n\nbody").check_end(0), Ok(()));
        assert_eq!(fed("Status: 400\n\nbody").check_end(1), Ok(()));
        assert_eq!(fed("Status: 304\nContent-Length: 3\n\n").check_end(1), Ok(()));
    }

    #[test]
    fn an_endless_head_is_rejected() {
        let error = fed("A: 1\n").feed(&[b'x'; MAX_HEAD_BYTES]).unwrap_err();
        assert_eq!(error, HeadError::TooLarge(MAX_HEAD_BYTES).into());
    }
}
