//! Operations on many entries at once, such as copying a directory or unpacking an archive.
//!
//! | File | Responsibility |
//! |---|---|
//! | `plan`, `commit` | Changes that are checked first and applied afterwards |
//! | `walk`, `time_slice` | Visiting a large directory without holding up other tasks |

mod commit;
mod plan;
mod time_slice;
mod walk;

pub use commit::{DIRECTORY_MODE, MAX_RECORD_CHANGES, PlanCommit, temporary_name};
pub use plan::{
    DirIndex, EntryMetadata, PathLookup, PlanLocation, PlanNode, PlannedLeaf, TOP, TreePlan,
    check_target,
};
pub use time_slice::TimeSlice;
pub use walk::{TreeWalk, WalkedEntry};
