//! The file namespace of an instance: the file tree of its user or job, an in-memory `/tmp`, and
//! synthetic files in `/dev`, `/proc` and `/etc`.
//!
//! | file | responsibility |
//! |---|---|
//! | `source` | Mounting the trees on first use |
//! | `walk` | Path resolution |
//! | `namespace` | Operations on paths: open, create, remove, rename, link and list |
//! | `synthetic` | Devices, and generated files that describe the instance |
//! | `ranks` | The files of an MPI rank |

mod namespace;
mod ranks;
mod source;
pub mod synthetic;
#[cfg(test)]
mod tests;
mod walk;

pub use namespace::{FileNamespace, OpenFlags, OpenedPath, RegularFile};
pub use ranks::{PrivateRankFiles, mount_shared};
pub use source::{FileSource, InstanceFiles};
pub use walk::{InodeRef, PathMode, PathStart, ResolvedPath};
