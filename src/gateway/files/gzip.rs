//! Decompresses a body that is in the gzip format, in steps of bounded size, and passes any other body on. Pure.

use std::io::{self, Write};

use bytes::{Buf, Bytes};
use faasm_tar::GZIP_MAGIC;
use flate2::write::GzDecoder;

/// The approximate output of one step. It is bounded because the input may expand a thousandfold.
const STEP_BYTES: usize = 256 << 10;

/// A stream that may be compressed.
pub enum GzipFilter {
    /// It is not compressed.
    Plain,
    /// Inside one of the gzip members that it consists of.
    Member(Box<GzDecoder<Vec<u8>>>),
    /// After the last member. As in gzip, zeros may follow: bsdtar pads its output with them.
    Padding,
}

impl GzipFilter {
    /// Chooses the filter from the first bytes of a stream.
    pub fn detect(start: &[u8]) -> Self {
        if start.starts_with(GZIP_MAGIC) { Self::member() } else { Self::Plain }
    }

    fn member() -> Self {
        Self::Member(Box::new(GzDecoder::new(Vec::new())))
    }

    /// Consumes some of the input, and returns the output for it.
    pub fn step(&mut self, input: &mut Bytes) -> io::Result<Bytes> {
        let decoder = match self {
            Self::Plain => return Ok(std::mem::take(input)),
            Self::Member(decoder) => decoder,
            Self::Padding if input.iter().all(|byte| *byte == 0) => {
                input.clear();
                return Ok(Bytes::new());
            }
            Self::Padding => return Err(io::Error::other("data follows the compressed stream")),
        };
        while !input.is_empty() && decoder.get_ref().len() < STEP_BYTES {
            match decoder.write(input)? {
                // The member is complete.
                0 => {
                    let rest = self.finish()?;
                    *self = if input[0] == 0 { Self::Padding } else { Self::member() };
                    return Ok(rest);
                }
                count => input.advance(count),
            }
        }
        Ok(std::mem::take(decoder.get_mut()).into())
    }

    /// At the end of the input: verifies the length and the checksum, and returns the rest of the output.
    pub fn finish(&mut self) -> io::Result<Bytes> {
        let Self::Member(decoder) = self else { return Ok(Bytes::new()) };
        decoder.try_finish()?;
        Ok(std::mem::take(decoder.get_mut()).into())
    }
}
