//! Writes and reads images. A new image is first copied to spill files, so that its rank does not
//! wait for the network. Hashing and encryption run on blocking threads.

use std::sync::Arc;

use bytes::Bytes;
use faasm_cipher::CipherKey;
use faasm_spill::{SpillDirectory, SpillFile};
use faasm_util::budget::ByteBudget;
use faasm_wire::jobs::checkpoints::{CheckpointError, ImagePart};
use faasm_wire::state::WriteCondition;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};

use crate::error::JobStoreError;
use crate::format::{
    EncodedPart, ImageBaseline, ImageEncoder, ImageIndex, ImageSegment, RestoredSegment,
    SEGMENT_BYTES, decode_part,
};
use crate::values::StoredJob;

/// The parts of one image that are transferred at once, each of which is in memory.
const CONCURRENT_PARTS: usize = 4;

/// Yields the segments of a section, each of at most [`SEGMENT_BYTES`]. It may block.
pub type ImageSection = Box<dyn Iterator<Item = Result<Bytes, CheckpointError>> + Send>;

pub fn byte_section(mut bytes: Bytes) -> ImageSection {
    Box::new(std::iter::from_fn(move || {
        (!bytes.is_empty()).then(|| Ok(bytes.split_to(bytes.len().min(SEGMENT_BYTES))))
    }))
}

/// An image whose new parts are in spill files.
pub struct StagedImage {
    pub index: ImagePart,
    pub baseline: Arc<ImageBaseline>,
    parts: Vec<(ImagePart, SpillFile)>,
}

impl StagedImage {
    /// The size of the new parts.
    pub fn bytes(&self) -> u64 {
        self.parts.iter().map(|(part, _)| u64::from(part.len)).sum()
    }
}

/// The images of one job. Cheap to clone.
#[derive(Clone)]
pub struct JobImages {
    pub job: StoredJob,
    pub key: Option<CipherKey>,
}

impl JobImages {
    /// Copies an image. `spilled` counts its user's spill files.
    pub async fn stage(
        &self,
        mut encoder: ImageEncoder,
        sections: Vec<ImageSection>,
        (spill, spilled): (&SpillDirectory, &Arc<ByteBudget>),
    ) -> Result<StagedImage, CheckpointError> {
        let write = |(part, bytes): EncodedPart| async move {
            let file = spill.write(spilled, bytes).await;
            file.map(|file| (part, file)).map_err(|error| CheckpointError(error.to_string()))
        };
        let mut parts = Vec::new();
        for mut section in sections {
            encoder.begin_section();
            loop {
                let next = self.blocking(move || {
                    let part = section.find_map(|it| it.map(|it| encoder.add(&it)).transpose());
                    (encoder, section, part)
                });
                let part;
                (encoder, section, part) = next.await?;
                let Some(part) = part else { break };
                parts.push(write(part?).await?);
            }
        }
        let ((index, bytes), baseline) = self.blocking(move || encoder.finish()).await?;
        parts.push(write((index, bytes)).await?);
        Ok(StagedImage { index, baseline: Arc::new(baseline), parts })
    }

    /// Writes the new parts of an image to the state.
    pub async fn store(&self, image: StagedImage) -> Result<(), JobStoreError> {
        let writes = stream::iter(image.parts).map(|(part, file)| async move {
            let failed = |error| JobStoreError::Unavailable(format!("a spill file: {error}"));
            let bytes = Arc::new(file).read().await.map_err(failed)?;
            // A copy that the local disk has damaged must not replace a good checkpoint.
            let verified = self.blocking(move || decode_part((part, bytes), None)).await?;
            let bytes = verified.map_err(|_| failed(std::io::ErrorKind::InvalidData.into()))?;
            Ok(self.job.write(self.job.part_key(&part), bytes, WriteCondition::Any).await?)
        });
        writes.buffer_unordered(CONCURRENT_PARTS).boxed().try_collect().await
    }

    pub async fn index(&self, part: ImagePart) -> Result<ImageIndex, JobStoreError> {
        ImageIndex::decode(&self.read_part(part).await?)
    }

    /// Lists the parts of the images that have these indexes, including the indexes.
    pub async fn parts(&self, indexes: Vec<ImagePart>) -> Result<Vec<ImagePart>, JobStoreError> {
        let lists = stream::iter(indexes).map(|part| async move {
            Ok(self.index(part).await?.parts().chain([part]).collect::<Vec<_>>())
        });
        lists.buffer_unordered(CONCURRENT_PARTS).boxed().try_concat().await
    }

    /// Reads the segments of a section, in order.
    pub fn segments(
        &self,
        index: &ImageIndex,
        section: usize,
    ) -> Result<BoxStream<'static, Result<RestoredSegment, JobStoreError>>, JobStoreError> {
        let (images, segments) = (self.clone(), index.section(section)?.to_vec());
        let reads = stream::iter(segments).map(move |it| images.clone().read_segment(it));
        Ok(reads.buffered(CONCURRENT_PARTS).boxed())
    }

    /// Reads a [`byte_section`].
    pub async fn bytes(&self, index: &ImageIndex, section: usize) -> Result<Bytes, JobStoreError> {
        let (mut segments, mut bytes) = (self.segments(index, section)?, Vec::new());
        while let Some(segment) = segments.try_next().await? {
            bytes.extend_from_slice(&segment.bytes);
        }
        Ok(bytes.into())
    }

    async fn read_segment(self, segment: ImageSegment) -> Result<RestoredSegment, JobStoreError> {
        let mut contents = Vec::new();
        for part in segment.parts() {
            contents.push(self.read_part(part).await?);
        }
        self.blocking(move || segment.restore(&contents)).await?
    }

    async fn read_part(&self, part: ImagePart) -> Result<Bytes, JobStoreError> {
        let found = self.job.read(self.job.part_key(&part), part.len.into()).await?;
        let ((_, bytes), key) =
            (found.ok_or(JobStoreError::Corrupt("a part is missing"))?, self.key);
        self.blocking(move || decode_part((part, bytes), key)).await?
    }

    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, JobStoreError> {
        let done = self.job.global.runtime().spawn_blocking(work).await;
        done.map_err(|error| JobStoreError::Unavailable(error.to_string()))
    }
}
