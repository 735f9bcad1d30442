//! `faasm stack`.

use clap::Args;
use faasm_api::calls::ErrorView;
use faasm_api::stacks::StacksView;
use faasm_types::errno::Errno;

use super::{TargetArgs, stack_text, warn_about_silent_nodes};
use crate::client::{ClusterClient, InspectionTarget};
use crate::exit::{CliError, CliResult, ExitCodes};
use crate::{GlobalArgs, out};

/// Arguments of `faasm stack`.
#[derive(Debug, Args)]
#[command(after_help = "\
Threads with the same stack are listed together. A program that was built with -g has files and lines.
For a call that has recently trapped, timed out or been cancelled, this shows where it was then.
If no call of a function is running, it shows the function's most recent call.

Examples:
  faasm stack 8f14e45fceea167a5a36dedd4bea2543
  faasm stack alice/solver
  faasm stack alice/counter --actor eu")]
pub struct StackArgs {
    #[command(flatten)]
    target: TargetArgs,
}

pub fn run(globals: &GlobalArgs, args: &StackArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    let mut target = args.target.target(&client)?;
    let mut view = client.stacks(&target)?;
    if view.groups.is_empty() && matches!(target, InspectionTarget::Function(_)) {
        target = InspectionTarget::Call(args.target.call.id(&client)?);
        view = client.stacks(&target)?;
    }
    warn_about_silent_nodes(&view.silent);
    if view.groups.is_empty() && !globals.json {
        return Err(CliError::new(ExitCodes::Rejected, why_empty(&client, &target)?));
    }
    out::report(globals, &view, stack_text::render(&view).trim_end())
}

fn why_empty(client: &ClusterClient, target: &InspectionTarget) -> CliResult<String> {
    let InspectionTarget::Call(call) = target else {
        return Ok(
            "the actor is hibernated or does not exist, so it has no stack; see `faasm actors`"
                .to_owned(),
        );
    };
    let record = client.call(call)?;
    Ok(match record.phase.as_str() {
        "done" if record.error.is_none() => {
            format!("call {call} has completed, so it has no stack")
        }
        "done" => format!(
            "call {call} has failed, and no node retains its stack; see `faasm logs {call}`"
        ),
        phase => {
            format!("call {call} is {phase}, and no node runs it now; see `faasm status {call}`")
        }
    })
}

/// Whether a call was aborted at its deadline or at a limit, such as that on its run time.
pub fn has_reached_limit(error: &ErrorView) -> bool {
    [Errno::TimedOut, Errno::Limit].iter().any(|errno| error.code == errno.name())
}

/// Prints where a call and its descendants were when they were aborted. With `has_shown_log`, the
/// call's own threads are left out, because its log has them.
pub fn print_final_stacks(client: &ClusterClient, call: &str, has_shown_log: bool) {
    let mut view: StacksView = match client.stacks(&InspectionTarget::Call(call.to_owned())) {
        Ok(view) => view,
        Err(error) => {
            return out::note(format_args!("faasm: warning: failed to read the stacks: {error}"));
        }
    };
    for group in &mut view.groups {
        group.threads.retain(|thread| !has_shown_log || thread.call != call);
    }
    view.groups.retain(|group| !group.threads.is_empty());
    if !view.groups.is_empty() {
        out::stderr(
            format!(
                "faasm: the last stacks, innermost frame first:\n{}",
                stack_text::render(&view)
            )
            .as_bytes(),
        );
        warn_about_silent_nodes(&view.silent);
    }
}
