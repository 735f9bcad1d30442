//! The launcher's image: what a job has besides its ranks, and where their images are.

use bytes::Bytes;
use faasm_job_store::{ImageSection, JobHeader, JobImages, JobStoreError, byte_section};
use faasm_wire::jobs::checkpoints::ImagePart;
use rkyv::{Archive, Deserialize, Serialize};

use crate::SavedJobRun;

/// The writer of the launcher's parts, which is not a rank.
pub const LAUNCHER: u32 = u32::MAX;

#[derive(Archive, Serialize, Deserialize)]
enum JobManifest {
    V1 { ranks: Vec<ImagePart>, run: SavedJobRun },
}

pub struct LauncherImage {
    /// The index of each rank's image.
    pub ranks: Vec<ImagePart>,
    pub run: SavedJobRun,
    pub log: Bytes,
    pub files: Bytes,
}

impl LauncherImage {
    /// The log and the files have their own sections, because they mostly grow at the end.
    pub fn into_sections(self) -> Vec<ImageSection> {
        let Self { ranks, run, log, files } = self;
        let manifest = Bytes::from_owner(faasm_wire::encode(&JobManifest::V1 { ranks, run }));
        [manifest, log, files].map(byte_section).into()
    }

    /// Reads the image of the last checkpoint, if there is one.
    pub async fn load(
        images: &JobImages,
        header: &JobHeader,
    ) -> Result<Option<Self>, JobStoreError> {
        let Some(index) = header.checkpoint else { return Ok(None) };
        let index = images.index(index).await?;
        let section = |number| images.bytes(&index, number);
        let (manifest, log, files) = tokio::try_join!(section(0), section(1), section(2))?;
        match faasm_wire::decode("job manifest", &manifest) {
            Ok(JobManifest::V1 { ranks, run }) if ranks.len() == header.layout.len() => {
                Ok(Some(Self { ranks, run, log, files }))
            }
            _ => Err(JobStoreError::Corrupt("its manifest is malformed")),
        }
    }
}
