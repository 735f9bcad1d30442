//! Lists calls across all nodes. A listing is either complete or fails.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use faasm_types::errno::CallError;
use faasm_types::id::{CallId, Name};
use faasm_util::clock;
use faasm_wire::calls::endpoint::HttpSummary;
use faasm_wire::calls::records::{CallRow, ListRows, MAX_ROWS};
use faasm_wire::calls::{CallPhase, CallReply, CallRequest, CallSummary};

use super::Records;
use super::call_store::{LIST_TIMEOUT, incomplete_listing};

/// The pause before a listing is repeated because a node did not respond.
const LIST_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A page of root calls.
#[derive(Debug)]
pub struct RootListing {
    pub rows: Vec<CallRow>,
    /// The requests of the calls that serve HTTP.
    pub http: BTreeMap<CallId, HttpSummary>,
}

impl RootListing {
    /// The response to [`CallRequest::ListRecords`].
    pub fn into_reply(self) -> (CallReply, Bytes) {
        let http: Vec<(CallId, HttpSummary)> = self.http.into_iter().collect();
        let body = if http.is_empty() { Vec::new() } else { faasm_wire::encode(&http).to_vec() };
        (CallReply::Rows(self.rows), body.into())
    }

    /// Adds the requests in the body of another node's response.
    fn add_http(&mut self, body: &[u8]) -> Result<(), CallError> {
        if body.is_empty() {
            return Ok(());
        }
        let found = faasm_wire::decode::<Vec<(CallId, HttpSummary)>>("call listing", body);
        for (call, http) in found.map_err(|error| incomplete_listing(error.to_string()))? {
            // An interim record may lack the status.
            if self.http.get(&call).is_none_or(|known| known.status.is_none()) {
                self.http.insert(call, http);
            }
        }
        Ok(())
    }
}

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
            for (reply, _) in self.request_from_every_node(&request).await? {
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
        let node = &self.calls.node;
        let summaries = active
            .iter()
            .map(|&((since_us, _), live)| CallSummary { since_us, ..live.summary(node) });
        summaries.collect()
    }

    /// Lists running and completed root calls, newest first.
    pub async fn list_roots(&self, list: ListRows) -> Result<RootListing, CallError> {
        let request = CallRequest::ListRecords(list.clone());
        let from_peers = self.request_from_every_node(&request);
        let (durable, others) = futures_util::try_join!(self.rows.list(list.clone()), from_peers)?;
        let mut listing = self.local_roots(&list);
        listing.rows.extend(durable);
        for (reply, body) in others {
            if let CallReply::Rows(remote) = reply {
                listing.rows.extend(remote.into_iter().filter(|row| list.matches(row)));
                listing.add_http(&body)?;
            }
        }
        list.sort_and_truncate(&mut listing.rows);
        Ok(listing)
    }

    /// The replies of all other nodes that have a session. A node without one runs no calls.
    async fn request_from_every_node(
        &self,
        request: &CallRequest,
    ) -> Result<Vec<(CallReply, Bytes)>, CallError> {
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
                None => {
                    return Ok(replies.into_iter().map(|(_, reply, body)| (reply, body)).collect());
                }
            };
            if clock::now() + LIST_RETRY_DELAY >= deadline {
                return Err(incomplete_listing(reason));
            }
            tokio::time::sleep(LIST_RETRY_DELAY).await;
        }
    }

    /// Lists the non-durable calls that this node coordinates or has records of.
    pub fn local_roots(&self, list: &ListRows) -> RootListing {
        let is_older =
            |row: &CallRow| list.after.is_none_or(|at| (row.requested_us, row.call) < at);
        let is_match = |row: &CallRow| row.fencing_token == 0 && list.matches(row) && is_older(row);
        let running = self.roots.iter().filter(|root| is_match(&root.row));
        let mut rows: Vec<_> = running.map(|root| root.row.clone()).collect();
        rows.extend(self.in_memory.list(list));
        list.sort_and_truncate(&mut rows);
        let http_of = |call| match self.root(call) {
            Some(root) => root.http(),
            None => self.in_memory.get(call)?.record.http.map(|http| *http),
        };
        let http = rows.iter().filter_map(|row| Some((row.call, http_of(row.call)?))).collect();
        RootListing { rows, http }
    }
}
