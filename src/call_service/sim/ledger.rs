//! A simulated call store: one shard's table of rows, linearizable for nodes that reach a majority.
//! Requests and responses can be delayed or lost.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::future::BoxFuture;
use rand::Rng;

use super::life::NodeLife;
use super::world::CallSimWorld;
use crate::clock;
use crate::id::{Name, NodeId};
use crate::records::{CallLedger, LedgerError};
use crate::rendezvous;
use crate::state::values::row_rules::{RowDecision, decide};
use crate::state::values::{ApplyFault, CallRows, FileId, ShardFileSystem};
use crate::wire::records::{CallRow, ListRows, RowAnswer, RowChange, RowRequest};

const AGAIN: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct SimRows {
    rows: CallRows,
    files: SimRowFiles,
    seq: u64,
}

impl SimRows {
    pub fn ask(&mut self, request: &RowRequest, body: &Bytes) -> (RowAnswer, Bytes) {
        let answer = loop {
            let known = self.rows.get(request.call).map(|stored| &stored.row);
            match decide(known, &request.op, body.len() as u64) {
                RowDecision::Answer(answer) => break answer,
                RowDecision::Change(change) => self.change(&change, body),
            }
        };
        let (places, skip) = self.rows.beside(request).unwrap_or_default();
        let pieces = places.iter().map(|place| {
            let mut piece = vec![0; place.len as usize];
            self.files.read(FileId::Rows(place.file), place.off, &mut piece).expect("it is read");
            piece
        });
        (answer, Bytes::from(pieces.collect::<Vec<_>>().concat()).slice(skip as usize..))
    }

    fn change(&mut self, change: &RowChange, body: &Bytes) {
        self.seq += 1;
        self.rows.apply(self.seq, change, body, &mut self.files).expect("it is applied");
    }
}

/// The files of the rows. Reading a missing or deleted file is a bug.
#[derive(Default)]
struct SimRowFiles(RefCell<HashMap<FileId, Vec<u8>>>);

impl ShardFileSystem for SimRowFiles {
    fn read(&self, file: FileId, off: u64, into: &mut [u8]) -> Result<(), ApplyFault> {
        into.copy_from_slice(&self.0.borrow()[&file][off as usize..][..into.len()]);
        Ok(())
    }

    fn write(&self, file: FileId, off: u64, bytes: &[u8]) -> Result<(), ApplyFault> {
        let mut files = self.0.borrow_mut();
        let file = files.entry(file).or_default();
        assert_eq!(file.len() as u64, off, "rows only append");
        file.extend_from_slice(bytes);
        Ok(())
    }

    fn doom(&mut self, file: FileId) {
        self.0.get_mut().remove(&file);
    }

    fn cut(&self, _: FileId, _: u64) -> Result<(), ApplyFault> {
        unreachable!("rows only append")
    }

    fn adopt(&mut self, _: FileId, _: FileId) -> Result<bool, ApplyFault> {
        Ok(false)
    }

    fn same(&self, one: FileId, other: FileId) -> bool {
        one == other
    }

    fn keep(&self, _: &[u8]) -> Option<u64> {
        None
    }
}

/// One process's client of the store.
pub struct SimLedger {
    pub world: Arc<CallSimWorld>,
    pub life: Arc<NodeLife>,
}

impl SimLedger {
    /// The latency of a message, or `None` if it is lost.
    fn passes(&self) -> Option<Duration> {
        let mut state = self.world.state();
        let reaches = state.sessions.reaches(&self.life);
        let lost = self.world.setup.faults && state.rng.random_range(0..20) == 0;
        let late = Duration::from_micros(state.rng.random_range(100..3_000));
        (reaches && !lost).then_some(late)
    }
}

impl CallLedger for SimLedger {
    fn ask(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(RowAnswer, Bytes), LedgerError>> {
        Box::pin(async move {
            while clock::now() < deadline {
                if let Some(late) = self.passes() {
                    tokio::time::sleep(late).await;
                    let answer = self.world.state().rows.ask(&request, &body);
                    if let Some(late) = self.passes() {
                        tokio::time::sleep(late).await;
                        return Ok(answer);
                    }
                }
                tokio::time::sleep(AGAIN).await;
            }
            Err(LedgerError::Unavailable("simulated".into()))
        })
    }

    fn deserted(&self, most: usize) -> BoxFuture<'_, Vec<CallRow>> {
        Box::pin(async move {
            let state = self.world.state();
            let (me, sessions) = (self.life.node, &state.sessions);
            if !sessions.reaches(&self.life) {
                return Vec::new();
            }
            let nodes: Vec<NodeId> = sessions.known(me).into_keys().collect();
            let is_mine = |call| {
                let weight = |node| rendezvous::call_weight(call, node);
                rendezvous::ranked(nodes.iter().copied(), weight).first() == Some(&me)
            };
            let is_over = |home, session| sessions.is_over(me, home, session);
            let all = state.rows.rows.deserted(clock::now_ms(), &is_over, usize::MAX);
            all.into_iter().filter(|row| is_mine(row.call)).take(most).collect()
        })
    }

    fn list(&self, list: ListRows, _: Instant) -> BoxFuture<'_, Result<Vec<CallRow>, LedgerError>> {
        Box::pin(async move { Ok(self.world.state().rows.rows.list(&list)) })
    }

    fn forget_user(&self, user: &Name, before_us: u64) {
        let rows = &mut self.world.state().rows;
        if let Some(change) = rows.rows.of_removed(user.as_str(), before_us) {
            rows.change(&change, &Bytes::new());
        }
    }
}
