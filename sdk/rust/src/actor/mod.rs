//! Actors: instances that keep their variables from one message to the next.
//!
//! Upload the program with `--actor durable` or `--actor volatile`. Any function can then send it
//! messages through an [`ActorRef`].
//!
//! ```
//! use faasm::actor::{Actor, Message, Outcome};
//!
//! #[derive(Default)]
//! struct Counter {
//!     total: u64,
//! }
//!
//! impl Actor for Counter {
//!     fn handle(&mut self, _: &Message) -> Outcome<Vec<u8>> {
//!         self.total += 1;
//!         Ok(self.total.to_string().into())
//!     }
//! }
//!
//! faasm::actor!(Counter);
//! ```

mod environment;
#[doc(hidden)]
pub mod exports;
mod handler;
mod sending;

pub use handler::{clear_alarm, delete_self, key, set_alarm, Actor, Message, Outcome, Upgradable};
pub use sending::{ActorRef, Reply};
