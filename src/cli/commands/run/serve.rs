//! What `faasm run` and `faasm dev` do with a web endpoint instead of calling it.

use std::time::Duration;

use faasm_api::calls::FunctionView;
use faasm_types::id::FunctionKey;

use super::call_logs::CallLogs;
use super::target::TargetCluster;
use crate::exit::{CliError, CliResult};
use crate::function::request::NO_WEB_LISTENER;
use crate::local::interrupt::InterruptSignal;
use crate::out;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Prints the endpoint's URL, and shows its requests until SIGINT or SIGTERM.
pub fn until_interrupted(
    target: &TargetCluster,
    function: &FunctionKey,
    view: &FunctionView,
    is_quiet: bool,
) -> CliResult<()> {
    let interrupt = InterruptSignal::watch()?;
    let mut logs = CallLogs::new(target.client.clone());
    logs.follow(function);
    announce(target, view)?;
    out::note(match target.embedded {
        Some(_) => "faasm: press Ctrl-C to stop",
        None => "faasm: press Ctrl-C to stop watching; the endpoint stays deployed",
    });
    while !interrupt.wait(POLL_INTERVAL) {
        if !is_quiet {
            logs.poll();
        }
    }
    Ok(())
}

/// Prints the endpoint's URL, or fails if the cluster cannot serve it.
pub fn announce(target: &TargetCluster, view: &FunctionView) -> CliResult<()> {
    let Some(url) = &view.url else {
        let message = format!("{NO_WEB_LISTENER}; or use a temporary node with --temporary");
        return Err(CliError::local(message));
    };
    out::report(&target.globals, view, format!("Serving {} at {url}", view.function))
}
