//! Which calls a request runs on its own thread, and that none keeps that thread.

use std::pin::pin;
use std::sync::Arc;
use std::thread::ThreadId;

use futures_util::FutureExt;
use parking_lot::Mutex;

use super::support::{FunctionFixture, TestCall, TestCallRun, error, options};
use crate::errno::Errno;
use crate::instance::{EndReason, run_short_call_here};
use crate::wire::function::FunctionEntry;

/// Says where it begins, and loops for ever if it is told to.
const PROGRAM: &str = r#"(module (import "test" "loops" (func $loops (result i32)))
    (func (export "_start") (if (call $loops) (then (loop $ever (br $ever))))))"#;

#[derive(Default)]
struct Told {
    loops: bool,
    began_on: Option<ThreadId>,
}

struct VisitFixture {
    world: FunctionFixture,
    entry: Arc<FunctionEntry>,
    told: Arc<Mutex<Told>>,
}

impl VisitFixture {
    /// With a module that was run once.
    fn new() -> Self {
        let told = Arc::new(Mutex::new(Told::default()));
        let world = FunctionFixture::with(options(4), |linker| {
            let told = told.clone();
            let loops = move || {
                let mut told = told.lock();
                told.began_on = Some(std::thread::current().id());
                i32::from(told.loops)
            };
            linker.func_wrap("test", "loops", loops).map(drop)
        });
        let entry = world.module(PROGRAM);
        assert_eq!(world.run(TestCall::main(entry.clone())).result, Ok(0));
        Self { world, entry, told }
    }

    /// As after many short calls; in a debug build none is.
    fn is_trusted(&self) {
        let module = self.world.functions.inner.runner.modules.ready(&self.entry.wasm).unwrap();
        while !module.brevity.is_short() {
            module.brevity.note(0);
        }
    }

    fn request(&self) -> TestCallRun {
        let starts = pin!(async { self.world.start(TestCall::main(self.entry.clone())) });
        run_short_call_here(starts).now_or_never().unwrap()
    }

    fn began_here(&self) -> bool {
        self.told.lock().began_on == Some(std::thread::current().id())
    }

    /// A slice may end just before the guest says where it is.
    fn visit(&self) -> TestCallRun {
        for _ in 0..20 {
            self.is_trusted();
            self.told.lock().began_on = None;
            let call = self.request();
            if self.began_here() {
                return call;
            }
            call.control.end(EndReason::Cancelled);
            call.wait();
        }
        panic!("no call ran on the thread of its request");
    }
}

#[test]
fn only_a_call_that_is_known_to_be_short_runs_on_the_thread_of_its_request() {
    let fixture = VisitFixture::new();
    assert_eq!(fixture.request().wait().result, Ok(0));
    assert!(!fixture.began_here());
    assert_eq!(fixture.visit().wait().result, Ok(0));

    fixture.is_trusted();
    assert_eq!(fixture.world.run(TestCall::main(fixture.entry.clone())).result, Ok(0));
    assert!(!fixture.began_here(), "the invitation outlasted its request");
}

#[test]
fn one_that_turns_out_long_goes_to_a_worker_and_counts_against_its_module() {
    let fixture = VisitFixture::new();
    fixture.told.lock().loops = true;
    let call = fixture.visit();
    assert!(call.pending());
    std::thread::sleep(std::time::Duration::from_millis(2));
    call.control.end(EndReason::Cancelled);
    assert_eq!(error(call.wait()).code, Errno::Cancelled);

    fixture.told.lock().loops = false;
    assert_eq!(fixture.request().wait().result, Ok(0));
    assert!(!fixture.began_here());
}
