//! Collective calls in which the first rank acts for all. A rank whose arguments are invalid still
//! takes part, so that the call fails on all ranks instead of hanging.

use bytes::Bytes;

use crate::constants as c;
use crate::error::{MpiError, Result};
use crate::exchange::{self, ExchangeGroup};

pub fn encode_words(words: &[u64]) -> Bytes {
    words.iter().flat_map(|word| word.to_le_bytes()).collect()
}

pub fn decode_words<const N: usize>(bytes: &[u8]) -> Result<[u64; N]> {
    let (words, rest) = bytes.as_chunks::<8>();
    match <[[u8; 8]; N]>::try_from(words) {
        Ok(words) if rest.is_empty() => Ok(words.map(u64::from_le_bytes)),
        _ => Err(exchange::mismatched_calls()),
    }
}

/// Waits for all ranks, and checks that each has succeeded so far and passes the same `argument`.
/// The first rank then runs `action`, and all return its result.
pub async fn agree_then(
    group: &ExchangeGroup,
    argument: Result<Bytes>,
    action: impl Future<Output = Result<Bytes>> + Send,
) -> Result<Bytes> {
    let contribution = argument.as_ref().map(Bytes::clone).map_err(exchange::class_of);
    if !group.is_leader() {
        let reply = group.contribute(contribution).await;
        // This rank's own error is more specific than that of the exchange.
        return argument.and(reply);
    }
    let gathered = group.gather(contribution).await;
    let result = match gathered {
        Ok(all) if all.iter().all(|other| *other == all[0]) => action.await,
        Ok(_) => Err(MpiError::new(c::MPI_ERR_NOT_SAME, "the ranks passed different arguments")),
        Err(class) => Err(MpiError::new(class, "the collective call failed on another rank")),
    };
    let reply = result.as_ref().map(Bytes::clone).map_err(exchange::class_of);
    let sent = group.broadcast(Some(reply)).await;
    argument.and(result).and(sent)
}

/// A barrier that fails on all ranks if `outcome` is an error on any.
pub async fn agree(group: &ExchangeGroup, outcome: Result<()>) -> Result<()> {
    let nothing = std::future::ready(Ok(Bytes::new()));
    agree_then(group, outcome.map(|()| Bytes::new()), nothing).await.map(drop)
}
