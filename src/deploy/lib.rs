//! Deployment: turns an upload, a change of settings or a rollback into the next version of a
//! function, and commits it to the registry.
//!
//! | File | Purpose |
//! |---|---|
//! | `upload`, `versions` | The operations |
//! | `parameters`, `change` | Parsing the requested settings, and merging them with the current ones. Pure |
//! | `permissions`, `on_disconnect`, `reservations` | What the user and the cluster version allow |
//! | `actors` | What an actor function needs, and what its existing actors allow |
//! | `selected_actors` | Deleting the actors of a client that has died |
//! | `package`, `snapshots`, `pins` | Checking, creating and storing the blobs of a version |
//! | `foreign_toolchain` | The warning about a module from Faasm's toolchain. Pure |
//! | `commit` | Changing the registry |
//! | `error` | Errors and their codes |

mod actors;
mod change;
mod commit;
mod error;
mod foreign_toolchain;
mod on_disconnect;
mod package;
mod parameters;
mod permissions;
mod pins;
mod reservations;
mod selected_actors;
mod snapshots;
mod upload;
pub mod versions;

pub use change::ConfigChange;
pub use commit::{Committed, delete, delete_with_actors};
pub use error::{DeployError, SettingsError};
pub use package::check_module;
pub use parameters::{parse_call_memory, parse_cpus, parse_limits, parse_pins, parse_policy};
pub use permissions::check_pins;
pub use pins::UploadPins;
pub use selected_actors::SelectedActors;
pub use upload::{Deployed, check_upload, reconfigure, upload};
