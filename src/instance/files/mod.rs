//! The file namespace of an instance: the file tree of its user or job, an in-memory `/tmp`, and
//! synthetic files in `/dev`, `/proc`, `/etc` and `/usr/share/zoneinfo`.
//!
//! | file | responsibility |
//! |---|---|
//! | `source` | Mounting the trees on first use |
//! | `walk` | Path resolution |
//! | `namespace` | Operations on paths: open, create, remove, rename, link and list |
//! | `synthetic` | Devices, generated files and the time zone database |
//! | `overlay` | Combining the user's files with the synthetic ones |
//! | `ranks` | The files of an MPI rank |

mod namespace;
mod overlay;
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
