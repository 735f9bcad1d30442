//! The host's side of unwinding one thread, and the stack that receives its frames.

use std::sync::Arc;

use faasm_rewrite::resumable::{IMPORT_MODULE, POP_IMPORT, PUSH_IMPORT};
use faasm_util::budget::ByteShare;
use faasm_wire::function::FunctionLimits;
use tokio::time::Instant;
use wasmtime::{Global, Linker, Result, Val, ensure, format_err};

use super::interface::{PollGate, RankSaver};
use super::pause::RankPause;
use crate::host::imports;
use crate::image::DamagedImage;
use crate::{Guest, InstanceState};

/// Frames are charged like the native stack that they replace, in units of this many bytes. The
/// first unit, which holds about a thousand frames, is free.
const FRAME_UNIT: u64 = 64 << 10;
/// The thread, its stopped form, the record and its encoding each have a copy of the frames.
const FRAME_COPIES: u64 = 4;
/// A live local takes at most twice its size in a frame.
const MAX_FRAME_BYTES: u64 = 4 * FunctionLimits::MAX_STACK;

/// The polls of one thread's instance.
#[derive(Clone, Copy)]
pub(super) struct ThreadPolls {
    pub is_requested: Global,
    pub is_anywhere: bool,
}

/// The state of one thread of a rank with checkpoints.
pub struct ThreadUnwinder {
    pub pause: Arc<RankPause>,
    pub(super) saver: &'static dyn RankSaver,
    pub(super) gate: Option<Arc<dyn PollGate>>,
    /// `None` if the module has no polls, and during its instantiation.
    pub(super) polls: Option<ThreadPolls>,
    /// The global that starts the unwinding. It is `None` during the instantiation, which the
    /// host would not repeat.
    pub(super) trigger: Option<Global>,
    pub(super) is_unwinding: bool,
    pub(super) frames: Vec<u64>,
    charges: Vec<ByteShare>,
    /// The deadline of the wait that the thread will repeat.
    pub wait_deadline: Option<Instant>,
}

impl ThreadUnwinder {
    pub fn new(
        pause: Arc<RankPause>,
        saver: &'static dyn RankSaver,
        gate: Option<Arc<dyn PollGate>>,
    ) -> Box<Self> {
        let (polls, trigger, is_unwinding, frames, charges, wait_deadline) = Default::default();
        Box::new(Self {
            pause,
            saver,
            gate,
            polls,
            trigger,
            is_unwinding,
            frames,
            charges,
            wait_deadline,
        })
    }

    pub fn sibling(&self) -> Box<Self> {
        Self::new(self.pause.clone(), self.saver, self.gate.clone())
    }
}

impl InstanceState {
    /// Whether the call is a rank of a job with checkpoints.
    #[inline]
    pub fn has_checkpoints(&self) -> bool {
        self.unwinder.is_some()
    }

    /// Completes when the current host call should [`unwind`]. Only a stop point may use this.
    pub fn stop_requested(&self) -> impl Future<Output = ()> + Send + 'static + use<> {
        let pause = self.stoppable().cloned();
        async move {
            match pause {
                // Boxed, so that the waits of other calls stay small.
                Some(pause) => Box::pin(pause.requested()).await,
                None => std::future::pending().await,
            }
        }
    }

    pub(crate) fn is_unwinding(&self) -> bool {
        self.unwinder.as_ref().is_some_and(|it| it.is_unwinding)
    }

    pub(crate) fn is_stop_requested(&self) -> bool {
        self.stoppable().is_some_and(|pause| pause.is_requested())
    }

    /// Returns `None` if the stack may have frames that cannot unwind, of the host or a library.
    pub(super) fn stoppable(&self) -> Option<&Arc<RankPause>> {
        let unwinder = self.unwinder.as_ref().filter(|it| it.trigger.is_some())?;
        let is_plain = self.callback_depth == 0 && self.libraries.outside_image().is_none();
        is_plain.then_some(&unwinder.pause)
    }

    pub(crate) fn unwinder(&mut self) -> Result<&mut ThreadUnwinder> {
        self.unwinder.as_deref_mut().ok_or_else(|| format_err!("the call has no checkpoints"))
    }
}

/// Makes the guest unwind when the current host call returns, whose result it ignores. The thread
/// later repeats the call with the same arguments, possibly in another instance.
pub fn unwind(caller: &mut Guest<'_>) -> Result<()> {
    let unwinder = caller.data_mut().unwinder()?;
    let trigger = unwinder.trigger.ok_or_else(|| format_err!("the thread cannot unwind"))?;
    unwinder.is_unwinding = true;
    trigger.set(caller, Val::I32(1))
}

pub fn add_imports(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, IMPORT_MODULE, |caller| {
        sync PUSH_IMPORT(word: u64) -> u32 => push(caller.data_mut(), word).map(u32::from);
        sync POP_IMPORT() -> u64 => {
            let unwinder = caller.data_mut().unwinder()?;
            unwinder.is_unwinding = false;
            let word = unwinder.frames.pop().ok_or(DamagedImage)?;
            if unwinder.frames.is_empty() {
                (unwinder.frames, unwinder.charges) = Default::default();
            }
            Ok(word)
        };
    });
    Ok(())
}

/// Returns whether the stack is full, which makes the thread rewind after its current frame.
fn push(state: &mut InstanceState, word: u64) -> Result<bool> {
    let unwinder = state.unwinder()?;
    ensure!(unwinder.is_unwinding, "the guest pushed an invalid frame");
    unwinder.frames.push(word);
    let bytes = size_of_val(&*unwinder.frames) as u64;
    if bytes / FRAME_UNIT <= unwinder.charges.len() as u64 {
        return Ok(false);
    }
    let charge = state.stack_budget().share(FRAME_COPIES * FRAME_UNIT);
    let unwinder = state.unwinder()?;
    let Some(charge) = charge.filter(|_| bytes <= MAX_FRAME_BYTES) else {
        unwinder.pause.on_frames_rejected();
        return Ok(true);
    };
    unwinder.charges.push(charge);
    Ok(false)
}
