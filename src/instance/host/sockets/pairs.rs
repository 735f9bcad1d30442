//! `socketpair` and `eventfd`, with which the threads and signal handlers of one call communicate.

use std::sync::Arc;

use rustix::io::Errno;
use wasmtime::Linker;

use super::{count_or_error, init_network, status_code};
use crate::host::socket_options::SOCKET_TYPES;
use crate::host::wasi::descriptors::{OpenFile, OpenFileKind};
use crate::host::{guest, imports, wasi};
use crate::network::socket::GuestSocket;
use crate::{CallResources, Guest, InstanceState};

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        sync "socket_pair"(kind: u32, into: u32) -> i32 => {
            guest::check(&mut caller, into, 8)?;
            match open_pair(&mut caller, kind) {
                Ok(ends) => {
                    guest::write(&mut caller, into, ends.map(u32::to_le_bytes).as_flattened())?;
                    Ok(0)
                }
                Err(error) => Ok(status_code(Err(error))),
            }
        };
        sync "event_counter"(initial: u32, is_semaphore: u32) -> i32 => {
            init_network(&mut caller);
            let counter = caller.data_mut().network.open_event_counter(initial, is_semaphore != 0);
            Ok(count_or_error(counter.and_then(|counter| add_descriptor(&mut caller, counter))))
        };
    });
    Ok(())
}

/// `kind` is an index into [`SOCKET_TYPES`].
fn open_pair(caller: &mut Guest<'_>, kind: u32) -> Result<[u32; 2], Errno> {
    let kind = *SOCKET_TYPES.get(kind as usize).ok_or(Errno::INVAL)?;
    init_network(caller);
    let CallResources { network, memory_account, .. } = &mut **caller.data_mut();
    let [first, second] = network.open_pair(kind, memory_account)?;
    let first = add_descriptor(caller, first)?;
    match add_descriptor(caller, second) {
        Ok(second) => Ok([first, second]),
        Err(error) => {
            wasi::wasi_state(caller).table.take(first).expect("the descriptor was just added");
            Err(error)
        }
    }
}

pub fn add_descriptor(caller: &mut Guest<'_>, socket: GuestSocket) -> Result<u32, Errno> {
    let open = OpenFile::new(OpenFileKind::Socket(Arc::new(socket)), 0, 0);
    wasi::wasi_state(caller).table.add(open, 0).map_err(|_| Errno::MFILE)
}
