//! Lists calls across all nodes. A listing is either complete or fails.

use std::time::Duration;

use super::Records;
use super::call_store::{LIST_TIMEOUT, incomplete_listing};
use crate::clock;
use crate::errno::CallError;
use crate::id::{CallId, Name};
use crate::wire::calls::{CallPhase, CallReply, CallRequest, CallSummary};
use crate::wire::records::{CallRow, ListRows, MAX_ROWS};

/// The pause before a listing is repeated because a node did not respond.
const LIST_RETRY_DELAY: Duration = Duration::from_millis(100);

impl Records {
    /// Returns the first `limit` queued or running calls after a position, of one user or of all.
    /// They are sorted by time and id. A call's time advances when it starts, so the next page may
    /// repeat a call.
    pub async fn list_active(
        &self,
        user: Option<&Name>,
        mut after: Option<(u64, CallId)>,
        limit: usize,
    ) -> Result<Vec<CallSummary>, CallError> {
        let user = user.map(Name::as_str);
        let mut all = Vec::new();
        while all.len() < limit {
            // A larger page would not fit in one message.
            let page_size = (limit - all.len()).min(MAX_ROWS as usize);
            let mut calls = self.local_summaries(user, after, page_size);
            let request = CallRequest::List(page_size as u32, user.map(str::to_owned), after);
            for reply in self.request_from_every_node(&request).await? {
                if let CallReply::Calls(remote) = reply {
                    let is_own = |call: &CallSummary| user.is_none_or(|it| it == call.user);
                    calls.extend(remote.into_iter().filter(is_own));
                }
            }
            calls.sort_by_key(|call| (call.since_us, call.call));
            calls.truncate(page_size);
            after = calls.last().map(|call| (call.since_us, call.call));
            let is_last = calls.len() < page_size;
            all.extend(calls);
            if is_last {
                break;
            }
        }
        Ok(all)
    }

    /// This node's part of [`Self::list_active`].
    pub fn local_summaries(
        &self,
        user: Option<&str>,
        after: Option<(u64, CallId)>,
        limit: usize,
    ) -> Vec<CallSummary> {
        let own: Vec<_> = self.calls.read(|tree| {
            let hosted = tree.hosted();
            let own = hosted.filter(|live| user.is_none_or(|it| it == live.spec.key.user.as_str()));
            own.cloned().collect()
        });
        let mut active: Vec<_> = own
            .iter()
            .filter(|live| live.phase() != CallPhase::Done)
            .map(|live| ((live.since_us(), live.spec.call), live))
            .filter(|(position, _)| after.is_none_or(|after| *position > after))
            .collect();
        let limit = limit.min(MAX_ROWS as usize);
        if active.len() > limit {
            active.select_nth_unstable_by_key(limit, |(position, _)| *position);
            active.truncate(limit);
        }
        // Report the time by which the call was selected, even if it has started since.
        let me = self.calls.node.me;
        let summaries = active
            .iter()
            .map(|&((since_us, _), live)| CallSummary { since_us, ..live.summary(me) });
        summaries.collect()
    }

    /// Lists running and completed root calls, newest first.
    pub async fn list_roots(&self, list: ListRows) -> Result<Vec<CallRow>, CallError> {
        let request = CallRequest::ListRecords(list.clone());
        let from_peers = self.request_from_every_node(&request);
        let (mut rows, others) = futures_util::try_join!(self.rows.list(list.clone()), from_peers)?;
        rows.extend(self.local_roots(&list));
        for reply in others {
            if let CallReply::Rows(remote) = reply {
                rows.extend(remote.into_iter().filter(|row| list.matches(row)));
            }
        }
        list.sort_and_truncate(&mut rows);
        Ok(rows)
    }

    /// The replies of all other nodes that have a session. A node without one runs no calls.
    async fn request_from_every_node(
        &self,
        request: &CallRequest,
    ) -> Result<Vec<CallReply>, CallError> {
        let node = &self.calls.node;
        let deadline = clock::now() + LIST_TIMEOUT;
        loop {
            let replies = node.request_all(request).await;
            let is_unresponsive =
                |other: &_| *other != node.me && replies.iter().all(|it| it.0 != *other);
            let reason = match node.consensus.sessions().into_keys().find(is_unresponsive) {
                _ if !node.consensus.session_is_live() => {
                    "this node has no session with a majority of the cluster".to_owned()
                }
                Some(unresponsive) => format!("node {unresponsive} is not responding"),
                None => return Ok(replies.into_iter().map(|(_, reply, _)| reply).collect()),
            };
            if clock::now() + LIST_RETRY_DELAY >= deadline {
                return Err(incomplete_listing(reason));
            }
            tokio::time::sleep(LIST_RETRY_DELAY).await;
        }
    }

    /// Lists the non-durable calls that this node coordinates or has records of.
    pub fn local_roots(&self, list: &ListRows) -> Vec<CallRow> {
        let is_older =
            |row: &CallRow| list.after.is_none_or(|at| (row.requested_us, row.call) < at);
        let is_match = |row: &CallRow| row.fencing_token == 0 && list.matches(row) && is_older(row);
        let running = self.roots.iter().filter(|root| is_match(&root.row));
        let mut rows: Vec<_> = running.map(|root| root.row.clone()).collect();
        rows.extend(self.in_memory.list(list));
        list.sort_and_truncate(&mut rows);
        rows
    }
}
