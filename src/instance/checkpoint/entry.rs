//! Runs a thread of a rank with checkpoints: calls its entry point again whenever it has unwound.

use faasm_rewrite::resumable::{ANYWHERE_EXPORT, POLL_EXPORT, STATE_EXPORT};
use faasm_rewrite::{RED_ZONE, exports};
use wasmtime::{AsContextMut, Func, Instance, Result, Val, WasmParams, format_err};

use super::format::{SavedThread, ThreadHostState, deadline_after, time_until};
use super::pause::StoppedThread;
use super::restore::restore_rank;
use super::save::save_rank;
use super::unwinder::ThreadPolls;
use crate::WaitKind;
use crate::host::signals;
use crate::host::waits::block_state;
use crate::image::InstanceGlobals;
use crate::wasm_instance::WasmInstance;

const NOT_RESUMABLE: &str = "the module was not prepared for checkpoints";

/// How a spawned thread starts.
pub enum ThreadOrigin {
    Argument(i32),
    Checkpoint(Box<SavedThread>),
}

impl WasmInstance {
    /// Runs the main thread, from the rank's image if it has one.
    pub(crate) async fn run_rank(&mut self, instance: Instance) -> Result<()> {
        let start = instance.get_func(&mut self.store, exports::START);
        let start = start.ok_or_else(|| format_err!(NOT_RESUMABLE))?;
        let saved = match self.store.data_mut().unwinder()?.pause.take_image() {
            Some(image) => Some(restore_rank(&mut self.store, image).await?),
            None => None,
        };
        signals::accept(self.store.as_context_mut(), instance);
        self.call_resumable(instance, start, (), saved).await
    }

    pub(crate) async fn run_rank_thread(
        &mut self,
        instance: Instance,
        start: Func,
        id: u32,
        origin: ThreadOrigin,
    ) -> Result<()> {
        let (argument, saved) = match origin {
            ThreadOrigin::Argument(argument) => (argument, None),
            ThreadOrigin::Checkpoint(saved) => (0, Some(*saved)),
        };
        self.call_resumable(instance, start, (id, argument), saved).await
    }

    async fn call_resumable<P: WasmParams + Copy + Sync>(
        &mut self,
        instance: Instance,
        entry: Func,
        parameters: P,
        saved: Option<SavedThread>,
    ) -> Result<()> {
        let trigger = instance.get_global(&mut self.store, STATE_EXPORT);
        let trigger = trigger.ok_or_else(|| format_err!(NOT_RESUMABLE))?;
        let globals = InstanceGlobals::new(&mut self.store, &self.module, instance)?;
        if let Some(saved) = saved {
            self.load_thread(&globals, saved)?;
            trigger.set(&mut self.store, Val::I32(1))?;
        }
        let is_anywhere = self.module.module.get_export(ANYWHERE_EXPORT).is_some();
        let is_requested = instance.get_global(&mut self.store, POLL_EXPORT);
        let unwinder = self.store.data_mut().unwinder()?;
        unwinder.trigger = Some(trigger);
        unwinder.polls = is_requested.map(|is_requested| ThreadPolls { is_requested, is_anywhere });
        loop {
            self.call::<P, ()>(entry, parameters).await?;
            if !self.store.data().is_unwinding() {
                return Ok(());
            }
            self.stay_stopped(&globals).await?;
        }
    }

    async fn stay_stopped(&mut self, globals: &InstanceGlobals) -> Result<()> {
        let thread = self.stopped_thread(globals)?;
        let (id, store) = (thread.saved.host.identity.id, &mut self.store);
        let unwinder = store.data_mut().unwinder()?;
        let (pause, saver) = (unwinder.pause.clone(), unwinder.saver);
        pause.on_thread_stop(id, thread);
        while let Some(order) =
            block_state(store.data_mut(), |_| WaitKind::Other, pause.next_order(id)).await
        {
            store.data_mut().acquire_resources().await;
            let saved = save_rank(store, saver, &order).await;
            // The job may have given up waiting.
            let _ = order.reply.send(saved);
        }
        store.data_mut().release_resources();
        store.data_mut().start_slice();
        Ok(())
    }

    fn stopped_thread(&mut self, globals: &InstanceGlobals) -> Result<StoppedThread> {
        let store = &mut self.store;
        let unwinder = store.data_mut().unwinder()?;
        let saved = SavedThread {
            frames: unwinder.frames.clone(),
            wait_ns: unwinder.wait_deadline.map(time_until),
            globals: globals.capture(store)?,
            host: store.data().save_thread(),
        };
        // A wait is an instruction, so the thread may have stopped in a leaf function.
        let unused_stack = globals.unused_stack(store);
        let unused_stack = unused_stack.map(|it| it.start..it.end.saturating_sub(RED_ZONE as u64));
        Ok(StoppedThread { saved, unused_stack })
    }

    fn load_thread(&mut self, access: &InstanceGlobals, saved: SavedThread) -> Result<()> {
        let SavedThread { globals, frames, wait_ns, host } = saved;
        let ThreadHostState { identity, interrupt_after_ns, chain_error } = host;
        access.restore(&mut self.store, &globals)?;
        let state = self.store.data_mut();
        state.interrupt_deadline = interrupt_after_ns.and_then(deadline_after);
        state.chain_error = chain_error.map(Box::new);
        if let Some(thread) = &mut state.thread {
            thread.interrupt_flag = identity.interrupt_flag;
        }
        let unwinder = state.unwinder()?;
        (unwinder.frames, unwinder.wait_deadline) = (frames, wait_ns.and_then(deadline_after));
        Ok(())
    }
}
