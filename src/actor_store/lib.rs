//! The stored form of actors. Each actor is one hidden value in the state, which replicates it,
//! counts it towards its user's quota, and deletes it with its user.
//!
//! ```text
//! value = header  checkpoint (records)  log (records)
//! ```
//!
//! Every write is one compare-and-set on the value's version, so a node that claims an actor fences
//! all later writes of its previous owner. A commit appends to the log, and a checkpoint replaces
//! the value. This crate neither interprets records nor decides who may own an actor.
//!
//! The methods of [`ActorStore`] have their own deadlines, and need a runtime with timers.
//!
//! | File | Responsibility |
//! |---|---|
//! | `header`, `record` | The format, and the encryption of records. Pure |
//! | `store`, `stored` | The handle, and one revision of an actor |
//! | `read`, `write` | Streaming records from and to the state |
//! | `pins` | Binding actors to function versions, and finding unused versions |
//! | `list` | Listings |
//! | `cut` | Preserving all actors as of one instant, for backups |
//! | `transfer` | Export and import, for backups |
//! | `cluster` | What the store needs from the other components |

mod cluster;
mod cut;
mod error;
mod header;
mod list;
mod pins;
mod read;
mod record;
mod store;
mod stored;
#[cfg(test)]
mod tests;
mod transfer;
mod write;

pub use error::ActorStoreError;
pub use list::{ActorPage, ActorScope};
pub use pins::{ActorCode, VersionWitnesses};
pub use read::{RecordReader, StoredFragments};
pub use record::{ActorRecord, RecordKind};
pub use store::ActorStore;
pub use stored::{DELETED_GENERATION, StoredActor};
pub use transfer::{ActorExport, ActorImport, ActorManifest};
pub use write::CheckpointWriter;
