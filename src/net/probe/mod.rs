//! Measures a link for `faasm nodes links`, on the connections that carry the cluster's data.
//! `limit.rs` interprets the result.

mod limit;

use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_types::id::NodeId;
use faasm_wire::net::links::{DataPlaneStatus, LinkMeasurement, LinkRequest};
use faasm_wire::protocol::PROTOCOL_0_4;
use faasm_wire::{MalformedMessage, decode};
use tokio::time::timeout;

pub use limit::LinkLimit;

use crate::discovery::resolver::canonical;
use crate::link::connections::PeerLink;
use crate::plane::Plane;
use crate::shared::NetShared;
use crate::{BulkStream, Inbound, Net, Peer, Replier, RequestError, ServiceId, link::bulk_open};

/// The latency is the median of this many round trips, or of those that fit in [`PING_TIME`].
const MAX_PINGS: usize = 101;
const PING_TIME: Duration = Duration::from_millis(500);
/// How long data is sent. The link's other traffic competes with it meanwhile.
const TRANSFER_TIME: Duration = Duration::from_secs(1);
/// Allows a slow link to deliver what is buffered when the sending stops.
const MEASUREMENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The size of each write of the transfer.
const WRITE_BYTES: usize = 256 << 10;
/// The size of the IP and UDP headers.
const IPV4_OVERHEAD: u16 = 28;
const IPV6_OVERHEAD: u16 = 48;

