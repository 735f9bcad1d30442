//! The barriers of a job with checkpoints. Unlike collectives, they consist of ordinary messages, so a
//! rank can be saved while it waits in one.
//!
//! Each rank waits for its children in a tree and notifies its parent, which later releases it.

use std::sync::Arc;

use super::buffer::all_done;
use super::check::describe_error;
use crate::api::context::CallContext;
use crate::comm::Communicator;
use crate::constants as c;
use crate::context_ids::{self, AGREEMENTS};
use crate::engine::{Envelope, MatchPattern, RankRequest, ReceiveTarget};
use crate::error::{Result, error};

/// The final barrier borrows the context of agreements, like that of `freed_receives`.
const TAG: i32 = -2;
/// A parent handles its children one after another, which is cheaper than another level of messages.
const FAN_OUT: u32 = 16;

/// Makes `MPI_Finalize` a barrier, as it always is in Open MPI. A rank that has exited cannot be saved,
/// so one that has no more work would prevent all later checkpoints. An exit counts as an arrival.
pub async fn wait_until_all_finalize(cx: &mut CallContext<'_>) -> Result<()> {
    let world = cx.rank().world.clone();
    // The images of version 0.4 depend on this tree, in which the first rank is the parent of all.
    let fan_out = world.group.size();
    let tree = BarrierTree { comm: &world, context: world.context | AGREEMENTS, fan_out };
    tree.run(cx, |_| Ok(())).await
}

/// Whether all members of `comm` can use [`stoppable_barrier`]. Spawned ranks have no checkpoints.
pub fn has_stoppable_barriers(cx: &mut CallContext<'_>, comm: &Communicator) -> bool {
    let initial_ranks = cx.rank().endpoint.size();
    comm.remote.is_none() && comm.group.members().iter().all(|member| *member < initial_ranks)
}

pub async fn stoppable_barrier(cx: &mut CallContext<'_>, comm: &Communicator) -> Result<()> {
    let endpoint = cx.rank().endpoint.clone();
    let check = |receives: &[Arc<RankRequest>]| {
        let mut classes = receives.iter().filter_map(|it| it.status()).map(|status| status.error);
        // A revocation fails only the receives that were posted before it.
        let revoked = || endpoint.is_revoked(comm.context).then_some(c::MPIX_ERR_REVOKED);
        let failure = classes.find(|class| *class != c::MPI_SUCCESS).or_else(revoked);
        failure.map_or(Ok(()), |class| error(class, describe_error(class)))
    };
    let context = context_ids::stoppable_barriers(comm.context);
    BarrierTree { comm, context, fan_out: FAN_OUT }.run(cx, check).await
}

struct BarrierTree<'a> {
    comm: &'a Communicator,
    context: u64,
    fan_out: u32,
}

impl BarrierTree<'_> {
    /// `check` sees the receives of each phase before and after the wait for them.
    async fn run(
        &self,
        cx: &mut CallContext<'_>,
        check: impl Fn(&[Arc<RankRequest>]) -> Result<()>,
    ) -> Result<()> {
        let Self { comm, context, fan_out } = *self;
        let (endpoint, members) = (cx.rank().endpoint.clone(), comm.group.members());
        let parent = comm.rank.checked_sub(1).map(|above| above / fan_out);
        let first_child = comm.rank * fan_out + 1;
        let children = first_child..(first_child + fan_out).min(comm.group.size());
        let envelope = Envelope { context, source: comm.rank, tag: TAG };
        let notify = |peer: u32| endpoint.notify(members[peer as usize], envelope);
        let receive = |peer: u32| {
            let (source, world_source) = (Some(peer), Some(members[peer as usize]));
            let pattern = MatchPattern { context, source, world_source, tag: Some(TAG) };
            endpoint.receive(pattern, ReceiveTarget::Host(0))
        };

        // A rank that has notified its parent keeps only the parent's receive, which is the last one.
        let mut receives = cx.take_resumed();
        let has_arrived = parent.is_some() && receives.len() == 1;
        if receives.is_empty() {
            receives = children.clone().chain(parent).map(receive).collect();
        }
        let (arrivals, release) = receives.split_at(receives.len() - usize::from(parent.is_some()));
        if !arrivals.is_empty() {
            check(arrivals)?;
            cx.wait_or_stop(&receives, all_done(arrivals.to_vec())).await?;
            check(arrivals)?;
        }
        if let Some(parent) = parent {
            if !has_arrived {
                notify(parent);
            }
            check(release)?;
            cx.wait_or_stop(release, all_done(release.to_vec())).await?;
            check(release)?;
        }
        children.for_each(notify);
        Ok(())
    }
}
