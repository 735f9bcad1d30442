//! Headers and images, over an in-memory state.

use std::sync::Arc;

use bytes::Bytes;
use faasm_cipher::CipherKey;
use faasm_spill::SpillDirectory;
use faasm_state::fake::MemoryPrimary;
use faasm_types::id::{BlobHash, CallId};
use faasm_util::budget::ByteBudget;
use faasm_wire::function::FunctionEntry;
use faasm_wire::jobs::checkpoints::{CheckpointId, ImagePart};
use faasm_wire::state::WriteCondition;
use futures_util::TryStreamExt;

use crate::*;

fn job() -> StoredJob {
    StoredJob { global: MemoryPrimary::new(), user: "alice".into(), call: CallId(7) }
}

/// Successive images of one section.
struct ImageSeries {
    images: JobImages,
    baseline: Arc<ImageBaseline>,
    round: u32,
}

impl ImageSeries {
    fn new(key: Option<CipherKey>) -> Self {
        Self { images: JobImages { job: job(), key }, baseline: Arc::default(), round: 0 }
    }

    /// Stores an image and checks that it reads back. Returns its index and the bytes written.
    async fn save(&mut self, content: &[u8]) -> (ImagePart, u64) {
        let (dir, runtime) = (tempfile::tempdir().unwrap(), self.images.job.global.runtime());
        let spill = SpillDirectory::open(dir.path().join("spill"), 1 << 30, runtime).unwrap();
        self.round += 1;
        let id = CheckpointId { attempt: 0, round: self.round };
        let encoder = ImageEncoder::new(id, 0, self.images.key, self.baseline.clone());
        let (sections, used) =
            (vec![byte_section(content.to_vec().into())], ByteBudget::new(1 << 30));
        let staged = self.images.stage(encoder, sections, (&spill, &used)).await.unwrap();
        let saved = (staged.index, staged.bytes());
        self.baseline = staged.baseline.clone();
        self.images.store(staged).await.unwrap();
        assert!(self.load(saved.0).await.unwrap() == content, "image {} differs", self.round);
        saved
    }

    /// Replaces the baseline with that of a restored image, as a restart does.
    async fn restart_from(&mut self, index: ImagePart) {
        let index = self.images.index(index).await.unwrap();
        let mut segments = self.images.segments(&index, 0).unwrap();
        let mut baseline = ImageBaseline::default();
        while let Some(segment) = segments.try_next().await.unwrap() {
            baseline.add(0, &segment);
        }
        self.baseline = Arc::new(baseline);
    }

    async fn load(&self, index: ImagePart) -> Result<Bytes, JobStoreError> {
        self.images.bytes(&self.images.index(index).await?, 0).await
    }
}

#[tokio::test]
async fn an_image_writes_only_the_pages_that_changed_even_if_they_are_scattered() {
    let (mut series, mut memory) = (ImageSeries::new(None), vec![1; 4 * SEGMENT_BYTES]);
    memory.resize(6 * SEGMENT_BYTES, 0);
    let (_, first) = series.save(&memory).await;
    assert_eq!(first >> 12, 1024, "zeros take no space");
    memory[..4 * SEGMENT_BYTES].iter_mut().step_by(20 << 12).for_each(|byte| *byte = 2);
    assert_eq!(series.save(&memory).await.1 >> 12, 52);
    assert_eq!(series.save(&memory).await.1 >> 12, 0);
}

#[tokio::test]
async fn an_image_after_a_restart_reuses_the_bases_and_deltas_of_the_restored_one() {
    let (mut series, mut memory) = (ImageSeries::new(None), vec![1; 2 * SEGMENT_BYTES]);
    memory.resize(3 * SEGMENT_BYTES, 0);
    series.save(&memory).await;
    memory[0] = 2;
    let (index, _) = series.save(&memory).await;
    series.restart_from(index).await;
    let (index, unchanged) = series.save(&memory).await;
    assert_eq!(unchanged >> 12, 0);
    series.restart_from(index).await;
    memory[5 << 12] = 3;
    assert_eq!(series.save(&memory).await.1 >> 12, 2, "the new delta should include the old one");
}

