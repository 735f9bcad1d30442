//! Root calls and what became of them, over the handles of [`crate::calls`] and [`crate::jobs`].
//!
//! A plain call is remembered in the memory of a few nodes. An *accepted* call has a row on the
//! disks of a majority. The row names the call's *home*, the node that answers for it, in a *term*.
//! Only the home of the current term can end the call. When the home's session is over, the owner
//! of the row takes the call.
//!
//! | file | its job |
//! |---|---|
//! | `request`, `invoker` | [`Invoker`] makes root calls for clients |
//! | `root`, `accepted`, `retries`, `attempt_log` | a root call on its home; an accepted one from its row to its end |
//! | `adoption`, [`schedules`], `cron` | calls that nobody answers for, or that are due |
//! | `removed_users` | what is deleted with a user |
//! | `lookup`, `listing`, [`follow`] | [`Records`] answers questions about any call, on any node |
//! | `stored`, `table`, `copies` | records, and those in memory |
//! | `ledger`, `row_bytes` | the client of rows and their encoding; [`crate::state::values::row_rules`] defines each request |

mod accepted;
mod adoption;
mod attempt_log;
mod copies;
mod cron;
pub mod follow;
mod invoker;
mod ledger;
mod listing;
mod lookup;
mod removed_users;
mod request;
mod retries;
mod root;
mod row_bytes;
pub mod schedules;
mod stored;
mod table;

use std::sync::Arc;

use bytes::Bytes;
use dashmap::DashMap;

pub use adoption::Adopter;
pub use copies::RecordCopies;
pub use invoker::Invoker;
pub use ledger::{CallLedger, LedgerError};
pub use request::{FinishedCall, InvokeRequest};
pub use stored::StoredRecord;

use crate::calls::Calls;
use crate::errno::{CallError, Errno};
use crate::id::CallId;
use crate::instance::EndReason;
use crate::jobs::Jobs;
use crate::wire::calls::{CallPhase, CallRecord, CallReply, CallRequest};
use ledger::RowClient;
use root::RootCall;

/// What a node knows of calls, and how it finds out the rest.
pub struct Records {
    /// Records of plain calls.
    pub copies: RecordCopies,
    calls: Arc<Calls>,
    jobs: Arc<Jobs>,
    rows: RowClient,
    /// The calls that this node answers for.
    roots: DashMap<CallId, Arc<RootCall>>,
}

impl Records {
    /// The records of these calls and jobs.
    pub fn new(calls: Arc<Calls>, jobs: Arc<Jobs>, ledger: Arc<dyn CallLedger>) -> Arc<Self> {
        let copies = RecordCopies::new(calls.node.clone());
        Arc::new(Self { copies, calls, jobs, rows: RowClient(ledger), roots: DashMap::new() })
    }

    /// Cancels a call and all below it. Returns its record if it had ended before; what it left
    /// running is cancelled all the same.
    pub async fn cancel(&self, call: CallId) -> Result<Option<CallRecord>, CallError> {
        if self.cancel_here(call) {
            return Ok(None);
        }
        let record = match self.record(call).await {
            Ok(record) if record.phase == CallPhase::Done => record,
            _ => {
                let answers = self.calls.node.ask_all(&CallRequest::Cancel(call)).await;
                if answers.iter().any(|(_, reply, _)| *reply == CallReply::Done) {
                    return Ok(None);
                }
                self.record(call).await?
            }
        };
        match record.parent {
            None => self.calls.cancel_tree(call),
            Some(_) => self.calls.cancel_branch(call),
        }
        if record.phase == CallPhase::Done {
            return Ok(Some(record));
        }
        if let Some((row, _)) = self.rows.get(call).await?
            && (row.is_over()
                || (!self.has_home(&row)
                    && self.rows.fail(&row, EndReason::Cancelled.error()).await?))
        {
            return Ok(None);
        }
        let home = record.home;
        let detail = format!("{home}, which answers for the call, does not answer; try again");
        Err(CallError::new(Errno::Unavailable, detail))
    }

    /// Cancels a call that this node answers for, made or runs. Returns whether it is one.
    pub fn cancel_here(&self, call: CallId) -> bool {
        let is_home = self.root(call).inspect(|root| root.cancel()).is_some();
        let depth = self.calls.read(|tree| {
            let spec = tree.live(call).map(|live| &live.spec).or_else(|| Some(tree.made(call)?.0));
            spec.map(|spec| spec.tree.depth)
        });
        match (depth, is_home) {
            (None, false) => return false,
            (None | Some(0), _) => self.calls.cancel_tree(call),
            (Some(_), _) => self.calls.cancel_branch(call),
        }
        true
    }

    /// Passes bytes to the stdin of a job, wherever it was launched; see [`Jobs::type_into`].
    pub async fn type_into(
        &self,
        job: CallId,
        at: u64,
        bytes: Bytes,
        last: bool,
    ) -> Result<u64, CallError> {
        let launcher = self.record(job).await?.home;
        self.jobs.type_into((job, launcher), at, bytes, last).await
    }

    /// Calls that wait or run on this node, or that it answers for wherever they run.
    pub fn living_here(&self) -> usize {
        let roots: Vec<CallId> = self.roots.iter().map(|root| *root.key()).collect();
        self.calls.read(|tree| {
            tree.hosted().len() + roots.iter().filter(|root| tree.live(**root).is_none()).count()
        })
    }

    fn root(&self, call: CallId) -> Option<Arc<RootCall>> {
        self.roots.get(&call).map(|root| root.clone())
    }
}
