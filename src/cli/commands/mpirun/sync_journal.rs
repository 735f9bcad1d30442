//! What `--in-place` has to exchange again when a job's files roll back to a checkpoint. Pure.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use faasm_api::checkpoints::CheckpointsView;

#[derive(Default)]
pub struct SyncJournal {
    attempt: Option<u32>,
    /// The local changes that a rollback may undo, each with the number of the last checkpoint that
    /// was seen right after it.
    uploads: BTreeMap<PathBuf, Option<u32>>,
    /// The files whose local version came from the ranks.
    pub downloads: BTreeSet<PathBuf>,
}

impl SyncJournal {
    /// Records that a local change or removal was sent to the job.
    pub fn record_upload(&mut self, path: &Path) {
        self.downloads.remove(path);
        self.uploads.insert(path.to_owned(), None);
    }

    /// Records that the ranks' version has replaced a local file.
    pub fn record_download(&mut self, path: &Path) {
        self.uploads.remove(path);
        self.downloads.insert(path.to_owned());
    }

    /// If the job has restarted, returns the paths to send again. Call [`Self::advance`] afterwards.
    pub fn lost_uploads(&self, history: &CheckpointsView) -> Option<Vec<PathBuf>> {
        (history.attempt != self.attempt).then(|| self.uploads.keys().cloned().collect())
    }

    /// Forgets the uploads that a checkpoint includes.
    pub fn advance(&mut self, history: &CheckpointsView) {
        let number = history.last.map_or(0, |last| last.number);
        // The next checkpoint may have been taken before the upload, but not the one after it.
        self.uploads.retain(|_, seen| number < *seen.get_or_insert(number) + 2);
        self.attempt = history.attempt;
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::checkpoints::CheckpointView;

    use super::*;

    fn history(attempt: u32, number: u32) -> CheckpointsView {
        let last = Some(CheckpointView { number, ..CheckpointView::default() });
        CheckpointsView { attempt: Some(attempt), last, ..CheckpointsView::default() }
    }

    #[test]
    fn an_upload_is_repeated_unless_a_checkpoint_has_it_or_the_ranks_replaced_it() {
        let mut journal = SyncJournal::default();
        for (number, name) in (1..).zip(["saved", "recent", "replaced"]) {
            journal.record_upload(Path::new(name));
            journal.advance(&history(0, number));
        }
        journal.record_download(Path::new("replaced"));
        assert_eq!(journal.lost_uploads(&history(0, 3)), None);
        assert_eq!(journal.lost_uploads(&history(1, 3)), Some(vec!["recent".into()]));
    }
}