#[tokio::test]
async fn images_follow_pages_that_are_cleared_reverted_and_cut_off() {
    let (mut series, mut memory) = (ImageSeries::new(None), vec![1; SEGMENT_BYTES + 50_000]);
    let tail = memory.len() - 9..memory.len();
    for (range, byte) in [(0..0, 1), (0..9000, 0), (0..9000, 1), (tail, 3), (0..900_000, 4)] {
        memory[range].fill(byte);
        series.save(&memory).await;
    }
    for content in [&memory[..5000], &memory[..], &[0; 5000], &[]] {
        series.save(content).await;
    }
}

#[tokio::test]
async fn every_changed_or_missing_part_is_detected_and_none_has_plaintext() {
    let mut series = ImageSeries::new(Some(CipherKey::generate()));
    let (index, _) = series.save(&b"hunter2!".repeat(140_000)).await;
    let job = &series.images.job;
    for part in series.images.parts(vec![index]).await.unwrap() {
        let key = || job.part_key(&part);
        let (_, stored) = job.read(key(), part.len.into()).await.unwrap().unwrap();
        assert!(!stored.windows(8).take(1000).any(|text| text == b"hunter2!"));
        let mut changed = stored.to_vec();
        changed[20] ^= 1;
        job.write(key(), changed.into(), WriteCondition::Any).await.unwrap();
        let corrupt = |reason| Some(JobStoreError::Corrupt(reason));
        assert_eq!(series.load(index).await.err(), corrupt("a part has the wrong checksum"));
        job.delete(key()).await.unwrap();
        assert_eq!(series.load(index).await.err(), corrupt("a part is missing"));
        job.write(key(), stored, WriteCondition::Any).await.unwrap();
    }
}

fn first_header() -> JobHeader {
    let (size, version, uploaded_ms, limits, options, settings, meta) = Default::default();
    let wasm = BlobHash([1; 32]);
    let entry = FunctionEntry { wasm, size, version, uploaded_ms, limits, options, settings, meta };
    JobHeader::new(0, &entry, entry.module())
}

#[tokio::test]
async fn an_attempt_cannot_commit_once_a_later_one_has_claimed_the_job() {
    let (job, first) = (job(), first_header());
    assert_eq!(job.claim(job.call, 0).await, Ok(None));
    job.create(&first).await.unwrap();
    job.update(&first).await.unwrap();
    let second = job.claim(job.call, 256).await.unwrap().unwrap();
    assert_eq!(job.update(&first).await, Err(JobStoreError::Superseded));
    assert_eq!(job.claim(job.call, 0).await, Err(JobStoreError::Superseded));
    assert!(job.create(&first).await.is_err());
    job.delete_header().await.unwrap();
    assert_eq!(job.update(&second).await, Err(JobStoreError::Superseded));
}

#[tokio::test]
async fn a_kept_checkpoint_is_either_continued_or_discarded() {
    let next = CallId(u128::MAX);
    let kept = JobHeader { retention: CheckpointRetention::Kept { since_ms: 1 }, ..first_header() };

    let continued = job();
    continued.create(&kept).await.unwrap();
    let header = continued.claim(next, 256).await.unwrap().unwrap();
    assert_eq!((header.owner, header.retention), (Some(next), CheckpointRetention::AfterFailure));
    assert_eq!(continued.mark_discarded(kept.attempt).await, Err(JobStoreError::Superseded));

    let discarded = job();
    discarded.create(&kept).await.unwrap();
    discarded.mark_discarded(kept.attempt).await.unwrap();
    assert_eq!(discarded.claim(next, 256).await, Err(JobStoreError::Discarded));
    discarded.delete_header().await.unwrap();
    assert_eq!(discarded.claim(next, 256).await, Err(JobStoreError::Discarded));
}

#[tokio::test]
async fn a_launcher_does_not_undo_a_request_to_keep_the_checkpoint() {
    let (job, header) = (job(), first_header());
    let raised = CheckpointRetention::AfterFailureOrCancellation;
    job.create(&header).await.unwrap();
    job.raise_retention(header.attempt, raised).await.unwrap();
    job.update(&header).await.unwrap();
    assert_eq!(job.header().await.unwrap().unwrap().retention, raised);
}
