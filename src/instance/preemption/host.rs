//! Defines the imports that safepoints use.

use std::sync::Arc;

use tokio::runtime::Handle;
use wasmtime::{Linker, Result, Store};

use super::clock::TickClock;
use super::layout::{IMPORT_MODULE, TICKS_IMPORT, YIELD_IMPORT};
use crate::instance::{Guest, InstanceState};

pub fn add_imports(
    linker: &mut Linker<InstanceState>,
    clock: &Arc<TickClock>,
    runtime: &Handle,
) -> Result<()> {
    let memory = clock.add_memory(linker.engine())?;
    // The linker asks for a store, although a shared memory belongs to none.
    let store = Store::new(linker.engine(), InstanceState::placeholder(clock, runtime));
    linker.define(&store, IMPORT_MODULE, TICKS_IMPORT, memory.as_import())?;
    linker.func_wrap_async(IMPORT_MODULE, YIELD_IMPORT, move |mut caller: Guest<'_>, (): ()| {
        // Read first, so that any later tick makes the guest come back.
        let tick = memory.read();
        Box::new(async move {
            caller.data_mut().on_safepoint().await;
            tick
        })
    })?;
    Ok(())
}
