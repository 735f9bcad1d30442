//! Imports of module `faasm` with which an actor handles its messages. In any other function, they
//! return `FAASM_EPERM`.

use std::time::Duration;

use faasm_types::errno::Errno;
use tokio::time::{Instant, timeout_at};
use wasmtime::Linker;

use super::actors::report;
use super::calls::{copy_out, return_code, saturating_i32};
use super::wasi::poll::MAX_SLEEP;
use super::{guest, imports, try_errno, waits};
use crate::activation::{ActivationState, TurnMessage, TurnMustEnd, reopen};
use crate::{Guest, InstanceState};

/// The bits of `actor_message_flags`.
const IS_ALARM: i32 = 1;
const IS_CANCELLED: i32 = 4;
/// The largest input of an alarm, in bytes. It is stored with every checkpoint.
const MAX_ALARM_INPUT: u32 = 64 << 10;

/// The outer error traps the guest, and the inner one is returned to it.
type TurnCode = wasmtime::Result<Result<i32, Errno>>;

pub fn add(linker: &mut Linker<InstanceState>) -> wasmtime::Result<()> {
    imports!(linker, "faasm", |caller| {
        sync "actor_key"(at: u32, len: u32) -> i32 => return_code(key(&mut caller, at, len));
        sync "actor_message_size"(handle: i32) -> i32 =>
            Ok(message(&mut caller, handle).map_or_else(Errno::code, |it| saturating_i32(it.input.len())));
        async "actor_message_read"(handle: i32, at: u32, len: u32) -> i32 =>
            match message(&mut caller, handle) {
                Ok(message) => copy_out(&mut caller, &message.input, at, len).await,
                Err(error) => Ok(error.code()),
            };
        sync "actor_message_flags"(handle: i32) -> i32 =>
            Ok(flags(&mut caller, handle).unwrap_or_else(Errno::code));
        async "actor_reply"(handle: i32, result: u32, at: u32, len: u32) -> i32 =>
            return_code(reply(&mut caller, handle, result, at, len).await);
        async "actor_receive"(ms: i64) -> i32 =>
            Ok(receive(&mut caller, ms).await.unwrap_or_else(Errno::code));
        sync "actor_fd"() -> i32 => Ok(descriptor(&mut caller).unwrap_or_else(Errno::code));
        // Copies up to `len` bytes of a text that names what the actor has lost since its last turn.
        async "actor_losses"(at: u32, len: u32) -> i32 => {
            if let Err(error) = actor(&mut caller) {
                return Ok(error.code());
            }
            let losses = reopen::take_losses(caller.data_mut());
            copy_out(&mut caller, losses.as_bytes(), at, len).await
        };
        sync "actor_alarm"(ms: i64, at: u32, len: u32) -> i32 =>
            return_code(set_alarm(&mut caller, ms, at, len));
    });
    Ok(())
}

fn actor<'a>(caller: &'a mut Guest<'_>) -> Result<&'a mut ActivationState, Errno> {
    caller.data_mut().activation.as_deref_mut().ok_or(Errno::Perm)
}

fn message(caller: &mut Guest<'_>, handle: i32) -> Result<TurnMessage, Errno> {
    actor(caller)?.open.get(&handle).cloned().ok_or(Errno::Inval)
}

/// Copies up to `len` bytes of the key, and returns its full length.
fn key(caller: &mut Guest<'_>, ptr: u32, len: u32) -> TurnCode {
    let key = try_errno!(actor(caller)).key.clone().into_bytes();
    guest::write(caller, ptr, &key[..key.len().min(len as usize)])?;
    Ok(Ok(saturating_i32(key.len())))
}

fn flags(caller: &mut Guest<'_>, handle: i32) -> Result<i32, Errno> {
    let TurnMessage { id, is_alarm, input: _ } = message(caller, handle)?;
    let is_cancelled = actor(caller)?.host.is_cancelled(id);
    let flags = [(is_alarm, IS_ALARM), (is_cancelled, IS_CANCELLED)];
    Ok(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, bit)| bit).sum())
}

async fn reply(caller: &mut Guest<'_>, handle: i32, result: u32, ptr: u32, len: u32) -> TurnCode {
    guest::check(caller, ptr, len)?;
    let result = try_errno!(u8::try_from(result).map_err(|_| Errno::Inval));
    if u64::from(len) > caller.data().limits.output {
        return Ok(Err(Errno::TooBig));
    }
    if !caller.data_mut().charge_memory(len.into()).await {
        return Ok(Err(Errno::NoMem));
    }
    let output = guest::read_large(caller, ptr, len).await?;
    caller.data_mut().memory_account.discharge(len.into());
    // While other messages are open, it may still become the output of the turn's first one.
    if try_errno!(actor(caller)).open.keys().eq([&handle]) {
        caller.data_mut().log_captured_stdout();
    }
    let replied = caller.data_mut().reply(handle, Ok(result), output.into()).await;
    Ok(replied.map(|()| 0))
}

/// Opens another message. A negative `ms` means no timeout, and 0 makes the wait a poll.
async fn receive(caller: &mut Guest<'_>, ms: i64) -> Result<i32, Errno> {
    let timeout = u64::try_from(ms).map_or(MAX_SLEEP, Duration::from_millis).min(MAX_SLEEP);
    let (deadline, signal) = (Instant::now() + timeout, actor(caller)?.signal.clone());
    loop {
        let (changed, actor) = (signal.next(), actor(caller)?);
        // A commit would include the changes of unfinished handlers.
        if actor.is_durable || !actor.is_in_turn {
            return Err(Errno::Perm);
        }
        if let Some(message) = actor.host.next_message().map_err(|TurnMustEnd| Errno::Cancelled)? {
            return Ok(caller.data_mut().open_message(message));
        }
        if ms == 0 {
            caller.data().note_poll();
            return Err(Errno::Again);
        }
        if waits::interruptible(caller, timeout_at(deadline, changed)).await != Ok(Ok(())) {
            return Err(Errno::Again);
        }
    }
}

fn descriptor(caller: &mut Guest<'_>) -> Result<i32, Errno> {
    let open = actor(caller)?.signal.open();
    let table = &mut caller.data_mut().wasi.table;
    let existing = table.iter().find(|(_, other)| std::ptr::eq(*other, &*open)).map(|(fd, _)| fd);
    existing.or_else(|| table.add(open, 0).ok()).map(u32::cast_signed).ok_or(Errno::Limit)
}

/// A negative `ms` clears the alarm.
fn set_alarm(caller: &mut Guest<'_>, ms: i64, ptr: u32, len: u32) -> TurnCode {
    if len > MAX_ALARM_INPUT {
        return Ok(Err(Errno::TooBig));
    }
    let input = guest::read(caller, ptr, len)?.into();
    let actor = try_errno!(actor(caller));
    // Only a turn is committed.
    if actor.is_durable && !actor.is_in_turn {
        return Ok(Err(Errno::Perm));
    }
    let result = actor.host.set_alarm(u64::try_from(ms).ok().map(Duration::from_millis));
    if result.is_ok() {
        (actor.alarm_input, actor.is_alarm_changed) = (input, true);
    }
    Ok(Ok(report(caller, result.map(|()| 0))))
}
