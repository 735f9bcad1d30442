//! What `--in-place` has to exchange again when a job's files roll back to a checkpoint. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use faasm_api::checkpoints::CheckpointsView;

/// How long after its event a commit may appear in the job's record: the timeout of a write.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct SyncJournal {
    attempt: Option<u32>,
    /// The number of the last checkpoint in the latest record, and when that record was requested.
    seen: Option<(u32, Instant)>,
    /// The local changes that a rollback may undo, each with the time when it was complete and the
    /// number of the last checkpoint that was seen right after it.
    uploads: BTreeMap<PathBuf, (Instant, Option<u32>)>,
    /// The files whose local version came from the ranks.
    pub downloads: BTreeSet<PathBuf>,
}

impl SyncJournal {
    /// Records that a local change or removal was sent to the job.
    pub fn record_upload(&mut self, path: &Path, now: Instant) {
        self.downloads.remove(path);
        self.uploads.insert(path.to_owned(), (now, None));
    }

    /// Records that the ranks' version has replaced a local file.
    pub fn record_download(&mut self, path: &Path) {
        self.forget_upload(path);
        self.downloads.insert(path.to_owned());
    }

    /// Records that the ranks have overwritten a local change.
    pub fn forget_upload(&mut self, path: &Path) {
        self.uploads.remove(path);
    }

    /// Forgets the uploads that a checkpoint includes. If the job has restarted, returns the others,
    /// until [`Self::acknowledge`] is called.
    pub fn lost_uploads(
        &mut self,
        history: &CheckpointsView,
        requested: Instant,
    ) -> Option<Vec<PathBuf>> {
        let number = history.last.map_or(0, |last| last.number);
        let taken_after = self.earliest_capture(history);
        self.uploads.retain(|_, (at, seen)| {
            // The next checkpoint may have been taken before the upload, but not the one after it.
            number < *seen.get_or_insert(number) + 2 && taken_after.is_none_or(|it| it < *at)
        });
        self.seen = Some((number, requested));
        (history.attempt != self.attempt).then(|| self.uploads.keys().cloned().collect())
    }

    /// Records that the lost uploads have been repeated.
    pub fn acknowledge(&mut self, history: &CheckpointsView) {
        self.attempt = history.attempt;
    }

    /// The earliest time at which the last checkpoint can have been taken, if it is new. It does not
    /// depend on the difference between the clocks of this machine and the cluster.
    fn earliest_capture(&self, history: &CheckpointsView) -> Option<Instant> {
        let last = history.last?;
        let (_, absent_at) = self.seen.filter(|(number, _)| *number < last.number)?;
        let commit = history.events.iter().find(|event| event.checkpoint == Some(last));
        let storing = Duration::from_millis(commit?.at_ms.checked_sub(last.taken_ms)?);
        absent_at.checked_sub(storing + MAX_COMMIT_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::checkpoints::{CheckpointEventView, CheckpointView};

    use super::*;

    /// The last checkpoint took 5 s to store.
    fn history(attempt: u32, number: u32) -> CheckpointsView {
        let last = Some(CheckpointView { number, ..CheckpointView::default() });
        let events =
            vec![CheckpointEventView { at_ms: 5000, checkpoint: last, ..Default::default() }];
        CheckpointsView { attempt: Some(attempt), last, events, ..CheckpointsView::default() }
    }

    #[test]
    fn an_upload_is_repeated_unless_a_checkpoint_has_it_or_the_ranks_replaced_it() {
        let (mut journal, now) = (SyncJournal::default(), Instant::now());
        journal.acknowledge(&history(0, 0));
        for (number, name) in (1..).zip(["saved", "recent", "replaced"]) {
            journal.record_upload(Path::new(name), now);
            assert_eq!(journal.lost_uploads(&history(0, number), now), None);
        }
        journal.record_download(Path::new("replaced"));
        assert_eq!(journal.lost_uploads(&history(1, 3), now), Some(vec!["recent".into()]));
    }

    #[test]
    fn a_single_checkpoint_includes_the_uploads_that_were_certainly_earlier() {
        let (mut journal, start) = (SyncJournal::default(), Instant::now());
        let at = |seconds| start + Duration::from_secs(seconds);
        journal.acknowledge(&history(0, 0));
        journal.record_upload(Path::new("old"), at(74));
        journal.record_upload(Path::new("recent"), at(76));
        assert_eq!(journal.lost_uploads(&history(0, 0), at(100)), None);
        assert_eq!(journal.lost_uploads(&history(1, 1), at(9000)), Some(vec!["recent".into()]));
    }
}
