//! Makes a data directory that of a cluster member, before the node starts.
//!
//! | File | Responsibility |
//! |---|---|
//! | `create`, `join` | The first node of a cluster, and every later one |
//! | `formation`, `waiting` | The unattended choice between the two |
//! | `listen`, `membership` | The node's addresses, and their changes |
//! | `directory`, `atomic_file` | The files from which the node restarts |
//! | `worker` | The directory of a worker node |
//! | `new_files` | Which existing files a setup may replace |

mod atomic_file;
mod create;
mod directory;
mod error;
mod formation;
mod join;
mod listen;
mod membership;
mod new_files;
mod waiting;
mod worker;

pub use self::atomic_file::{write_atomically, write_secret};
pub use self::create::create_cluster;
pub use self::directory::NodeDirectory;
pub use self::error::SetupError;
pub use self::formation::{Formation, form};
pub use self::join::{JoinArguments, MemberAccess, MemberClient, join};
pub use self::listen::{
    ListenAddresses, NodeBindings, OtherNode, probe_tcp, socket_address, wait_until_free,
};
pub use self::membership::Membership;
pub(crate) use self::membership::track_peers;
pub use self::new_files::SetupRecord;
pub use self::worker::WorkerDirectory;
