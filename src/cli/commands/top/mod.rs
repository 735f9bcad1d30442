//! `faasm top`: a terminal version of the web UI.
//!
//! `views` and `call` turn API responses into the lines of a `frame`; `terminal` draws frames and
//! handles keys.

mod call;
mod frame;
mod terminal;
mod views;

use std::io::{IsTerminal, stdin, stdout};
use std::time::Duration;

use clap::Args;
use faasm_config::units::parse_duration;
use faasm_types::id::CallId;

use self::views::{TABS, TopView};
use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::{GlobalArgs, out};

/// The width in columns when the output is not a terminal.
const PLAIN_WIDTH: usize = 120;
/// Limited because each refresh queries all nodes.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

/// Arguments of `faasm top`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm top
  faasm top --once
  faasm top 0123456789abcdef0123456789abcdef

Keys: 1 to 5 or Tab select a view; the arrow keys, j and k select a line; Enter opens a call and l its
log; Esc goes back; Space pauses; q quits. With --json, prints the node usage or the call's tree.")]
pub struct TopArgs {
    /// Start with this call: its tree on a timeline and, for an MPI job, the traffic between ranks.
    call: Option<CallId>,
    /// Print all views once and exit, as when there is no terminal.
    #[arg(long)]
    once: bool,
    /// Refresh interval.
    #[arg(long, value_name = "TIME", default_value = "1s", value_parser = parse_duration)]
    interval: Duration,
}

pub fn run(globals: &GlobalArgs, args: &TopArgs) -> CliResult<()> {
    let client = ClusterClient::find(globals)?;
    if globals.json {
        let view: serde_json::Value =
            args.call.map_or_else(|| client.node_usage(), |call| client.call_tree(call))?;
        return out::json(&view);
    }
    let call = args.call.map(TopView::Call);
    let is_dumb = std::env::var_os("TERM").is_some_and(|term| term == "dumb");
    if !args.once && !is_dumb && stdin().is_terminal() && stdout().is_terminal() {
        let first = call.unwrap_or(TopView::Overview);
        return terminal::watch(client, first, args.interval.max(MIN_INTERVAL));
    }
    let views = call.map_or(TABS.map(|(view, _)| view).to_vec(), |call| vec![call]);
    for view in views {
        view.load(&client, PLAIN_WIDTH)?.lines.iter().try_for_each(|line| out::line(&line.text))?;
    }
    Ok(())
}
