//! Turns, hooks, limits and resources of an activation.

use faasm_types::errno::Errno;
use faasm_wire::function::FunctionLimits;
use tokio::sync::oneshot;

use super::actor_host::{TestActor, message};
use super::support::{FunctionFixture, error, wait_until};
use crate::activation::{ActorCommand, TurnMessage};
use crate::host::wasi::errno;

/// Hooks that keep the four bytes at address 100. Loading the number 9 fails.
const HOOKS: &str = r#"
    (func (export "_faasm_save") (result i32) (call $output (i32.const 100) (i32.const 4)))
    (func (export "_faasm_load") (result i32)
        (drop (call $input (i32.const 100) (i32.const 4)))
        (i32.eq (i32.load (i32.const 100)) (i32.const 9)))"#;
const COUNT: &str = "(i32.store (i32.const 100) (i32.add (i32.load (i32.const 100)) (i32.const 1)))
    (i32.load (i32.const 100))";
const MAP: &str =
    "(i32.store (i32.const 104) (i32.wrap_i64 (call $map (i32.const 1)))) (i32.const 0)";
/// One more mapping than an image can have.
const MAP_MANY: &str = "(loop $more
    (i32.store (i32.const 104) (i32.wrap_i64 (call $map (i32.const 1))))
    (br_if $more (i32.le_u (memory.size) (i32.const 1025)))) (i32.const 0)";
const IDLE: ActorCommand = ActorCommand::Checkpoint { is_forced: false };

