//! One UDP port for both planes, with a separate socket, and therefore a separate buffer, for each.
//!
//! | file | purpose |
//! |---|---|
//! | `steering.rs` | binds both sockets, and makes the kernel steer each packet to its plane's socket |
//! | `sorting.rs` | forwards the packets that reach the wrong socket anyway |

mod sorting;
mod steering;

pub(super) use sorting::SortingSocket;
pub(super) use steering::bind;
