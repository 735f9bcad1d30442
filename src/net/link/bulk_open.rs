//! Opens bulk streams, and chooses their connections.

use std::sync::atomic::Ordering;
use std::time::Instant;

use faasm_types::id::NodeId;
use faasm_wire::net::links::StripeHead;
use faasm_wire::{WireEncode, encode};

use crate::link::bulk::{BulkStream, MIN_STRIPE_BYTES};
use crate::link::connections::PeerLink;
use crate::link::reordering::DelayPoint;
use crate::link::streams::{MAX_BULK_HEAD, STRIPE, encode_bulk_prefix};
use crate::{Net, RequestError, SendError, ServiceId};

impl Net {
    /// Opens a bulk stream and sends `head` (at most 64 KiB) on it. Successive streams use the data
    /// connections in turn. At most 256 can be open on each; further calls wait until one closes or
    /// the deadline passes.
    pub async fn open_bulk<T: WireEncode>(
        &self,
        to: NodeId,
        service: ServiceId,
        head: &T,
        deadline: Instant,
    ) -> Result<BulkStream, RequestError> {
        let (link, head) = (self.shared.link(to)?, encode(head));
        let next = link.bulk_transfers.load(Ordering::Relaxed) as usize % link.data.len();
        self.with_deadline(deadline, to, open(&link, service, &head, &[next])).await?
    }

    /// Like [`Net::open_bulk`], with as many stripes as are useful for `len` bytes. Both nodes must
    /// use the stream through [`BulkStream::for_each_stripe`]. Dropping a stripe's receiving half
    /// before the peer has responded on it abandons the transfer.
    pub async fn open_striped<T: WireEncode>(
        &self,
        (to, service): (NodeId, ServiceId),
        head: &T,
        len: u64,
        deadline: Instant,
    ) -> Result<BulkStream, RequestError> {
        let (link, head) = (self.shared.link(to)?, encode(head));
        let mut chosen: Vec<usize> = (0..link.data.len()).collect();
        // Prefer the main connection, whose executor is already awake.
        chosen.sort_by_cached_key(|index| (link.data[*index].load(), *index != link.main));
        chosen.truncate((len / MIN_STRIPE_BYTES).max(1) as usize);
        chosen.sort_unstable();
        self.with_deadline(deadline, to, open(&link, service, &head, &chosen)).await?
    }
}

/// Opens a stripe on each of these data connections. They must be in ascending order, so that
/// transfers that wait for the stream limit cannot deadlock.
pub(crate) async fn open(
    link: &PeerLink,
    service: ServiceId,
    head: &[u8],
    connections: &[usize],
) -> Result<BulkStream, RequestError> {
    let (to, count) = (link.peer.node, connections.len() as u8);
    let transfer = link.bulk_transfers.fetch_add(1, Ordering::Relaxed);
    let mut stripes = Vec::new();
    for (index, connection) in (0..count).zip(connections) {
        let prefix = if count == 1 {
            checked_prefix(service as u8, head)?
        } else {
            let (service, head) = (service as u8, head.to_vec());
            let stripe = StripeHead { transfer, index, count, service, head };
            checked_prefix(STRIPE, &encode(&stripe))?
        };
        let connection = &link.data[*connection];
        let halves = connection.conn.open_bi().await.map_err(|_| RequestError::Lost(to))?;
        let mut stripe = connection.bulk_stream(halves);
        stripe.send.write_all(&prefix).await.map_err(|_| RequestError::Lost(to))?;
        stripes.push(stripe);
    }
    if let Some(delays) = link.delays.clone() {
        // The caller's runtime may have no timers.
        let pause = async move { delays.pause(to, service, DelayPoint::BulkOpen).await };
        link.executor().control().spawn(pause).await.map_err(|_| RequestError::Lost(to))?;
    }
    Ok(BulkStream::from_stripes(stripes))
}

fn checked_prefix(service: u8, head: &[u8]) -> Result<Vec<u8>, SendError> {
    if head.len() > MAX_BULK_HEAD {
        return Err(SendError::TooLarge(head.len()));
    }
    Ok(encode_bulk_prefix(service, head))
}
