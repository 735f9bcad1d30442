//! Lists calls across all nodes. A listing is either complete or fails.

use std::time::Duration;

use super::Records;
use super::ledger::{LIST_TIME, incomplete_listing};
use crate::clock;
use crate::errno::CallError;
use crate::id::{CallId, Name};
use crate::wire::calls::{CallPhase, CallReply, CallRequest, CallSummary};
use crate::wire::records::{CallRow, ListRows, MAX_ROWS};

/// The pause before a listing is repeated because a node did not respond.
const ASK_AGAIN: Duration = Duration::from_millis(100);

impl Records {
    /// Returns the first `limit` queued or running calls after a position, of one user or of all.
    /// They are sorted by time and id. A call's time advances when it starts, so the next page may
    /// repeat a call.
    pub async fn living(
        &self,
        user: Option<&Name>,
        mut after: Option<(u64, CallId)>,
        most: usize,
    ) -> Result<Vec<CallSummary>, CallError> {
        let user = user.map(Name::as_str);
        let mut all = Vec::new();
        while all.len() < most {
            // A larger page would not fit in one message.
            let wanted = (most - all.len()).min(MAX_ROWS as usize);
            let mut calls = self.summaries_here(user, after, wanted);
            let request = CallRequest::List(wanted as u32, user.map(str::to_owned), after);
            for reply in self.ask_every_node(&request).await? {
                if let CallReply::Calls(there) = reply {
                    let is_own = |call: &CallSummary| user.is_none_or(|it| it == call.user);
                    calls.extend(there.into_iter().filter(is_own));
                }
            }
            calls.sort_by_key(|call| (call.since_us, call.call));
            calls.truncate(wanted);
            after = calls.last().map(|call| (call.since_us, call.call));
            let is_last = calls.len() < wanted;
            all.extend(calls);
            if is_last {
                break;
            }
        }
        Ok(all)
    }

    /// This node's part of [`Self::living`].
    pub fn summaries_here(
        &self,
        user: Option<&str>,
        after: Option<(u64, CallId)>,
        most: usize,
    ) -> Vec<CallSummary> {
        let own: Vec<_> = self.calls.read(|tree| {
            let hosted = tree.hosted();
            let own = hosted.filter(|live| user.is_none_or(|it| it == live.spec.key.user.as_str()));
            own.cloned().collect()
        });
        let mut living: Vec<_> = own
            .iter()
            .filter(|live| live.phase() != CallPhase::Done)
            .map(|live| ((live.since_us(), live.spec.call), live))
            .filter(|(position, _)| after.is_none_or(|after| *position > after))
            .collect();
        let most = most.min(MAX_ROWS as usize);
        if living.len() > most {
            living.select_nth_unstable_by_key(most, |(position, _)| *position);
            living.truncate(most);
        }
        // Report the time by which the call was selected, even if it has started since.
        let me = self.calls.node.me;
        living
            .iter()
            .map(|&((since_us, _), live)| CallSummary { since_us, ..live.summary(me) })
            .collect()
    }

    /// Lists running and completed root calls, newest first.
    pub async fn recorded_calls(&self, list: ListRows) -> Result<Vec<CallRow>, CallError> {
        let request = CallRequest::Recorded(list.clone());
        let (mut rows, others) =
            futures_util::try_join!(self.rows.list(list.clone()), self.ask_every_node(&request))?;
        rows.extend(self.remembered(&list));
        for reply in others {
            if let CallReply::Rows(there) = reply {
                rows.extend(there.into_iter().filter(|row| list.fits(row)));
            }
        }
        list.cut(&mut rows);
        Ok(rows)
    }

    /// The replies of all other nodes that have a session. A node without one runs no calls.
    async fn ask_every_node(&self, request: &CallRequest) -> Result<Vec<CallReply>, CallError> {
        let node = &self.calls.node;
        let deadline = clock::now() + LIST_TIME;
        loop {
            let answers = node.ask_all(request).await;
            let is_silent =
                |other: &_| *other != node.me && answers.iter().all(|it| it.0 != *other);
            let why = match node.registry.sessions().into_keys().find(is_silent) {
                _ if !node.registry.session_is_live() => {
                    "this node has no session with a majority of the cluster".to_owned()
                }
                Some(silent) => format!("node {silent} is not responding"),
                None => return Ok(answers.into_iter().map(|(_, reply, _)| reply).collect()),
            };
            if clock::now() + ASK_AGAIN >= deadline {
                return Err(incomplete_listing(why));
            }
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }

    /// Lists the non-durable calls that this node coordinates or has records of.
    pub fn remembered(&self, list: &ListRows) -> Vec<CallRow> {
        let is_older =
            |row: &CallRow| list.after.is_none_or(|at| (row.requested_us, row.call) < at);
        let fits = |row: &CallRow| row.term == 0 && list.fits(row) && is_older(row);
        let running = self.roots.iter().filter(|root| fits(&root.row));
        let mut rows: Vec<_> = running.map(|root| root.row.clone()).collect();
        rows.extend(self.copies.list(list));
        list.cut(&mut rows);
        rows
    }
}
