//! Describes the messages for which a blocked rank waits, for its stack.

use std::fmt;
use std::sync::Arc;

use crate::constants as c;
use crate::engine::{RankRequest, RequestPeer};

/// The rest are only counted.
const MAX_LISTED: usize = 4;

/// The sends and receives of a wait.
pub struct AwaitedMessages(Vec<Arc<RankRequest>>);

impl AwaitedMessages {
    /// Returns `None` if none of the requests is a send or a receive.
    pub fn of<'a>(requests: impl IntoIterator<Item = &'a Arc<RankRequest>>) -> Option<Arc<Self>> {
        let messages: Vec<_> =
            requests.into_iter().filter(|it| it.peer.is_some()).cloned().collect();
        (!messages.is_empty()).then(|| Arc::new(Self(messages)))
    }
}

impl fmt::Display for AwaitedMessages {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // The abort of a job fails the requests of its ranks before they record their stacks.
        let is_awaited =
            |it: &&Arc<RankRequest>| it.status().is_none_or(|it| it.error != c::MPI_SUCCESS);
        let mut peers = self.0.iter().filter(is_awaited).filter_map(|request| request.peer);
        let listed: Vec<String> = peers.by_ref().take(MAX_LISTED).map(describe).collect();
        f.write_str(&listed.join(", "))?;
        match peers.count() {
            0 => Ok(()),
            more => write!(f, ", and {more} more"),
        }
    }
}

fn describe(RequestPeer { is_send, rank, tag }: RequestPeer) -> String {
    let direction = if is_send { "sending to" } else { "receiving from" };
    let rank = rank.map_or_else(|| "any rank".to_owned(), |rank| format!("rank {rank}"));
    let tag = tag.map_or_else(|| "any tag".to_owned(), |tag| format!("tag {tag}"));
    format!("{direction} {rank} with {tag}")
}
