//! Bulk streams. A large transfer can be divided into stripes, each of which is a stream on another
//! data connection, so that several executors copy and encrypt it.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;

use faasm_wire::MalformedMessage;
use faasm_wire::net::links::StripeHead;
use futures_util::future::join_all;
use parking_lot::Mutex;
use quinn::{Connection, RecvStream, SendStream};
use tokio::sync::oneshot;

use crate::executor::DataPlaneExecutor;

/// A stripe has at least this size, so that it is worth waking another thread on both nodes.
pub(crate) const MIN_STRIPE_BYTES: u64 = 256 << 10;
/// quinn's `MAX_TRANSMIT_DATAGRAMS`, plus a margin that keeps its transmissions full.
const PACKETS_PER_POLL: u64 = 22;

/// The sending half of a [`BulkStream`].
pub type BulkSender = SendStream;

/// A bidirectional, flow-controlled byte stream, independent of the services' ordered streams.
pub struct BulkStream {
    pub send: BulkSender,
    pub recv: RecvStream,
    connection: Arc<DataConnection>,
    /// The further stripes, if this is the first of several.
    others: Vec<BulkStream>,
}

/// A data connection, and the executor that runs it.
pub(crate) struct DataConnection {
    pub conn: Connection,
    pub executor: Arc<DataPlaneExecutor>,
}

impl DataConnection {
    pub fn bulk_stream(self: &Arc<Self>, (send, recv): (SendStream, RecvStream)) -> BulkStream {
        BulkStream { send, recv, connection: Arc::clone(self), others: Vec::new() }
    }

    /// The number of [`BulkStream`]s, which hold all references except the link's.
    pub fn load(self: &Arc<Self>) -> usize {
        Arc::strong_count(self) - 1
    }
}

impl BulkStream {
    pub(crate) fn from_stripes(stripes: impl IntoIterator<Item = Self>) -> Self {
        let mut stripes = stripes.into_iter();
        let first = stripes.next().expect("a transfer has at least one stripe");
        Self { others: stripes.collect(), ..first }
    }

    /// The bytes that the connection transmits each time it is polled. A sender that prepares as
    /// many between two yields keeps them in the cache until they are copied into packets.
    pub fn bytes_per_poll(&self) -> u64 {
        PACKETS_PER_POLL * u64::from(self.connection.conn.stats().path.current_mtu)
    }

    /// Divides `0..len` into consecutive ranges, one for each stripe, and runs a task for each on
    /// the stripe's executor. Both nodes get the same ranges for the same `len`. A task must not
    /// block, and runs to completion even if this future is dropped.
    ///
    /// Returns the results in order, or `None` if a task panicked or the node is stopping.
    pub async fn for_each_stripe<F>(
        mut self,
        len: u64,
        mut task: impl FnMut(Self, Range<u64>) -> F,
    ) -> Option<Vec<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        let others = std::mem::take(&mut self.others);
        let step = len.div_ceil(others.len() as u64 + 1);
        let (mut results, mut start) = (Vec::new(), 0);
        for stripe in std::iter::once(self).chain(others) {
            let end = start + step.min(len - start);
            let executor = Arc::clone(&stripe.connection.executor);
            let (task, (sender, result)) = (task(stripe, start..end), oneshot::channel());
            executor.spawn_service(async move { drop(sender.send(task.await)) });
            results.push(result);
            start = end;
        }
        join_all(results).await.into_iter().map(Result::ok).collect()
    }
}

/// The stripes that wait for the others of their transfer. QUIC's stream limit bounds their number.
#[derive(Default)]
pub(crate) struct PendingStripes(Mutex<HashMap<u64, Vec<Option<WaitingStripe>>>>);

struct WaitingStripe {
    stream: BulkStream,
    /// Dropping this ends the wait of the task that accepted the stripe.
    _waiter: oneshot::Sender<()>,
}

impl PendingStripes {
    /// Returns the whole transfer if this is its last stripe. Otherwise waits until the last one
    /// arrives, or until the peer abandons the transfer, which it does at its deadline.
    pub async fn gather(
        &self,
        head: &StripeHead,
        stream: BulkStream,
    ) -> Result<Option<BulkStream>, MalformedMessage> {
        let (abandoned, (_waiter, gathered)) = (stream.send.stopped(), oneshot::channel());
        let complete = self.insert(head, WaitingStripe { stream, _waiter })?;
        tokio::select! {
            biased;
            _ = gathered => {}
            _ = abandoned => drop(self.0.lock().remove(&head.transfer)),
        }
        Ok(complete)
    }

    fn insert(
        &self,
        head: &StripeHead,
        stripe: WaitingStripe,
    ) -> Result<Option<BulkStream>, MalformedMessage> {
        let StripeHead { transfer, index, count, .. } = *head;
        let mut pending = self.0.lock();
        let mut stripes =
            pending.remove(&transfer).unwrap_or_else(|| (0..count).map(|_| None).collect());
        let Some(slot @ None) = stripes.get_mut(usize::from(index)) else {
            let reason = format!("unexpected stripe {index} of {count}");
            return Err(MalformedMessage { what: "bulk stream", reason });
        };
        *slot = Some(stripe);
        if stripes.iter().any(Option::is_none) {
            pending.insert(transfer, stripes);
            return Ok(None);
        }
        Ok(Some(BulkStream::from_stripes(stripes.into_iter().flatten().map(|it| it.stream))))
    }
}
