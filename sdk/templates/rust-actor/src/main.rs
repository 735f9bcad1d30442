//! Each key has its own `Counter`, which survives the loss of a node. Send it a message with
//! `faasm invoke {{name}} --actor KEY`. `cargo doc --open` documents the `faasm` crate.

use faasm::actor::{self, Actor, Message, Outcome, Upgradable};

#[derive(Default)]
struct Counter {
    count: u64,
}

impl Actor for Counter {
    fn handle(&mut self, message: &Message) -> Outcome<Vec<u8>> {
        // Standard output goes to the message's log.
        println!("{} received {} bytes", actor::key()?, message.data().len());
        self.count += 1;
        Ok(format!("{}\n", self.count).into())
    }
}

// `faasm actors upgrade` passes what the old code saves to the new code.
impl Upgradable for Counter {
    fn save(&self) -> Outcome<Vec<u8>> {
        Ok(self.count.to_le_bytes().into())
    }

    fn load(saved: &[u8]) -> Outcome<Self> {
        Ok(Self { count: u64::from_le_bytes(saved.try_into()?) })
    }
}

faasm::actor!(Counter, upgradable);
