//! State as guests use it: real instances over a local tier, which has a global tier in memory.

use std::sync::{Arc, mpsc};

use faasm::errno::Errno;
use faasm::id::{CallId, Name};
use faasm::instance::{CallControl, TaskOutcome, TerminationReason};
use faasm::state::access::{
    MissingValue, PullScope, PushContent, StateHost, StateProvider, ValuePart, ValueWriteScope,
};
use faasm::state::local::LocalTier;
use faasm::wire::state::shards::StateKey;
use faasm_testkit::global_tier::Memory;
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::instances::{InstancePool, main_call};
use faasm_testkit::wait::{LOCAL_TIMEOUT, wait_until};

/// One node.
struct World {
    pool: InstancePool,
    memory: Arc<Memory>,
    local: LocalTier,
}

impl World {
    fn new(instances: usize) -> Self {
        let (pool, memory) = (InstancePool::new(instances), Memory::new());
        let local = pool.local_tier(memory.clone());
        Self { pool, memory, local }
    }

    fn start(&self, user: &str, module: &str, args: &[&str]) -> Started {
        let mut entry = self.pool.register(guest_bytes(module));
        entry.limits.log = 64 << 10;
        let (call, state) = (main_call(user, entry, args), Arc::new(self.local.clone()));
        let (control, outcome) = self.pool.start(call, |task| task.state = Some(state));
        Started { control, outcome }
    }

    #[track_caller]
    fn succeeds(&self, module: &str, args: &[&str]) {
        self.start("tester", module, args).succeeds();
    }

    /// The state as another call on this node sees it.
    fn host(&self) -> Arc<dyn StateHost> {
        self.local.open(CallId::random(), &Name::new("tester").expect("a name"))
    }
}

struct Started {
    control: Arc<CallControl>,
    outcome: mpsc::Receiver<TaskOutcome>,
}

impl Started {
    fn wait(self) -> TaskOutcome {
        self.outcome.recv_timeout(LOCAL_TIMEOUT).expect("the call should complete")
    }

    #[track_caller]
    fn succeeds(self) {
        let outcome = self.wait();
        let log = String::from_utf8_lossy(&outcome.log);
        assert_eq!(outcome.result, Ok(0), "{log}");
    }
}

fn key(name: &str) -> StateKey {
    StateKey { user: "tester".into(), key: name.into() }
}

#[test]
fn every_state_function_behaves_as_documented() {
    let world = World::new(4);
    world.succeeds("state", &["values"]);
    world.succeeds("state", &["locks"]);
    world.succeeds("state", &["heap"]);
    assert!(world.memory.bytes(&key("made")).is_none());
}

#[test]
fn values_may_be_larger_than_an_instance() {
    let world = World::new(4);
    world.succeeds("state", &["large"]);
    let mut moved = world.memory.moved();
    moved.0 %= 4096;
    assert_eq!(moved, (0, 4096), "more than one chunk was pushed");
    assert_eq!(world.local.residency(&key("large")).map(|(_, mapped)| mapped), Some(false));
}

#[test]
fn existing_functions_use_state_unchanged() {
    let world = World::new(4);
    world.succeeds("faasm_values", &[]);
    world.succeeds("faasm_state", &[]);
    assert_eq!(world.memory.bytes(&key("key")).as_deref(), Some(&[1, 2, 3, 4][..]));
}

#[test]
fn instances_see_each_others_writes_without_a_host_call() {
    let world = World::new(4);
    let sides = ["a", "b"].map(|side| world.start("tester", "state", &["share", side]));
    sides.into_iter().for_each(Started::succeeds);
    let requests = world.memory.requests.load(std::sync::atomic::Ordering::SeqCst);
    assert!(requests <= 4, "{requests} requests went to the owner");
}

#[test]
fn a_reused_slot_never_exposes_a_value_to_the_next_instance() {
    // The pool has one slot, so each instance reuses the memory of the previous one.
    let world = World::new(1);
    for how in ["end", "trap", "limit", "loop"] {
        let call = world.start("tester", "state", &["keep", how]);
        if how == "loop" {
            let secret = || world.memory.bytes(&key("secret")).is_some_and(|b| b.starts_with(b"t"));
            wait_until("the secret is written", secret);
            let mapped = || world.local.residency(&key("secret")).is_some_and(|(_, mapped)| mapped);
            assert!(mapped());
            call.control.terminate(TerminationReason::Cancelled);
        }
        let ended = call.wait().result;
        assert_eq!(ended.is_ok(), how == "end", "{how}: {ended:?}");
        assert_eq!(world.local.residency(&key("secret")).map(|(_, mapped)| mapped), Some(false));
        world.start("other", "state", &["peek"]).succeeds();
        world.memory.delete(&key("secret"));
        world.pool.control.block_on(world.host().delete("secret")).unwrap_err();
    }
}

#[test]
fn a_pointer_to_a_deleted_value_survives_later_failures() {
    let world = World::new(4);
    world.memory.put(&key("gone"), &[1; 100]);
    let call = world.start("tester", "state", &["deleted"]);
    let mapped = || world.local.residency(&key("gone")).is_some_and(|(_, mapped)| mapped);
    wait_until("the value is mapped", mapped);
    world.memory.delete(&key("gone"));
    world.memory.put(&key("go"), b"on");
    assert_eq!(call.wait().result, Ok(0));
}

#[test]
fn a_reader_survives_whatever_happens_to_its_value() {
    let world = World::new(4);
    world.memory.put(&key("changing"), &vec![1; 250_000]);
    let reader = world.start("tester", "state", &["reader"]);
    wait_until("the guest has a pointer", || world.memory.bytes(&key("reading")).is_some());
    assert!(world.local.residency(&key("changing")).is_some_and(|(_, mapped)| mapped));
    world.pool.control.block_on(async {
        for round in 0..50 {
            let host = world.host();
            for len in [1, 300_000, 0, 70_000] {
                let mut writer =
                    host.begin_write("changing", ValueWriteScope::All(len)).await.unwrap();
                writer.write(0, &vec![2; len as usize]).unwrap();
                writer.finish();
                host.push("changing", PushContent::ChangedChunks).await.unwrap();
                world.memory.put(&key("changing"), &vec![3; 1 + round]);
                host.pull("changing", PullScope::All).await.unwrap();
            }
            host.delete("changing").await.unwrap();
            let value = host.open_value("changing", MissingValue::Create(1), None).await.unwrap();
            value.fill(ValuePart { off: 0, len: 1 }, false).await.unwrap();
        }
    });
    reader.control.terminate(TerminationReason::Cancelled);
    let ended = reader.wait().result.unwrap_err();
    assert_eq!(ended.code, Errno::Cancelled, "{}", ended.detail);
}
