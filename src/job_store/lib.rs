//! Stores the checkpoints of MPI jobs as hidden values of their users' state, which provides
//! replication and the quota.
//!
//! This is shadow paging. A checkpoint has an *image* for each rank and one for the launcher. Images
//! consist of immutable *parts*, and become current when the job's *header* is replaced.
//!
//! Why this is safe:
//! - The header is written by compare-and-swap, and names the attempt that may write it. A new
//!   attempt claims it before it reads a checkpoint, so an earlier launcher can commit no other.
//! - A part's key has its attempt and round, and is never reused. A launcher deletes only parts up
//!   to its own round, and only those that the header which it has just written does not refer to.
//! - A job that continues a failed one has later attempts, and claims the header in the same way. Whoever
//!   deletes the images of a completed job first marks the header, so only one of the two succeeds.
//! - Each reference to a part has its checksum, so the header determines all bytes of a checkpoint.
//!
//! | File | Purpose |
//! |---|---|
//! | `header` | The header, and its fenced writes |
//! | `format` | The division of an image into parts, with deltas; pure |
//! | `images` | Copying images to spill files, and writing and reading their parts |
//! | `store` | The handle: listings, deletion and the quota |
//! | `values` | Reading and writing whole values |

mod error;
mod format;
mod header;
mod images;
mod store;
#[cfg(test)]
mod tests;
mod values;

pub use error::JobStoreError;
pub use format::{ImageBaseline, ImageEncoder, ImageIndex, RestoredSegment, SEGMENT_BYTES};
pub use header::{AttemptEnd, CheckpointRetention, JobHeader};
pub use images::{ImageSection, JobImages, StagedImage, byte_section};
pub use store::{JobStore, USAGE_DELAY};
pub use values::StoredJob;
