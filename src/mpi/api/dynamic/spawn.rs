//! `MPI_Comm_spawn` and `MPI_Comm_spawn_multiple`.

use std::time::Duration;

use faasm_wire::mpi::MAX_RANKS;
use faasm_wire::mpi::processes::{ProcessError, ProcessReply, ProcessRequest, SpawnRequest};

use super::command::{self, CommandArguments, MAX_SPAWN_BYTES};
use super::{RootedCall, keys, request, unexpected_reply};
use crate::api::comm::CommPlan;
use crate::api::context::CallContext;
use crate::api::env::info::hints;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::exchange::{class_of, decode_list, encode_list, mismatched_calls};

/// How long a spawn waits for capacity by default. That suffices for earlier children and short
/// calls to exit, and ends a wait for the permits of the parents themselves.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(10);
/// How many error codes are written at once, so that a huge `maxprocs` needs no huge buffer.
const CODES_PER_WRITE: usize = 4096;

pub async fn single(cx: &mut CallContext<'_>, args: MPI_Comm_spawn) -> Result<()> {
    let call = RootedCall::begin(cx, args.root, args.comm, args.intercomm)?;
    let commands = call.is_root().then(|| {
        let (command, argv, info) = (args.command, args.argv, args.info);
        let max_ranks = max_ranks(args.maxprocs.into())?;
        Ok(vec![CommandArguments { command, argv, max_ranks, info }])
    });
    run(cx, call, commands, args.array_of_errcodes).await
}

pub async fn multiple(cx: &mut CallContext<'_>, args: MPI_Comm_spawn_multiple) -> Result<()> {
    let call = RootedCall::begin(cx, args.root, args.comm, args.intercomm)?;
    let commands = call.is_root().then(|| read_commands(cx, args));
    run(cx, call, commands, args.array_of_errcodes).await
}

fn max_ranks(value: i64) -> Result<u32> {
    u32::try_from(value).map_err(|_| MpiError::arg(format!("invalid number of processes {value}")))
}

fn read_commands(
    cx: &CallContext<'_>,
    args: MPI_Comm_spawn_multiple,
) -> Result<Vec<CommandArguments>> {
    let count = checked_count(args.count.into(), MAX_RANKS as usize, c::MPI_ERR_ARG, "commands")?;
    if count == 0 {
        return error(c::MPI_ERR_ARG, "invalid number of commands: 0");
    }
    let array = |address| cx.memory().read_array(address, count, false);
    let pointers = |address| cx.memory().read_array(address, count, cx.is_lp64());
    let argvs =
        if args.array_of_argv == 0 { vec![0; count] } else { pointers(args.array_of_argv)? };
    let commands = pointers(args.array_of_commands)?;
    let (sizes, infos) = (array(args.array_of_maxprocs)?, array(args.array_of_info)?);
    let command = |at: usize| {
        let (command, argv, info) = (commands[at] as u32, argvs[at] as u32, infos[at] as i32);
        Ok(CommandArguments { command, argv, max_ranks: max_ranks(sizes[at])?, info })
    };
    (0..count).map(command).collect()
}

/// Spawns at the root, which alone passes `commands`, and completes the call on every rank.
///
/// The root broadcasts two plans. The first has the context and the children. The second has the
/// error class, and for each command the number of ranks that were requested and that were started.
async fn run(
    cx: &mut CallContext<'_>,
    call: RootedCall,
    commands: Option<Result<Vec<CommandArguments>>>,
    codes: u32,
) -> Result<()> {
    let mut failure = None;
    let own = match commands {
        None => None,
        Some(Err(error)) => Some(Err(error)),
        Some(Ok(commands)) => {
            let (plan, sizes) = start(cx, &call, &commands).await.unwrap_or_else(|error| {
                failure = Some(error);
                (CommPlan::default(), vec![0; commands.len()])
            });
            let counts = commands.iter().zip(sizes).flat_map(|(it, size)| [it.max_ranks, size]);
            let numbers = (failure.as_ref().map_or(c::MPI_SUCCESS, class_of), 0);
            let outcome = CommPlan { context: 0, numbers, group: counts.collect() };
            Some(Ok(encode_list(&[plan.encode(), outcome.encode()])))
        }
    };
    let shared = decode_list(&call.share(cx, own).await?)?;
    let [plan, outcome] = &shared[..] else { return Err(mismatched_calls()) };
    let (plan, outcome) = (CommPlan::decode(plan)?, CommPlan::decode(outcome)?);
    if codes != 0 {
        write_codes(cx, codes, &outcome.group)?;
    }
    match (failure, outcome.numbers.0) {
        (Some(error), _) => Err(error),
        // Without children there is no intercommunicator.
        (None, c::MPI_SUCCESS) if plan.group.is_empty() => Ok(()),
        (None, c::MPI_SUCCESS) => call.finish(cx, plan),
        (None, class) => error(class, "the root failed to spawn the processes"),
    }
}

/// Returns the context and the children, and the number of children of each command.
async fn start(
    cx: &mut CallContext<'_>,
    call: &RootedCall,
    arguments: &[CommandArguments],
) -> Result<(CommPlan, Vec<u32>)> {
    if cx.rank().dynamic.manager.is_none() {
        return error(c::MPI_ERR_SPAWN, ProcessError::NoJob.to_string());
    }
    let (mut commands, mut remaining, mut timeout) = (Vec::new(), MAX_SPAWN_BYTES, None);
    for one in arguments {
        timeout = timeout.max(keys::timeout(&hints(cx, one.info)?)?);
        commands.push(command::build(cx, *one, &mut remaining).await?);
    }
    let timeout_ms = timeout.unwrap_or(DEFAULT_TIMEOUT).as_millis() as u64;
    let parents = call.offer(cx);
    let context = parents.context;
    let spawn = ProcessRequest::Spawn(SpawnRequest { parents, commands, timeout_ms });
    let ProcessReply::Spawned(first, sizes) = request(cx, spawn, None, c::MPI_ERR_SPAWN).await?
    else {
        return Err(unexpected_reply());
    };
    let count = sizes.iter().copied().fold(0, u32::saturating_add).min(MAX_RANKS);
    let group = (first..first.saturating_add(count)).collect();
    Ok((CommPlan { context, group, ..CommPlan::default() }, sizes))
}

/// Writes one code for each requested rank. `counts` has the requested and the started number of
/// each command.
fn write_codes(cx: &CallContext<'_>, address: u32, counts: &[u32]) -> Result<()> {
    let mut at = u64::from(address);
    for [requested, started] in counts.as_chunks::<2>().0 {
        let missing = requested.saturating_sub(*started);
        for (count, code) in [(*started, c::MPI_SUCCESS), (missing, c::MPI_ERR_SPAWN)] {
            for done in (0..count as usize).step_by(CODES_PER_WRITE) {
                let bytes = code.to_le_bytes().repeat(CODES_PER_WRITE.min(count as usize - done));
                cx.memory().write(at, &bytes)?;
                at += bytes.len() as u64;
            }
        }
    }
    Ok(())
}
