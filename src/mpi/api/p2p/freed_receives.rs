//! Makes `MPI_Finalize` wait for the receives whose requests the program has freed.
//!
//! Their senders may come later, and would fail if the rank had exited. Other implementations rely
//! on a barrier in `MPI_Finalize`. Here, only the ranks with such receives enter a barrier, and
//! the exits of the others count as their arrival.

use bytes::Bytes;

use crate::api::context::CallContext;
use crate::context_ids::AGREEMENTS;
use crate::engine::{Envelope, MatchPattern, ReceiveTarget, SendCompletion, SendPayload};

/// The barrier borrows the context of agreements, whose own tags are not negative.
const TAG: i32 = -1;

/// Waits until the freed receives are complete, or no rank of `MPI_COMM_WORLD` can send any more.
/// This rank's own sends must be complete.
pub async fn wait_for_freed_receives(cx: &mut CallContext<'_>) {
    let rank = cx.rank();
    let freed = rank.dynamic.take_freed();
    if freed.is_empty() {
        return;
    }
    let context = rank.world.context | AGREEMENTS;
    let envelope = Envelope { context, source: rank.world.rank, tag: TAG };
    let mut arrivals = Vec::new();
    for (source, &peer) in (0..).zip(rank.world.group.members()) {
        let (source, world_source) = (Some(source), Some(peer));
        let pattern = MatchPattern { context, source, world_source, tag: Some(TAG) };
        arrivals.push(rank.endpoint.receive(pattern, ReceiveTarget::Host(0)));
        rank.endpoint.send(
            peer,
            envelope,
            SendPayload::Host(Bytes::new()),
            SendCompletion::Standard,
        );
    }
    let [received, arrived] = [freed, arrivals].map(|requests| {
        Box::pin(async move {
            for request in requests {
                request.done().await;
            }
        })
    });
    cx.wait(futures_util::future::select(received, arrived)).await;
}
