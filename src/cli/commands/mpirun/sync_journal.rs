//! What `--in-place` has to exchange again when a job's files roll back to a checkpoint. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use faasm_api::checkpoints::{CheckpointView, CheckpointsView};

/// How long after its event a commit may appear in the job's record: the timeout of a write.
const MAX_COMMIT_DELAY: Duration = Duration::from_secs(20);

#[derive(Default)]
pub struct SyncJournal {
    attempt: Option<u32>,
    restarts: u32,
    /// The number of the last checkpoint in the latest record, and when that record was requested.
    seen: Option<(u32, Instant)>,
    /// The local changes that a rollback may undo.
    uploads: BTreeMap<PathBuf, JournalUpload>,
    /// The files whose local version came from the ranks.
    pub downloads: BTreeSet<PathBuf>,
}

struct JournalUpload {
    completed_at: Instant,
    /// The numbers of the last checkpoints that were seen right before and right after it.
    before: u32,
    after: Option<u32>,
    is_overwritten: bool,
}

impl SyncJournal {
    /// Records that a local change or removal was sent to the job.
    pub fn record_upload(&mut self, path: &Path, now: Instant) {
        self.downloads.remove(path);
        let before = self.seen.map_or(0, |(number, _)| number);
        let upload =
            JournalUpload { completed_at: now, before, after: None, is_overwritten: false };
        self.uploads.insert(path.to_owned(), upload);
    }

    /// Records that the ranks' version has replaced a local file.
    pub fn record_download(&mut self, path: &Path) {
        self.uploads.remove(path);
        self.downloads.insert(path.to_owned());
    }

    /// Records that the ranks have changed a file that is too large to download. Its upload is then
    /// repeated only after a rollback that has certainly undone both changes.
    pub fn record_overwrite(&mut self, path: &Path) {
        if let Some(upload) = self.uploads.get_mut(path) {
            upload.is_overwritten = true;
        }
    }

    /// Forgets the uploads that a checkpoint includes. If the job has restarted, returns the others,
    /// until [`Self::acknowledge`] is called.
    pub fn lost_uploads(
        &mut self,
        history: &CheckpointsView,
        requested: Instant,
    ) -> Option<Vec<PathBuf>> {
        let has_restarted = history.attempt != self.attempt;
        // A checkpoint of a later attempt lacks the uploads that have yet to be repeated.
        let restart = history.events.iter().rfind(|event| event.kind == "restarted");
        let checkpoint = match history.restarts.wrapping_sub(self.restarts) {
            0 => history.last,
            1 => restart.and_then(|event| event.checkpoint),
            _ => None,
        };
        let number = history.last.map_or(0, |last| last.number);
        let saved = checkpoint.map_or(0, |it| it.number);
        let taken_after = checkpoint.and_then(|it| self.earliest_capture(history, it));
        self.uploads.retain(|_, upload| {
            // The next checkpoint may have been taken before the upload, but not the one after it.
            saved < *upload.after.get_or_insert(number) + 2
                && taken_after.is_none_or(|it| it < upload.completed_at)
                && (!upload.is_overwritten || saved <= upload.before)
        });
        self.seen = Some((number, requested));
        has_restarted.then(|| self.uploads.keys().cloned().collect())
    }

    /// Records that the lost uploads have been repeated.
    pub fn acknowledge(&mut self, history: &CheckpointsView) {
        (self.attempt, self.restarts) = (history.attempt, history.restarts);
    }

    /// The earliest time at which a checkpoint can have been taken, if it is new. It does not
    /// depend on the difference between the clocks of this machine and the cluster.
    fn earliest_capture(&self, history: &CheckpointsView, last: CheckpointView) -> Option<Instant> {
        let (_, absent_at) = self.seen.filter(|(number, _)| *number < last.number)?;
        let commit = history.events.iter().find(|event| event.checkpoint == Some(last));
        let storing = Duration::from_millis(commit?.at_ms.checked_sub(last.taken_ms)?);
        absent_at.checked_sub(storing + MAX_COMMIT_DELAY)
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::checkpoints::CheckpointEventView;

    use super::*;

    /// The job last restarted from checkpoint `number`, which took 5 s to store.
    fn history(restarts: u32, number: u32) -> CheckpointsView {
        let last = Some(CheckpointView { number, ..CheckpointView::default() });
        let event = |kind: &str| CheckpointEventView {
            at_ms: 5000,
            kind: kind.into(),
            checkpoint: last,
            ..Default::default()
        };
        let events = vec![event("committed"), event("restarted")];
        CheckpointsView { attempt: Some(restarts), restarts, last, events, ..Default::default() }
    }

    #[test]
    fn checkpoints_after_a_restart_do_not_include_a_lost_upload() {
        let (mut journal, now) = (SyncJournal::default(), Instant::now());
        journal.acknowledge(&history(0, 1));
        journal.record_upload(Path::new("lost"), now);
        assert_eq!(journal.lost_uploads(&history(0, 1), now), None);
        let later = CheckpointsView { last: history(1, 5).last, ..history(1, 1) };
        assert_eq!(journal.lost_uploads(&later, now), Some(vec!["lost".into()]));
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
    fn an_overwritten_upload_is_repeated_only_if_no_checkpoint_can_have_it() {
        for (restored, lost) in [(1, vec![PathBuf::from("grown")]), (2, Vec::new())] {
            let (mut journal, now) = (SyncJournal::default(), Instant::now());
            journal.acknowledge(&history(0, 1));
            assert_eq!(journal.lost_uploads(&history(0, 1), now), None);
            journal.record_upload(Path::new("grown"), now);
            journal.record_overwrite(Path::new("grown"));
            assert_eq!(journal.lost_uploads(&history(1, restored), now), Some(lost));
        }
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
