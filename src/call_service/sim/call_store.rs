//! A simulated call store: one shard's table of rows, linearizable for nodes that reach a majority.
//! Requests and responses can be delayed or lost.

use std::cell::RefCell;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use faasm_records::{CallStore, CallStoreError};
use faasm_state::values::row_rules::{RowDecision, decide};
use faasm_state::values::{ApplyFault, CallRows, FileId, ShardFileSystem};
use faasm_types::id::{CallId, Name, NodeId};
use faasm_util::{clock, rendezvous};
use faasm_wire::calls::records::{CallRow, ListRows, RowChange, RowRequest, RowResponse};
use futures_util::future::BoxFuture;
use rand::Rng;

use super::process::SimNodeProcess;
use super::world::CallSimWorld;

const RETRY_DELAY: Duration = Duration::from_millis(20);

#[derive(Default)]
pub struct SimRows {
    rows: CallRows,
    files: SimRowFiles,
    seq: u64,
    /// Whether every response is lost, although its request is applied.
    pub loses_responses: bool,
}

impl SimRows {
    pub fn apply_request(&mut self, request: &RowRequest, body: &Bytes) -> (RowResponse, Bytes) {
        let response = loop {
            let known = self.rows.get(request.call).map(|stored| &stored.row);
            match decide(known, &request.op, body.len() as u64) {
                RowDecision::Respond(response) => break response,
                RowDecision::Change(change) => self.change(&change, body),
            }
        };
        let (places, skip) = self.rows.response_fragments(request).unwrap_or_default();
        let pieces = places.iter().map(|place| {
            let mut piece = vec![0; place.len as usize];
            self.files.read(FileId::Rows(place.file), place.off, &mut piece).expect("it is read");
            piece
        });
        (response, Bytes::from(pieces.collect::<Vec<_>>().concat()).slice(skip as usize..))
    }

    fn change(&mut self, change: &RowChange, body: &Bytes) {
        self.seq += 1;
        self.rows.apply(self.seq, change, (body, true), &mut self.files).expect("it is applied");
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

    fn schedule_removal(&mut self, file: FileId) {
        self.0.get_mut().remove(&file);
    }

    fn truncate(&self, _: FileId, _: u64) -> Result<(), ApplyFault> {
        unreachable!("rows only append")
    }

    fn is_missing(&self, file: FileId) -> bool {
        !self.0.borrow().contains_key(&file)
    }

    fn hard_link(&mut self, _: FileId, _: FileId) -> Result<bool, ApplyFault> {
        Ok(false)
    }

    fn is_same_file(&self, one: FileId, other: FileId) -> bool {
        one == other
    }

    fn retain_chunk(&self, _: &[u8]) -> Option<u64> {
        None
    }
}

/// One process's client of the store.
pub struct SimCallStore {
    pub world: Arc<CallSimWorld>,
    pub process: Arc<SimNodeProcess>,
}

impl SimCallStore {
    /// The latency of a message, or `None` if it is lost.
    fn message_latency(&self) -> Option<Duration> {
        let mut state = self.world.state();
        let reaches = state.sessions.has_quorum(&self.process);
        let lost = self.world.setup.faults && state.rng.random_range(0..20) == 0;
        let latency = Duration::from_micros(state.rng.random_range(100..3_000));
        (reaches && !lost).then_some(latency)
    }
}

impl CallStore for SimCallStore {
    fn request(
        &self,
        request: RowRequest,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(RowResponse, Bytes), CallStoreError>> {
        Box::pin(async move {
            while clock::now() < deadline {
                if let Some(latency) = self.message_latency() {
                    tokio::time::sleep(latency).await;
                    let response = self.world.state().rows.apply_request(&request, &body);
                    let is_lost = self.world.state().rows.loses_responses;
                    if let (Some(latency), false) = (self.message_latency(), is_lost) {
                        tokio::time::sleep(latency).await;
                        return Ok(response);
                    }
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
            Err(CallStoreError::Unavailable("simulated".into()))
        })
    }

    fn unassigned(&self, max: usize) -> BoxFuture<'_, Vec<CallRow>> {
        Box::pin(async move {
            let state = self.world.state();
            let (me, sessions) = (self.process.node, &state.sessions);
            if !sessions.has_quorum(&self.process) {
                return Vec::new();
            }
            let nodes: Vec<NodeId> = sessions.known(me).into_keys().collect();
            let is_mine = |call| {
                let weight = |node| rendezvous::call_weight(call, node);
                rendezvous::ranked(nodes.iter().copied(), weight).first() == Some(&me)
            };
            let is_over = |coordinator, session| sessions.is_over(me, coordinator, session);
            let all = state.rows.rows.orphaned(clock::now_ms(), &is_over, usize::MAX);
            all.into_iter().filter(|row| is_mine(row.call)).take(max).collect()
        })
    }

    /// Simulated clocks drift without bound, so none is ever confirmed for repairing schedules.
    fn served_schedules(&self, _: Option<(u64, CallId)>) -> BoxFuture<'_, Vec<CallRow>> {
        Box::pin(std::future::ready(Vec::new()))
    }

    fn list(
        &self,
        list: ListRows,
        _: Instant,
    ) -> BoxFuture<'_, Result<Vec<CallRow>, CallStoreError>> {
        Box::pin(async move { Ok(self.world.state().rows.rows.list(&list)) })
    }

    fn delete_user(&self, user: &Name, before_us: u64) {
        let rows = &mut self.world.state().rows;
        if let Some(change) = rows.rows.of_removed_user(user.as_str(), before_us) {
            rows.change(&change, &Bytes::new());
        }
    }
}
