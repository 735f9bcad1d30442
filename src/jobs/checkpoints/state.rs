//! The state of a job's checkpoints that its launcher shares with the handlers of requests.

use std::collections::HashMap;
use std::sync::OnceLock;

use faasm_calls::role::JobInterruption;
use faasm_cipher::CipherKey;
use faasm_types::id::NodeId;
use faasm_util::clock;
use faasm_wire::jobs::checkpoints::{CheckpointHistory, CheckpointReply, Departure, ImagePart};
use parking_lot::Mutex;

use super::schedule::CheckpointSchedule;
use crate::CheckpointOptions;

pub struct JobCheckpoints {
    pub(super) options: CheckpointOptions,
    pub history: Mutex<CheckpointHistory>,
    /// Set if the attempt ends although the job has neither completed nor failed.
    pub interruption: OnceLock<JobInterruption>,
    pub(super) schedule: Mutex<CheckpointSchedule>,
    pub(super) restored: OnceLock<RestoredImages>,
    /// The bytes of output that have arrived from each rank.
    printed: Mutex<HashMap<u32, u64>>,
}

/// The images from which the ranks of an attempt start.
pub(super) struct RestoredImages {
    pub attempt: u32,
    pub key: Option<CipherKey>,
    pub indexes: Vec<ImagePart>,
}

impl JobCheckpoints {
    pub fn new(options: CheckpointOptions) -> Self {
        let CheckpointOptions { every_ms, storage, .. } = options;
        let history = Mutex::new(CheckpointHistory { every_ms, storage, ..Default::default() });
        let schedule = Mutex::new(CheckpointSchedule::new(every_ms));
        let (interruption, restored, printed) = Default::default();
        Self { options, history, interruption, schedule, restored, printed }
    }

    /// Counts output that has been added to the job's.
    pub fn on_printed(&self, rank: u32, len: usize) {
        *self.printed.lock().entry(rank).or_default() += len as u64;
    }

    pub(super) fn has_output(&self, rank: u32, len: u64) -> bool {
        self.printed.lock().get(&rank).copied().unwrap_or(0) >= len
    }

    pub fn on_departure(&self, node: NodeId, departure: Departure) {
        self.schedule.lock().on_departure(node, departure, clock::now());
    }

    /// The reply is never `Done`: the job's row says when it is suspended.
    pub(super) fn suspend(&self, request: u64) -> CheckpointReply {
        let error = self.schedule.lock().suspend(request);
        error.map_or(CheckpointReply::Pending, CheckpointReply::Failed)
    }

    pub(super) fn save(&self, request: u64) -> CheckpointReply {
        match self.schedule.lock().save(request) {
            None => CheckpointReply::Pending,
            Some(Ok(())) => CheckpointReply::Done,
            Some(Err(error)) => CheckpointReply::Failed(error),
        }
    }

    pub(super) fn open(&self, attempt: u32, rank: u32) -> Option<CheckpointReply> {
        let images = self.restored.get().filter(|images| images.attempt == attempt)?;
        Some(CheckpointReply::Opened(images.key, *images.indexes.get(rank as usize)?))
    }
}
