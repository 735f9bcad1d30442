//! Makes `MPI_Finalize` a barrier in a job with checkpoints, as it always is in Open MPI.
//!
//! A rank that has exited cannot be saved, so one that has no more work would prevent all later
//! checkpoints. Unlike a collective, this barrier can be saved while ranks wait in it.

use crate::api::context::CallContext;
use crate::context_ids::AGREEMENTS;
use crate::engine::{Envelope, MatchPattern, ReceiveTarget};
use crate::error::Result;

/// The barrier borrows the context of agreements, like that of `freed_receives`.
const TAG: i32 = -2;

/// Each rank notifies the first, which then notifies all. An exit counts as a notification.
pub async fn wait_until_all_finalize(cx: &mut CallContext<'_>) -> Result<()> {
    let (endpoint, world) = (cx.rank().endpoint.clone(), cx.rank().world.clone());
    let (context, is_root) = (world.context | AGREEMENTS, world.rank == 0);
    let members = (0..).zip(world.group.members().iter().copied());
    let peers: Vec<_> = members.filter(|(rank, _)| (*rank == 0) != is_root).collect();
    let envelope = Envelope { context, source: world.rank, tag: TAG };
    let notify_peers = || peers.iter().for_each(|(_, peer)| endpoint.notify(*peer, envelope));

    let mut receives = cx.take_resumed();
    if receives.is_empty() {
        for &(source, peer) in &peers {
            let (source, world_source) = (Some(source), Some(peer));
            let pattern = MatchPattern { context, source, world_source, tag: Some(TAG) };
            receives.push(endpoint.receive(pattern, ReceiveTarget::Host(0)));
        }
        if !is_root {
            notify_peers();
        }
    }
    cx.wait_or_stop(&receives, super::buffer::all_done(receives.clone())).await?;
    if is_root {
        notify_peers();
    }
    Ok(())
}
