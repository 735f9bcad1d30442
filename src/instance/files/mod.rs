//! The file namespace of an instance: the file tree of its user or job, an in-memory `/tmp`, and
//! synthetic files in `/dev`, `/proc` and `/etc`.
//!
//! | file | responsibility |
//! |---|---|
//! | `source` | Mounting the trees on first use |
//! | `walk` | Path resolution |
//! | `space` | Operations on paths: open, create, remove, rename, link and list |
//! | `made` | Devices, and generated files that describe the instance |
//! | `ranks` | The files of an MPI rank |

pub mod made;
mod ranks;
mod source;
mod space;
#[cfg(test)]
mod tests;
mod walk;

pub use ranks::{RankFolder, shared};
pub use source::{FileSource, InstanceFiles};
pub use space::{FileSpace, OpenManner, OpenedPath, SpaceFile};
pub use walk::{FoundPlace, PathManner, PathStart, Place};
