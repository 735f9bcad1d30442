//! Imports of module `env` with the names and signatures that existing Faasm functions use. They
//! are thin wrappers around `calls`. If a signature cannot express an error, the error fails the
//! call. A Faasm import that is not defined here is treated like any unknown import: calling it
//! fails with its name.

use faasm_types::errno::{CallError, Errno};
use wasmtime::{AsContextMut, Linker, Result};

use crate::host::{calls, guest, heap, imports};
use crate::inspection::capture;
use crate::termination::abort_call;
use crate::{ChainTarget, Guest, InstanceState};

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "env", |caller| {
        async "__faasm_read_input"(at: u32, len: i32) -> i32 => match u32::try_from(len) {
            Ok(len) if len > 0 => calls::input_read(&mut caller, at, len).await,
            _ => calls::input_size(&mut caller).await,
        };
        async "__faasm_write_output"(at: u32, len: u32) -> () =>
            or_abort("write_output", calls::output_write(&mut caller, at, len).await?).map(drop);
        effect "__faasm_chain_name"(name: u32, input: u32, len: u32) -> i32 => {
            let Some(name) = guest::read_string(&mut caller, name)? else {
                return or_abort("chain_name", Err(Errno::Inval));
            };
            let chained = calls::chain_name(&mut caller, &name, input, len).await?;
            let what = |_| format!("chain_name of {}", String::from_utf8_lossy(&name));
            or_abort(&chained.err().map_or_else(String::new, what), chained)
        };
        effect "__faasm_chain_ptr"(index: u32, input: u32, len: u32) -> i32 => {
            let chained = calls::chain(&mut caller, ChainTarget::Table(index), input, len).await?;
            or_abort("chain_ptr", chained)
        };
        async "__faasm_await_call"(call: u32) -> i32 =>
            Ok(calls::wait(&mut caller, call, -1).await);
        async "__faasm_await_call_output"(call: u32, output: u32, len: u32) -> i32 =>
            await_output(&mut caller, call, output, len).await;
        sync "__faasm_conf_flag"(key: u32) -> u32 => conf_flag(caller, key);
        sync "__faasm_backtrace"(depth: i32) -> () => backtrace(caller, depth);
        sync "__faasm_host_interface_test"(number: i32) -> () => host_interface_test(number);
        sync "__faasm_get_py_user"(at: u32, len: u32) -> () => empty_string(caller, at, len);
        sync "__faasm_get_py_func"(at: u32, len: u32) -> () => empty_string(caller, at, len);
        sync "__faasm_get_py_entry"(at: u32, len: u32) -> () => empty_string(caller, at, len);
        // Instances never migrate and their memory is never merged, so these do nothing. With
        // threads, the SDK implements the critical section.
        sync "__faasm_sm_critical_local"() -> () => Ok(());
        sync "__faasm_sm_critical_local_end"() -> () => Ok(());
        sync "__faasm_sm_reduce"(_var: u32, _kind: u32, _op: u32, _now: u32) -> () => Ok(());
        sync "__faasm_sm_array"(_var: u32, _kind: u32, _len: u32) -> () => Ok(());
        sync "__faasm_sm_raw"(_var: u32, _len: u32) -> () => Ok(());
        sync "__faasm_sm_var"(_var: u32, _kind: u32) -> () => Ok(());
        sync "__faasm_migrate_point"(_entry: u32, _arg: u32) -> () => Ok(());
    });
    super::s3::add(linker)
}

/// Runs a self-test of the host interface, numbered as in `faasm/host_interface_test.h`. Test 1
/// checks that an error in the host unwinds the guest and fails the call.
fn host_interface_test(number: i32) -> Result<()> {
    let (code, outcome) = match number {
        0 => return Ok(()),
        1 => (Errno::Failed, "raised an error in the host, as requested"),
        _ => (Errno::Inval, "is not a known test"),
    };
    let detail = format!("__faasm_host_interface_test({number}) {outcome}");
    Err(abort_call(CallError::new(code, detail)))
}

fn empty_string(mut caller: Guest<'_>, ptr: u32, len: u32) -> Result<()> {
    if len > 0 { guest::write(&mut caller, ptr, &[0]) } else { Ok(()) }
}

/// Whether a Faasm configuration flag is set. Nodes have no such flags, except for `ALWAYS_ON`,
/// with which functions test this import.
fn conf_flag(mut caller: Guest<'_>, key: u32) -> Result<u32> {
    let key = guest::read_string(&mut caller, key)?;
    Ok(u32::from(key.is_some_and(|key| &key[..] == b"ALWAYS_ON")))
}

/// Waits for a child, and returns its result like `await`. Its output is copied into a buffer that
/// the guest must free, whose address and length are written to `output` and `len`. A failed child
/// has no output.
async fn await_output(caller: &mut Guest<'_>, call: u32, output: u32, len: u32) -> Result<i32> {
    guest::write_u32(caller, output, 0)?;
    guest::write_u32(caller, len, 0)?;
    let result = calls::wait(caller, call, -1).await;
    if result < 0 {
        return Ok(result);
    }
    let bytes = match calls::output(caller, call).await {
        Ok(bytes) => bytes,
        Err(error) => return Ok(error.code()),
    };
    // The buffer ends with a NUL, which the length excludes.
    let Some(size) = u32::try_from(bytes.len()).ok().and_then(|size| size.checked_add(1)) else {
        return Ok(Errno::TooBig.code());
    };
    let pointer = match heap::malloc(caller, size).await? {
        Ok(0) => return Ok(Errno::NoMem.code()),
        Ok(pointer) => pointer,
        Err(_) => {
            let detail = "__faasm_await_call_output requires the module to export `malloc`; \
                          link it with --export=malloc, as faasm-cc does";
            return Err(abort_call(CallError::new(Errno::NoSys, detail)));
        }
    };
    guest::check(caller, pointer, size)?;
    guest::write_large(caller, pointer, &bytes).await?;
    guest::write(caller, pointer.wrapping_add(size - 1), &[0])?;
    guest::write_u32(caller, output, pointer)?;
    guest::write_u32(caller, len, size - 1)?;
    Ok(result)
}

/// Writes `depth` frames of the guest's stack to the log, or all frames if `depth` is not positive.
fn backtrace(mut caller: Guest<'_>, depth: i32) -> Result<()> {
    let stack = capture::current_stack(caller.as_context_mut());
    let max_frames = usize::try_from(depth).ok().filter(|depth| *depth > 0).unwrap_or(usize::MAX);
    let mut text = String::new();
    for (n, frame) in stack.compiled.iter().take(max_frames).enumerate() {
        for source in stack.source_frames(frame) {
            let location = source.location().map(|it| format!(" at {it}")).unwrap_or_default();
            text.push_str(&format!(
                "#{n} {} (function {}){location}\n",
                source.function, frame.function
            ));
        }
    }
    caller.data_mut().write_log(text.as_bytes()).map_err(wasmtime::Error::new)
}

/// Fails the call on an error, for imports that cannot return one.
pub fn or_abort(import: &str, result: Result<i32, Errno>) -> Result<i32> {
    result.map_err(|error| {
        let detail = format!("__faasm_{import} failed, and this import cannot return an error");
        abort_call(CallError::new(error, detail))
    })
}
