//! One UDP port for both planes, with a socket and so a buffer for each.
//!
//! | file | job |
//! |---|---|
//! | `steering.rs` | binds both sockets, and has the kernel give each packet to that of its plane |
//! | `sorting.rs` | passes on the packets that reach the wrong one all the same |

mod sorting;
mod steering;

pub(super) use sorting::SortingSocket;
pub(super) use steering::bind;
