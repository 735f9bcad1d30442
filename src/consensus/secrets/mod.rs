//! Users' secrets, and the encryption of all secrets in the Raft log and its snapshots.
//!
//! The *cluster key* is kept in a file on each node, outside Raft, which records only its id. The
//! first node that needs a key generates one, stores it on a majority of the voters, and then
//! proposes its id; if several nodes do so, the first proposal wins. A key that Raft names is
//! therefore as durable as the log. Nodes that lack it fetch it from their peers.
//!
//! A node encrypts a value before it proposes it, so the state machine sees only ciphertexts. The
//! node that runs a call decrypts them, and caches the result until the function or a secret changes.
//!
//! | file | responsibility |
//! |---|---|
//! | `table` | the replicated secrets and key ids |
//! | `apply` | the commands of the state machine |
//! | `keyring` | the keys that this node has, and their files |
//! | `keys` | creating a key, and fetching it from peers |
//! | `settings` | the plain, stored and resolved forms of a function's settings |
//! | `local` | this node's replica of the table, and its decrypted functions |
//! | `migration` | encrypting the plaintext secrets of earlier releases |
//! | `handle` | the methods for the gateway and for calls |

mod apply;
mod error;
mod handle;
pub(super) mod keyring;
mod keys;
pub(super) mod local;
mod migration;
mod settings;
pub(super) mod table;
#[cfg(test)]
mod tests;

pub use error::SecretError;
pub use handle::PlainSecret;
