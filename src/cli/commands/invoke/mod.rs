//! `faasm invoke`.

mod piped;
mod streamed;

use std::io::IsTerminal;
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use faasm_api::calls::{FinishedView, FunctionView};
use faasm_calls::{DEFAULT_DEADLINE, MAX_DEADLINE, default_deadline};
use faasm_config::units::{parse_duration, parse_size};
use faasm_terminal::progress;
use faasm_types::id::{FunctionKey, NodeId};
use faasm_wire::actors::ActorKey;
use faasm_wire::calls::cpus::Cpus;
use faasm_wire::function::PlacementPolicy;

use crate::client::{CallReply, ClusterClient, InvokeOptions};
use crate::commands::inspect::recording::{OnInterrupt, ProfileFlag};
use crate::commands::inspect::stack;
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::function::request::FunctionName;
use crate::input::values::{parse_start_time, parse_variable, timeout};
use crate::{GlobalArgs, input, out};

/// Arguments of `faasm invoke`.
#[derive(Debug, Args)]
#[command(after_help = "\
The function's output is written to stdout. Whatever it prints is streamed to stderr, together with
the call id.

Examples:
  faasm invoke alice/hello --input world
  echo world | faasm invoke alice/hello
  faasm invoke alice/count --input-file text.txt --timeout 5s -- --top 10
  faasm invoke alice/count --input-file - --async
  faasm invoke alice/counter --actor eu --input 5
  faasm invoke alice/train --cpus 2 --reserve-memory 500MiB --near weights
  faasm invoke alice/count --in 10m")]
pub struct InvokeArgs {
    /// Function to call; NAME alone uses your own user.
    #[arg(value_name = "USER/NAME")]
    function: FunctionName,
    /// Send the input as a message to the actor with this key, which is created if necessary.
    #[arg(long, value_name = "KEY", conflicts_with_all = ["args", "environment", "node"])]
    actor: Option<ActorKey>,
    /// Print the call id instead of waiting for the call to complete.
    #[arg(long = "async")]
    detached: bool,
    /// Schedule the call for this time, such as 2030-01-31T18:00, and print its id.
    #[arg(long, value_name = "TIME", conflicts_with = "later")]
    at: Option<String>,
    /// Schedule the call after this delay, such as 10m, and print its id.
    #[arg(long = "in", value_name = "TIME", value_parser = parse_duration)]
    later: Option<Duration>,
    #[command(flatten)]
    call: CallArgs,
    /// Cores to reserve for this call, such as 2 or 0.5 [default: the function's setting].
    #[arg(long, value_name = "N")]
    cpus: Option<Cpus>,
    /// Memory to reserve for this call, such as 100MiB [default: the function's setting].
    #[arg(long, value_name = "SIZE", value_parser = parse_size)]
    reserve_memory: Option<u64>,
    /// Prefer the node that stores the value with this key.
    #[arg(long, value_name = "KEY")]
    near: Option<String>,
    /// Add the call to a batch, whose calls wait for free cores instead of sharing them.
    #[arg(long, value_name = "LABEL")]
    batch: Option<String>,
}

/// Options of a call.
#[derive(Debug, Clone, Default, Args)]
pub struct CallArgs {
    /// Input, as text [default: data piped to stdin].
    #[arg(long, value_name = "TEXT", conflicts_with = "input_file")]
    pub input: Option<String>,
    /// Read the input from this file, or - for stdin.
    #[arg(long, value_name = "FILE")]
    pub input_file: Option<PathBuf>,
    /// Run the call on this node only.
    #[arg(long, value_name = "N")]
    pub node: Option<NodeId>,
    /// Time limit for the call and its descendants, such as 500ms or 5s [default: the function's
    /// run time, at least 5m].
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    pub timeout: Option<Duration>,
    /// Override the function's placement policy, also for chained calls: bin-pack, spread or
    /// locality.
    #[arg(long, value_name = "P")]
    pub policy: Option<PlacementPolicy>,
    /// Set an environment variable for this call; NAME alone passes its current value. Can be
    /// repeated.
    #[arg(short = 'e', long = "env", value_name = "NAME[=VALUE]")]
    pub environment: Vec<String>,
    /// Show only the output and errors, not the function's log or the call id.
    #[arg(short, long)]
    pub quiet: bool,
    #[command(flatten)]
    pub profile: ProfileFlag,
    /// Arguments passed to `main` after the function's name.
    #[arg(last = true, value_name = "ARGS")]
    pub args: Vec<String>,
}

