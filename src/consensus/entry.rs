//! The encoding of log entries: a format version byte followed by an rkyv archive.

use faasm_wire::consensus::LogProposal;
use faasm_wire::{MalformedMessage, decode, encode};

const VERSION: u8 = 1;
/// The size limit of a log entry. Commands are far smaller; the limit keeps a batch of proposals
/// within one message.
pub const MAX_ENTRY_BYTES: usize = 32 << 10;

pub fn encode_entry(proposal: &LogProposal) -> Vec<u8> {
    prepend_version(VERSION, &encode(proposal))
}

pub fn decode_entry(bytes: &[u8]) -> Result<LogProposal, MalformedMessage> {
    decode("log entry", strip_version("log entry", VERSION, bytes)?)
}

/// Prefixes `archive` with its format version.
pub(super) fn prepend_version(version: u8, archive: &[u8]) -> Vec<u8> {
    [&[version][..], archive].concat()
}

/// Checks the version byte and returns the archive after it. `what` names the data in errors.
pub(super) fn strip_version<'a>(
    what: &'static str,
    version: u8,
    bytes: &'a [u8],
) -> Result<&'a [u8], MalformedMessage> {
    let reason = match bytes.split_first() {
        Some((found, rest)) if *found == version => return Ok(rest),
        Some((found, _)) => {
            format!("unsupported format version {found}; this build reads version {version}")
        }
        None => "the data is empty".into(),
    };
    Err(MalformedMessage { what, reason })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_entries_and_unknown_versions_are_rejected() {
        assert!(decode_entry(&[]).unwrap_err().to_string().contains("empty"));
        assert!(decode_entry(&[9, 0]).unwrap_err().to_string().contains("version 9"));
    }
}
