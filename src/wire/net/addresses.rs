//! The addresses that nodes exchange in order to find each other after a move. Each side of the
//! exchange sends one JSON array of [`AddressRecord`] after its hello.

use serde::{Deserialize, Serialize};

/// Enough for a record with the longest address for every node of the largest cluster.
pub const MAX_RECORDS_BYTES: usize = 128 << 10;

/// The QUIC address that a node advertised in one incarnation. Only that node creates the record;
/// others forward it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressRecord {
    pub node: u64,
    pub incarnation: u64,
    /// `host:port`.
    pub quic: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_encoding_stays_as_it_is() {
        let text = r#"[{"node":2,"incarnation":7,"quic":"n2.example.org:7101"}]"#;
        let quic = "n2.example.org:7101".to_owned();
        let records = vec![AddressRecord { node: 2, incarnation: 7, quic }];
        assert_eq!(serde_json::to_string(&records).unwrap(), text);
        assert_eq!(serde_json::from_str::<Vec<AddressRecord>>(text).unwrap(), records);
    }
}
