//! An actor that exercises `faasm::actor`. It notes each message that is not a command, and replies
//! with all its notes.

use std::time::Duration;

use faasm::Error;
use faasm::actor::{self, Actor, ActorRef, Message, Outcome, Upgradable};

#[derive(Default)]
struct Notes(Vec<String>);

fn check_handles() -> Outcome<()> {
    let other = ActorRef::sibling("other");
    assert_eq!(other.generation(), Err(Error::NotFound));
    assert_eq!(other.clone().must_exist().call("x")?.wait(), Err(Error::NotFound));
    let (first, second) = (other.call("a")?, other.call("b")?);
    assert_eq!((second.output()?, first.wait()?), (b"a b".to_vec(), 0));
    let call = *first;
    drop(first);
    assert_eq!(call.wait(), Err(Error::InvalidArgument));
    assert_eq!(other.call_once("key", "c")?.output()?, other.call_once("key", "c")?.output()?);
    assert_eq!(other.clone().at_generation(2).call("x")?.wait(), Err(Error::Stale));
    let failed = other.call([0xff])?;
    assert!(failed.wait()? == 1 && failed.output()?.starts_with(b"invalid utf-8"));
    assert_eq!((other.delete()?, other.delete()?), (true, false));
    Ok(ActorRef::sibling(actor::key()?).post("set alarm")?)
}

impl Actor for Notes {
    fn handle(&mut self, message: &Message) -> Outcome<Vec<u8>> {
        assert!(!message.is_cancelled());
        assert_eq!(std::io::stdin().read_line(&mut String::new())?, 0);
        assert_eq!(message.is_alarm(), message.data() == b"alarm");
        match message.text()? {
            "" => {}
            "handles" => check_handles()?,
            "set alarm" => actor::set_alarm(Duration::from_millis(1), "alarm")?,
            "secret" => return Ok(std::env::var("TOKEN")?.into()),
            "quit" => actor::clear_alarm().and(actor::delete_self())?,
            "panic" => panic!("discarded {:?}", std::mem::take(&mut self.0)),
            note => self.0.push(note.into()),
        }
        Ok(self.0.join(" ").into())
    }

    fn wake(&mut self) {
        self.0.push("woken".into());
    }
}

impl Upgradable for Notes {
    fn save(&self) -> Outcome<Vec<u8>> {
        Ok(self.0.join("+").into())
    }

    fn load(saved: &[u8]) -> Outcome<Self> {
        Ok(Self(vec![std::str::from_utf8(saved)?.into()]))
    }
}

faasm::actor!(Notes, upgradable);
