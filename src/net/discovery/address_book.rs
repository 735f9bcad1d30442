//! The newest address that each node is known to have advertised. It performs no I/O.

use std::collections::BTreeMap;

use faasm_config::HostPort;
use faasm_types::id::{Incarnation, NodeId};
use faasm_wire::net::addresses::AddressRecord;

#[derive(Debug, Default)]
pub(crate) struct AddressBook(BTreeMap<NodeId, (Incarnation, HostPort)>);

impl AddressBook {
    /// Keeps the record if it is valid and from a later incarnation than the known one.
    pub(crate) fn learn(&mut self, record: &AddressRecord) {
        let (node, incarnation) = (NodeId(record.node), Incarnation(record.incarnation));
        if self.0.get(&node).is_none_or(|(known, _)| *known < incarnation)
            && let Some(address) = record.quic.parse().ok().filter(HostPort::is_dialable)
        {
            self.0.insert(node, (incarnation, address));
        }
    }

    pub(crate) fn get(&self, node: NodeId) -> Option<&HostPort> {
        self.0.get(&node).map(|(_, address)| address)
    }

    pub(crate) fn forget(&mut self, node: NodeId) {
        self.0.remove(&node);
    }

    pub(crate) fn records(&self) -> Vec<AddressRecord> {
        let record = |(node, (incarnation, quic)): (&NodeId, &(Incarnation, HostPort))| {
            AddressRecord { node: node.0, incarnation: incarnation.0, quic: quic.to_string() }
        };
        self.0.iter().map(record).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(incarnation: u64, quic: &str) -> AddressRecord {
        AddressRecord { node: 2, incarnation, quic: quic.to_owned() }
    }

    #[test]
    fn the_latest_incarnation_wins_in_any_order() {
        let mut book = AddressBook::default();
        book.learn(&record(4, "10.0.0.4:1"));
        book.learn(&record(6, "six.example.org:1"));
        book.learn(&record(5, "10.0.0.5:1"));
        book.learn(&record(7, "0.0.0.0:1"));
        book.learn(&record(8, "no address"));
        assert_eq!(book.records(), [record(6, "six.example.org:1")]);
    }
}