/// An actor whose message is the index of a handler. `$print` writes five bytes to a descriptor.
fn program(handlers: &[&str], hooks: &str) -> String {
    let case = |(index, body)| {
        format!(
            "(if (i32.eq (i32.load8_u (i32.const 0)) (i32.const {index})) (then {body} return))"
        )
    };
    let cases: String = handlers.iter().enumerate().map(case).collect();
    format!(
        r#"(module
    (import "faasm" "input_read" (func $input (param i32 i32) (result i32)))
    (import "faasm" "output_write" (func $output (param i32 i32) (result i32)))
    (import "faasm" "actor_reply" (func $reply (param i32 i32 i32 i32) (result i32)))
    (import "faasm" "actor_receive" (func $receive (param i64) (result i32)))
    (import "faasm" "actor_fd" (func $fd (result i32)))
    (import "faasm" "actor_alarm" (func $alarm (param i64 i32 i32) (result i32)))
    (import "faasm" "actor_message_flags" (func $flags (param i32) (result i32)))
    (import "faasm" "actor_call" (func $call (param i32 i32 i32) (result i32)))
    (import "faasm" "memory_map" (func $map (param i32) (result i64)))
    (import "faasm" "memory_unmap" (func $unmap (param i32) (result i32)))
    (import "faasm" "library_find" (func $dlsym (param i32 i32 i32) (result i64)))
    (import "faasm" "descriptor_copy" (func $dup (param i32 i32 i32) (result i32)))
    (import "faasm" "descriptor_poll" (func $poll (param i32 i32 i64) (result i32)))
    (import "wasi_snapshot_preview1" "fd_read" (func $read (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_write" (func $write (param i32 i32 i32 i32) (result i32)))
    (import "wasi_snapshot_preview1" "fd_close" (func $close (param i32) (result i32)))
    (import "wasi_snapshot_preview1" "proc_exit" (func $exit (param i32)))
    (memory (export "memory") 1) (data (i32.const 8) "\10\00\00\00\05\00\00\00hello")
    (func (export "malloc") (param i32) (result i32) (i32.const 0))
    (func $print (param i32) (result i32)
        (call $write (local.get 0) (i32.const 8) (i32.const 1) (i32.const 4)))
    (func $answer (param i32 i32) (result i32)
        (call $reply (local.get 0) (local.get 1) (i32.const 16) (i32.const 5)))
    (func $negate (param i32) (result i32) (i32.sub (i32.const 0) (local.get 0)))
    (func (export "main") (result i32) (call $turn (i32.const 1)))
    (func $turn (export "_faasm_turn") (param $message i32) (result i32)
        (drop (call $input (i32.const 0) (i32.const 1))) {cases} unreachable)
    {hooks})"#
    )
}

fn results<const N: usize>(actor: &mut TestActor, handlers: [u8; N]) -> [u8; N] {
    handlers.map(|handler| actor.turn(message(&[handler])).result.unwrap())
}

#[test]
fn a_durable_turn_that_fails_never_replies() {
    let world = FunctionFixture::new(4);
    for (ending, detail) in [
        ("unreachable", "unreachable"),
        ("(call $exit (i32.const 0))", "the actor exited with code 0"),
        (MAP_MANY, "cannot be stored while it has memory from mmap"),
    ] {
        let handler = format!("(call $answer (local.get $message) (i32.const 0)) {ending}");
        let actor =
            TestActor::durable(&world, &world.module(&program(&[&handler], "")), Vec::new());
        actor.send(message(&[0]));
        assert!(error(actor.run.wait()).detail.contains(detail), "{detail}");
        assert!(actor.mailbox.replies.lock().is_empty());
    }
}

#[test]
fn the_log_and_its_limit_belong_to_one_message() {
    let world = FunctionFixture::new(4);
    let print = "(call $print (i32.const 1))";
    let limits = FunctionLimits { log: 7, ..FunctionLimits::default() };
    let entry = world.module_with(&program(&[print, &print.repeat(2)], ""), limits);
    let mut actor = TestActor::volatile(&world, &entry, Vec::new());
    (0..3).for_each(|_| assert_eq!(actor.turn(message(&[0])).log, "hello"));
    actor.send(message(&[1]));
    assert_eq!(error(actor.run.wait()).code, Errno::Limit);
}

#[test]
fn a_descriptor_prevents_idle_hibernation_and_is_stale_after_a_forced_one() {
    let world = FunctionFixture::new(4);
    let open = "(call $dup (i32.const 1) (i32.const 0) (i32.const -1))";
    let handlers =
        [open, "(call $print (i32.const 5))", "(call $close (i32.const 5))", "(call $fd)"];
    let entry = world.module(&program(&handlers, ""));
    let mut actor = TestActor::volatile(&world, &entry, Vec::new());
    assert_eq!(results(&mut actor, [3, 0, 1]), [4, 5, 0]);
    assert!(!actor.run.control.can_hibernate());
    assert!(actor.execute(IDLE).unwrap_err().detail.contains("descriptor 5"));
    let woken = TestActor::volatile(&world, &entry, actor.checkpoint());
    let mut woken_twice = TestActor::volatile(&world, &entry, woken.execute(IDLE).unwrap());
    assert!(woken.run.control.can_hibernate());
    assert_eq!(results(&mut woken_twice, [0, 1, 2, 0, 3]), [6, errno::BADF as u8, 0, 5, 4]);
}

#[test]
fn the_save_hook_stands_in_for_an_image_while_there_are_too_many_mappings() {
    let world = FunctionFixture::new(4);
    let unmap = "(call $unmap (i32.load (i32.const 104)))";
    let size = "(i32.rem_u (memory.size) (i32.const 1024))";
    let entry = world.module(&program(&[COUNT, MAP_MANY, unmap, size, MAP], HOOKS));
    let mut actor = TestActor::durable(&world, &entry, Vec::new());
    assert_eq!(results(&mut actor, [0]), [1]);
    assert!(actor.turn(message(&[1])).log.ends_with(b"only what its save hook writes is stored\n"));
    assert_eq!(actor.turn(message(&[0])).log, "");
    let mut loaded = TestActor::durable(&world, &entry, actor.records.clone());
    assert_eq!(results(&mut loaded, [0, 3]), [3, 1]);
    assert_eq!(results(&mut actor, [2, 0]), [0, 3]);
    let mut woken = TestActor::durable(&world, &entry, actor.stop());
    assert_eq!(results(&mut woken, [0, 3, 4, 3]), [4, 2, 0, 2], "the free range is reused");
}

#[test]
fn new_code_loads_what_old_code_saves_unless_its_hook_fails() {
    let world = FunctionFixture::new(4);
    let [old, new] = [&[COUNT][..], &[MAP, COUNT]].map(|it| world.module(&program(it, HOOKS)));
    let mut actor = TestActor::durable(&world, &old, Vec::new());
    let upgrade = |from: &TestActor| {
        TestActor::durable(&world, &new, from.execute(ActorCommand::Save).unwrap())
    };
    results(&mut actor, [0; 9]);
    assert_eq!(error(upgrade(&actor).run.wait()).detail, "the actor's load hook returned 1");
    assert_eq!(results(&mut actor, [0]), [10]);
    let mut upgraded = upgrade(&actor);
    assert_eq!(results(&mut upgraded, [1]), [11]);
    assert_eq!(results(&mut TestActor::durable(&world, &new, upgraded.stop()), [1]), [12]);
}

#[test]
fn a_volatile_turn_polls_for_more_messages_until_it_must_end() {
    let world = FunctionFixture::new(4);
    let handler = "(i32.store (i32.const 32) (call $fd)) (i32.store (i32.const 36) (i32.const 1))
        (call $read (call $fd) (i32.const 8) (i32.const 1) (i32.const 4))
        (call $answer (call $receive (i64.const -1)) (i32.const 1))
        (call $poll (i32.const 32) (i32.const 1) (i64.const -1))
        (call $receive (i64.const -1))
        (call $negate (call $receive (i64.const -1)))";
    let actor = TestActor::volatile(&world, &world.module(&program(&[handler], "")), Vec::new());
    let send = |id| actor.send(ActorCommand::Message(TurnMessage { id, ..TurnMessage::default() }));
    (0..2).for_each(send);
    let mailbox = actor.mailbox.clone();
    wait_until("the second message is answered", || mailbox.replies.lock().len() == 1);
    send(2);
    actor.stop();
    let replies = std::mem::take(&mut *mailbox.replies.lock()).into_iter();
    let replies: Vec<_> = replies.map(|it| (it.message, it.result.map_err(|it| it.code))).collect();
    assert_eq!(replies, [(1, Ok(1)), (0, Ok(Errno::Cancelled as u8)), (2, Err(Errno::Failed))]);
}

#[test]
fn an_effect_waits_for_earlier_commits_but_the_log_does_not() {
    let world = FunctionFixture::new(4);
    let call = "(call $negate (call $call (i32.const 0) (i32.const 0) (i32.const 0)))";
    let entry = world.module(&program(&["(call $print (i32.const 1))", call], ""));
    let mut actor = TestActor::durable(&world, &entry, Vec::new());
    let (commit, committed) = oneshot::channel();
    *actor.mailbox.commit.lock() = Some(committed);
    assert_eq!(results(&mut actor, [0]), [0]);
    actor.send(message(&[1]));
    wait_until("the effect waits", || actor.mailbox.commit.lock().is_none());
    assert!(actor.mailbox.replies.lock().is_empty());
    commit.send(()).unwrap();
    actor.stop();
}

#[test]
fn the_input_of_an_alarm_survives_later_turns_and_a_wake() {
    let world = FunctionFixture::new(4);
    let set = "(i32.store (i32.const 32) (i32.const 2)) (call $alarm (i64.const 5) (i32.const 32) (i32.const 1))";
    let entry = world.module(&program(&[COUNT, set, "(call $flags (local.get $message))"], ""));
    let mut actor = TestActor::durable(&world, &entry, Vec::new());
    assert_eq!(results(&mut actor, [2, 1, 0]), [0, 0, 1]);
    let alarm = ActorCommand::Message(TurnMessage { is_alarm: true, ..TurnMessage::default() });
    assert_eq!(TestActor::durable(&world, &entry, actor.stop()).turn(alarm).result, Ok(1));
}

#[test]
fn misused_imports_return_errors() {
    let world = FunctionFixture::new(4);
    let misuses = [
        ("(call $answer (i32.const 77) (i32.const 0))", Errno::Inval),
        ("(call $answer (local.get $message) (i32.const 256))", Errno::Inval),
        ("(call $receive (i64.const 0))", Errno::Perm),
        ("(call $alarm (i64.const 0) (i32.const 0) (i32.const 70000))", Errno::TooBig),
        ("(call $call (i32.const 8) (i32.const 0) (i32.const 0))", Errno::Inval),
    ];
    let handlers = misuses.map(|(call, _)| format!("(call $negate {call})"));
    let text = program(&handlers.each_ref().map(String::as_str), "");
    let mut actor = TestActor::durable(&world, &world.module(&text), Vec::new());
    assert_eq!(results(&mut actor, [0, 1, 2, 3, 4]), misuses.map(|(_, error)| error as u8));
    assert_eq!(world.main(&text).result, Ok(Errno::Perm as u8));
}

#[test]
fn a_function_that_dlsym_adds_to_the_table_prevents_an_image() {
    let world = FunctionFixture::new(4);
    let find = "(i32.wrap_i64 (call $dlsym (i32.const -1) (i32.const 16) (i32.const 5)))";
    let parts = r#"(table (export "__indirect_function_table") 1 funcref) (func (export "hello"))"#;
    let actor = TestActor::durable(&world, &world.module(&program(&[find], parts)), Vec::new());
    actor.send(message(&[0]));
    assert!(error(actor.run.wait()).detail.contains("a function pointer from dlsym"));
}