/// Why a link could not be measured.
#[derive(Debug, thiserror::Error)]
pub enum MeasureError {
    #[error("node {0} runs a release that cannot measure links; upgrade it")]
    OldRelease(NodeId),
    #[error("node {0} is already measuring a link; try again later")]
    Busy(NodeId),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Malformed(#[from] MalformedMessage),
}

impl Net {
    /// Measures the link between any two nodes, by saturating it in one direction for a second.
    pub async fn measure_link(
        &self,
        from: NodeId,
        to: NodeId,
    ) -> Result<LinkMeasurement, MeasureError> {
        let deadline = Instant::now() + MEASUREMENT_TIMEOUT;
        if from == self.shared.me() {
            return self.with_deadline(deadline, to, measure(&self.shared, to)).await?;
        }
        let link = measurable_link(&self.shared, from)?;
        let reply = ask(&link, LinkRequest::Measure(to));
        let reply = self.with_deadline(deadline + TRANSFER_TIME, from, reply).await??;
        Ok(decode("link measurement", &reply)?)
    }
}

fn measurable_link(shared: &NetShared, node: NodeId) -> Result<Arc<PeerLink>, MeasureError> {
    let link = shared.link(node).map_err(RequestError::from)?;
    if link.protocol < PROTOCOL_0_4 { Err(MeasureError::OldRelease(node)) } else { Ok(link) }
}

async fn ask(link: &Arc<PeerLink>, request: LinkRequest) -> Result<Bytes, RequestError> {
    Ok(link.request(ServiceId::Links, &request, Bytes::new())?.reply().await?.head)
}

async fn measure(shared: &NetShared, to: NodeId) -> Result<LinkMeasurement, MeasureError> {
    let _exclusive = shared.measuring.try_lock().map_err(|_| MeasureError::Busy(shared.me()))?;
    let link = measurable_link(shared, to)?;
    let rtt = median_rtt(&link).await?;
    let (receiver, sender) = (peer_status(&link).await?, own_status(shared));
    let ((sent_before, lost_before), start) = (packet_counts(&link), Instant::now());
    let bytes = saturate(&link, start + TRANSFER_TIME).await?;
    let (sent, lost) = packet_counts(&link);
    let payload = link.data.iter().map(|data| data.conn.stats().path.current_mtu).min();
    let is_ipv4 = canonical(link.conn(Plane::Control).remote_address()).is_ipv4();
    let overhead = if is_ipv4 { IPV4_OVERHEAD } else { IPV6_OVERHEAD };
    Ok(LinkMeasurement {
        rtt_us: rtt.as_micros() as u64,
        bytes,
        duration_us: start.elapsed().as_micros() as u64,
        sent_packets: sent - sent_before,
        lost_packets: lost - lost_before,
        mtu: payload.expect("a link has a data connection") + overhead,
        connections: link.data.len() as u16,
        sender: since(&sender, own_status(shared)),
        receiver: since(&receiver, peer_status(&link).await?),
    })
}

async fn median_rtt(link: &Arc<PeerLink>) -> Result<Duration, RequestError> {
    let mut times = Vec::new();
    while times.len() < MAX_PINGS && times.iter().sum::<Duration>() < PING_TIME {
        let start = Instant::now();
        ask(link, LinkRequest::Ping).await?;
        times.push(start.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2])
}

/// Sends on all data connections, and returns the number of bytes once the peer has read them.
async fn saturate(link: &PeerLink, until: Instant) -> Result<u64, RequestError> {
    let all: Vec<usize> = (0..link.data.len()).collect();
    let stream = bulk_open::open(link, ServiceId::Links, &[], &all).await?;
    let send = |stripe, _| async move {
        timeout(MEASUREMENT_TIMEOUT, send_until(stripe, until)).await.ok().flatten()
    };
    let sent = stream.for_each_stripe(0, send).await;
    sent.and_then(|sent| sent.into_iter().sum()).ok_or(RequestError::Lost(link.peer.node))
}

async fn send_until(mut stripe: BulkStream, until: Instant) -> Option<u64> {
    let (chunk, mut sent) = (Bytes::from(vec![0; WRITE_BYTES]), 0);
    while sent == 0 || Instant::now() < until {
        stripe.send.write_chunk(chunk.clone()).await.ok()?;
        sent += WRITE_BYTES as u64;
    }
    stripe.send.finish().ok()?;
    stripe.recv.read_to_end(0).await.ok()?;
    Some(sent)
}

/// Reads a stripe to its end. Dropping it then tells the sender, which reports any failure.
async fn discard(mut stripe: BulkStream) {
    let mut chunks: [Bytes; 32] = Default::default();
    let read = async { while let Ok(Some(_)) = stripe.recv.read_chunks(&mut chunks).await {} };
    let _ = timeout(MEASUREMENT_TIMEOUT, read).await;
}

/// The packets that the data connections have sent, and those of them that were lost.
fn packet_counts(link: &PeerLink) -> (u64, u64) {
    let paths = link.data.iter().map(|data| data.conn.stats().path);
    paths.fold((0, 0), |(sent, lost), path| (sent + path.sent_packets, lost + path.lost_packets))
}

fn own_status(shared: &NetShared) -> DataPlaneStatus {
    let busy = shared.executors.iter().filter_map(|executor| executor.busy_time());
    DataPlaneStatus {
        buffer_bytes: shared.buffer_bytes as u64,
        has_segmentation_offload: shared.executors.iter().all(|it| it.has_segmentation_offload()),
        busy_us: busy.map(|time| time.as_micros() as u64).collect(),
    }
}

async fn peer_status(link: &Arc<PeerLink>) -> Result<DataPlaneStatus, MeasureError> {
    Ok(decode("data plane status", &ask(link, LinkRequest::Status).await?)?)
}

fn since(before: &DataPlaneStatus, mut after: DataPlaneStatus) -> DataPlaneStatus {
    for (after, before) in after.busy_us.iter_mut().zip(&before.busy_us) {
        *after = after.saturating_sub(*before);
    }
    after
}

/// The receiver of [`ServiceId::Links`].
pub(super) struct LinkService(pub Weak<NetShared>);

impl Inbound for LinkService {
    fn request(
        &self,
        _: Peer,
        head: &[u8],
        body: Bytes,
        reply: Replier,
    ) -> Result<(), MalformedMessage> {
        let Some(shared) = self.0.upgrade() else { return Ok(()) };
        match decode("link request", head)? {
            LinkRequest::Ping => reply.send(&LinkRequest::Ping, shared.clock.reply_to(&body)),
            LinkRequest::Status => reply.send(&own_status(&shared), Bytes::new()),
            LinkRequest::Measure(to) => {
                shared.runtime.clone().spawn(async move {
                    let measured = timeout(MEASUREMENT_TIMEOUT, measure(&shared, to)).await;
                    match measured.unwrap_or(Err(RequestError::TimedOut(to).into())) {
                        Ok(measurement) => reply.send(&measurement, Bytes::new()),
                        Err(error) => reply.fail(&error.to_string()),
                    }
                });
            }
        }
        Ok(())
    }

    fn bulk(&self, _: Peer, _: &[u8], stream: BulkStream) -> Result<(), MalformedMessage> {
        if let Some(shared) = self.0.upgrade() {
            shared.runtime.spawn(stream.for_each_stripe(0, |stripe, _| discard(stripe)));
        }
        Ok(())
    }
}
