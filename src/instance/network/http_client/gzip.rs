//! Decompresses a response body in steps of bounded size.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use flate2::write::MultiGzDecoder;
use http::header::{CONTENT_ENCODING, CONTENT_LENGTH, HeaderMap};

pub struct GzipDecoder {
    decoder: MultiGzDecoder<Vec<u8>>,
    has_input: bool,
}

impl GzipDecoder {
    /// Returns a decoder if the body is gzip, and removes the headers that describe it as such.
    pub fn for_response(headers: &mut HeaderMap) -> Option<Box<Self>> {
        let mut encodings = headers.get_all(CONTENT_ENCODING).iter();
        let (Some(encoding), None) = (encodings.next(), encodings.next()) else { return None };
        if !matches!(&encoding.as_bytes().to_ascii_lowercase()[..], b"gzip" | b"x-gzip") {
            return None;
        }
        headers.remove(CONTENT_ENCODING);
        headers.remove(CONTENT_LENGTH);
        Some(Box::new(Self { decoder: MultiGzDecoder::new(Vec::new()), has_input: false }))
    }

    /// Consumes some of `input`, which must not be empty. However well that is compressed, the
    /// output is limited by the decoder's buffer and window of 32 KiB each.
    pub fn decode(&mut self, input: &mut Bytes) -> io::Result<Bytes> {
        self.has_input = true;
        match self.decoder.write(input)? {
            0 => return Err(io::ErrorKind::InvalidData.into()),
            consumed => input.advance(consumed),
        }
        self.decoder.flush()?;
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }

    /// Returns the rest of the output. Fails if the input was truncated or its checksum is wrong.
    pub fn finish(&mut self) -> io::Result<Bytes> {
        if self.has_input {
            self.decoder.try_finish()?;
        }
        Ok(std::mem::take(self.decoder.get_mut()).into())
    }
}