/// Runs a function and returns its result, which becomes the exit code.
pub fn run(globals: &GlobalArgs, args: &InvokeArgs) -> CliResult<u8> {
    let client = ClusterClient::find(globals)?;
    let (detached, delay) = (args.detached, args.later);
    let at = args.at.as_deref().map(parse_start_time).transpose()?;
    let function = args.function.key(&client)?;
    let options = InvokeOptions {
        detached,
        at,
        delay,
        cpus: args.cpus,
        reserve_memory: args.reserve_memory,
        near: args.near.as_deref(),
        batch: args.batch.as_deref(),
        actor: args.actor.as_ref().map(ActorKey::as_str),
        ..options(&args.call)?
    };
    if !detached && options.at.is_none() && delay.is_none() {
        return call(&client, &function, &args.call, &options, globals.json);
    }
    if args.call.profile.profile.is_some() {
        return Err(CliError::usage(
            "--profile cannot be combined with --async, --at or --in; use `faasm profile CALL`",
        ));
    }
    let submitted = client.submit(&function, &options, &read_input(&args.call)?)?;
    out::report(globals, &submitted, &submitted.call)?;
    if !args.call.quiet && std::io::stdout().is_terminal() && !globals.json {
        let call = submitted.call;
        out::note(format_args!("faasm: see `faasm logs -f {call}` and `faasm output {call}`"));
    }
    Ok(0)
}

/// Calls a function and waits for it; prints its output and returns its result.
pub fn call(
    client: &ClusterClient,
    function: &FunctionKey,
    args: &CallArgs,
    options: &InvokeOptions<'_>,
    json: bool,
) -> CliResult<u8> {
    if args.quiet {
        progress::silence();
    }
    let input = read_input(args)?;
    let needs_view = args.timeout.is_none() || options.actor.is_some();
    let view = if needs_view { describe(client, function)? } else { None };
    let default = view.as_ref().map_or(MAX_DEADLINE, |view| default_deadline(&view.limits));
    let deadline = args.timeout.unwrap_or(default);
    let actor_mode = view.and_then(|view| view.actor);
    let result =
        args.profile.around(client, (function, options.actor), OnInterrupt::Exit, |trace| {
            let options = InvokeOptions { actor_mode, trace, ..options.clone() };
            let shows_log = !args.quiet && !json;
            send_and_print(
                client,
                function,
                &options,
                (&input, deadline),
                CallDisplay { shows_log, json },
            )
        });
    if let Err(CliError { response: Some(error), .. }) = &result
        && let Some(call) = error.call.as_ref().filter(|_| stack::has_reached_limit(error))
        && !args.quiet
        && !json
    {
        stack::print_final_stacks(client, call, true);
    }
    result
}

struct CallDisplay {
    shows_log: bool,
    json: bool,
}

fn send_and_print(
    client: &ClusterClient,
    function: &FunctionKey,
    options: &InvokeOptions<'_>,
    (input, deadline): (&[u8], Duration),
    CallDisplay { shows_log, json }: CallDisplay,
) -> CliResult<u8> {
    // A streamed request could not be repeated through another node.
    if shows_log && options.actor.is_none() {
        let stream = client.invoke_streamed(function, options, input, deadline)?;
        return streamed::call(client, stream);
    }
    let reply = client.invoke(function, options, input, deadline);
    if shows_log {
        print_log(client, &reply);
    }
    let reply = reply?;
    let result = reply.result;
    match json {
        true => out::json(&finished_view(reply))?,
        false => out::bytes(&reply.output)?,
    }
    if shows_log {
        out::end_line();
    }
    Ok(result)
}

