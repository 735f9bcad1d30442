//! The import with which a program exempts its threads' C stacks from its memory limit.

use wasmtime::{Linker, Result};

use crate::InstanceState;
use crate::host::imports;

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "faasm", |caller| {
        sync "stack_reserve"(bytes: u32) -> i32 =>
            Ok(i32::from(caller.data_mut().memory_account.exempt_thread_stack(bytes.into())));
    });
    Ok(())
}
