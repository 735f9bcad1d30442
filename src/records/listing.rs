//! Lists of calls, put together from all nodes.

use super::Records;
use super::ledger::deadline_for;
use crate::id::Name;
use crate::wire::calls::{CallPhase, CallReply, CallRequest, CallSummary};
use crate::wire::records::{CallRow, ListRows};

impl Records {
    /// The living calls of a user, or of all; at most `most`.
    pub async fn living(&self, user: Option<&Name>, most: usize) -> Vec<CallSummary> {
        let user = user.map(Name::as_str);
        let mut calls = self.summaries_here(user, most);
        let request =
            CallRequest::List(most.try_into().unwrap_or(u32::MAX), user.map(str::to_owned));
        for (_, reply, _) in self.calls.node.ask_all(&request).await {
            if let CallReply::Calls(there) = reply {
                calls
                    .extend(there.into_iter().filter(|call| user.is_none_or(|it| it == call.user)));
            }
        }
        calls.sort_by_key(|call| (call.since_us, call.call));
        calls.truncate(most);
        calls
    }

    /// This node's part of that.
    pub fn summaries_here(&self, user: Option<&str>, most: usize) -> Vec<CallSummary> {
        let living: Vec<_> = self.calls.read(|tree| {
            let own = tree
                .hosted()
                .filter(|live| user.is_none_or(|it| it == live.spec.key.user.as_str()));
            own.filter(|live| live.phase() != CallPhase::Done).take(most).cloned().collect()
        });
        living.iter().map(|live| live.summary(self.calls.node.me)).collect()
    }

    /// Root calls that live or have ended, the newest first.
    pub async fn recorded_calls(&self, list: ListRows) -> Vec<CallRow> {
        let request = CallRequest::Recorded(list.clone());
        let accepted = self.rows.0.list(list.clone(), deadline_for(0));
        let (mut rows, others) = futures_util::join!(accepted, self.calls.node.ask_all(&request));
        rows.extend(self.remembered(&list));
        for (_, reply, _) in others {
            if let CallReply::Rows(there) = reply {
                rows.extend(there.into_iter().filter(|row| list.fits(row)));
            }
        }
        list.cut(&mut rows);
        rows
    }

    /// The plain calls among them that this node remembers or answers for.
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