/// Prints the log of a call that has completed or failed.
fn print_log(client: &ClusterClient, reply: &CliResult<CallReply>) {
    let call = match reply {
        Ok(reply) => Some(&reply.call),
        Err(error) => error.response.as_ref().and_then(|response| response.call.as_ref()),
    };
    match call.map(|call| client.call_log(call)) {
        Some(Ok(log)) if !log.is_empty() => {
            out::stderr(log.strip_suffix(b"\n").unwrap_or(&log));
            out::stderr(b"\n");
        }
        Some(Err(error)) => {
            out::note(format_args!("faasm: warning: failed to read the log: {error}"))
        }
        _ => {}
    }
}

fn describe(client: &ClusterClient, key: &FunctionKey) -> CliResult<Option<FunctionView>> {
    match client.function(key) {
        Ok(view) => Ok(Some(view)),
        // If the rejection also applies to the call, the call will report it.
        Err(error) if error.exit == ExitCodes::Rejected => Ok(None),
        Err(error) => Err(error),
    }
}

fn read_input(args: &CallArgs) -> CliResult<Vec<u8>> {
    if args.input.is_some() || args.input_file.is_some() {
        return input::from_args(args.input.as_deref(), args.input_file.as_deref());
    }
    let piped = piped::read(args.timeout.unwrap_or(DEFAULT_DEADLINE)).map_err(|error| {
        CliError::local(format!("failed to read stdin: {error}; use `--input ''` to ignore stdin"))
    })?;
    if piped.is_none() && !args.quiet {
        out::note(
            "faasm: warning: stdin is still open, so the call has no input; use `--input-file \
             -` to wait for end of file, or `--input ''` to ignore stdin",
        );
    }
    Ok(piped.unwrap_or_default())
}

pub fn options(args: &CallArgs) -> CliResult<InvokeOptions<'_>> {
    let variables = args.environment.iter().map(|text| parse_variable("-e", text));
    let environment = variables.collect::<Result<_, _>>()?;
    let (timeout, policy, node) = (args.timeout, args.policy, args.node);
    Ok(InvokeOptions { timeout, policy, node, environment, args: &args.args, ..Default::default() })
}

fn finished_view(CallReply { call, node, result, output }: CallReply) -> FinishedView {
    let text = std::str::from_utf8(&output).ok().map(str::to_owned);
    let hex = || output.iter().map(|byte| format!("{byte:02x}")).collect();
    FinishedView { call, node, result, output_hex: text.is_none().then(hex), output: text }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct InvokeLine {
        #[command(flatten)]
        args: InvokeArgs,
    }

    fn parse(line: &[&str]) -> Result<InvokeArgs, clap::Error> {
        InvokeLine::try_parse_from([&["invoke"], line].concat()).map(|line| line.args)
    }

    #[test]
    fn flags_become_the_options_of_the_call() {
        let line = ["a/b", "--node", "2", "--timeout", "5s", "-e", "A=1=2", "--", "--top", "a b"];
        let args = parse(&line).unwrap();
        let options = options(&args.call).unwrap();
        assert_eq!(options.node, Some(NodeId(2)));
        assert_eq!(options.timeout, Some(Duration::from_secs(5)));
        assert_eq!(options.environment, [("A".to_owned(), "1=2".to_owned())]);
        assert_eq!(options.args, ["--top", "a b"]);
    }

    #[test]
    fn invalid_arguments_are_rejected() {
        for line in [
            &["a/b/c"][..],
            &["a/b", "--timeout", "5"],
            &["a/b", "--timeout", "0s"],
            &["a/b", "--timeout", "48h"],
            &["a/b", "--node", "0"],
            &["a/b", "--policy", "best"],
            &["a/b", "--input", "x", "--input-file", "y"],
        ] {
            assert!(parse(line).is_err(), "{line:?} was accepted");
        }
    }
}
