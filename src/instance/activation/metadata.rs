//! Captures and restores an actor's state, apart from the contents of its memory.

use std::ops::Range;

use wasmtime::{Instance, Result, Store};

use super::format::{ActorMetadata, StateFormatError};
use super::held::HeldResources;
use super::reopen;
use crate::InstanceState;
use crate::host::wasi::descriptors::OpenFile;
use crate::image::{InstanceGlobals, InstanceMetadata};
use crate::memory::image::exclusive_memory;
use crate::module::ReadyModule;
use crate::snapshots::FunctionSnapshot;
use crate::termination::abort_call;

pub struct MetadataAccess {
    base: u64,
    globals: InstanceGlobals,
}

impl MetadataAccess {
    pub fn new(
        store: &mut Store<InstanceState>,
        module: &ReadyModule,
        instance: Instance,
        snapshot: Option<&FunctionSnapshot>,
    ) -> Result<Self> {
        let base = InstanceMetadata::base_of(store.data(), snapshot);
        Ok(Self { base, globals: InstanceGlobals::new(store, module, instance)? })
    }

    pub fn capture(&self, store: &mut Store<InstanceState>) -> Result<ActorMetadata> {
        if let Some(handle) = store.data_mut().memory_handle.take() {
            handle.close();
        }
        let (globals, size) = (self.globals.capture(store)?, exclusive_memory(store)?.len() as u64);
        let held = reopen::capture(store.data_mut());
        let state = store.data();
        let added = state.wasi.table.iter().filter(|(fd, open)| !open.is_initial(*fd));
        Ok(ActorMetadata {
            instance: InstanceMetadata {
                globals,
                ..InstanceMetadata::capture(state, self.base, size)
            },
            descriptors: added.map(|(fd, open)| (fd, state.is_actor_signal(open))).collect(),
            alarm_input: state.activation.as_ref().map(|actor| actor.alarm_input.clone()),
            held,
        })
    }

    /// Restores what [`restore_portable`] does not, in an instance that has not run yet.
    pub async fn restore(
        &self,
        store: &mut Store<InstanceState>,
        metadata: &ActorMetadata,
    ) -> Result<()> {
        if metadata.instance.base != self.base {
            return Err(StateFormatError::OtherBase.into());
        }
        metadata.instance.restore_layout(store).await?;
        self.globals.restore(store, &metadata.instance.globals)?;
        let state = store.data_mut();
        for (fd, is_signal) in &metadata.descriptors {
            let open = if *is_signal { state.actor().signal.open() } else { OpenFile::stale() };
            state.wasi.table.replace(open, *fd).map_err(|_| StateFormatError::Damaged)?;
        }
        Box::pin(reopen::restore(state, &metadata.held)).await.map_err(abort_call)
    }

    pub fn live_ranges(
        &self,
        store: &mut Store<InstanceState>,
        metadata: &ActorMetadata,
    ) -> Vec<Range<usize>> {
        let live = metadata.instance.live_ranges(self.globals.unused_stack(store));
        live.iter().map(|range| range.start as usize..range.end as usize).collect()
    }
}

/// Captures the part that does not depend on the module, and so survives an upgrade.
pub fn capture_portable(state: &InstanceState) -> ActorMetadata {
    ActorMetadata {
        instance: InstanceMetadata::capture_portable(state),
        descriptors: Vec::new(),
        alarm_input: state.activation.as_ref().map(|actor| actor.alarm_input.clone()),
        held: HeldResources::default(),
    }
}

pub fn restore_portable(state: &mut InstanceState, metadata: &ActorMetadata) {
    metadata.instance.restore_portable(state);
    state.actor().alarm_input = metadata.alarm_input.clone().unwrap_or_default();
}
