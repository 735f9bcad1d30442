//! Estimates how much a call may still grow, from its own growth and that of its peers.

use std::time::{Duration, Instant};

use faasm_wire::function::FunctionLimits;

use super::history::GroupHistory;
use super::holder::Holder;

/// How long unused headroom is kept in full from a call's peers. They lose little by waiting,
/// whereas all of them may grow after a sleep or a download.
const LONG_RETENTION: Duration = Duration::from_secs(10);
/// The same for the calls that it may be waiting for: all other calls, and also its peers if it may
/// be spinning.
const SHORT_RETENTION: Duration = Duration::from_secs(1);
/// How long parents keep headroom for their children, after the last completion of a parent.
const PARENT_RETENTION: Duration = Duration::from_secs(60);

/// The bytes that younger calls must leave available.
#[derive(Default)]
pub struct Headroom {
    pub from_peers: u64,
    pub from_others: u64,
    /// What a call that is growing in steps lacks of its peers' peak. Unlike the other amounts,
    /// these add up, so that calls do not begin to grow if they would have to stop halfway.
    pub pending: u64,
}

impl Headroom {
    /// `room` is the part of the budget that no older call holds, except the holder's peers.
    pub fn of(holder: &Holder, group: &GroupHistory, room: u64, now: Instant) -> Self {
        if holder.is_within_reservation() {
            return Self::default();
        }
        let half = (room / 2).min(FunctionLimits::MAX_MEMORY);
        let up_to = |size: u64| size.min(holder.limit).saturating_sub(holder.size);
        let (own_age, peak_age) = (holder.growth.age(now), group.growth.age(now));
        // Any call is expected to reach the peak of its peers. While that peak is recent, it may
        // also reach half of the room, or grow by another eighth of it.
        let expected = up_to(group.peak).min(half);
        let possible = up_to(half.max(holder.size + half / 4));
        let growing = |bytes, age, retention: Duration| {
            holder.growth.timeout().map_or(0, |it| decay(bytes, age, it.min(retention)))
        };
        let retained = |retention: Duration| {
            // A call that is growing in steps may need most of the room.
            let growing = growing(up_to(group.peak), own_age, retention).max(growing(
                up_to(room / 6 * 5),
                own_age.max(peak_age),
                retention,
            ));
            growing
                .max(decay(expected, own_age, retention))
                .max(decay(possible, peak_age, retention))
        };
        let for_children = match group.has_children {
            true => decay(expected + half, now - group.completed_at, PARENT_RETENTION),
            false => 0,
        };
        // Children complete before their parents can, and so take precedence over further parents.
        let yields =
            holder.status.dependency.is_some() || (group.has_children && holder.request.is_some());
        let short = retained(SHORT_RETENTION);
        Self {
            from_peers: match holder.status.may_spin {
                true => short,
                false => retained(LONG_RETENTION).max(for_children),
            },
            from_others: if yields { 0 } else { short },
            pending: growing(up_to(group.peak), own_age, LONG_RETENTION),
        }
    }
}

/// All `bytes` until `retention` has passed, and then a part in inverse proportion to `age`.
fn decay(bytes: u64, age: Duration, retention: Duration) -> u64 {
    (bytes as f64 * retention.div_duration_f64(age.max(retention))) as u64
}
