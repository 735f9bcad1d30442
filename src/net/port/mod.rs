//! One UDP port for the control plane and all executors, with a separate socket, and therefore a
//! separate buffer, for each.
//!
//! | file | purpose |
//! |---|---|
//! | `steering.rs` | binds the sockets, and makes the kernel steer each packet to its plane's socket |
//! | `sorting.rs` | forwards the packets that reach the wrong socket anyway |
//! | `buffers.rs` | sizes the socket buffers |

mod buffers;
mod sorting;
mod steering;

pub(super) use buffers::{SOCKET_BUFFER_BYTES, buffer_warning, resize_buffers};
pub(super) use sorting::SortingSocket;
pub(super) use steering::bind;
