//! `faasm stack` and `faasm profile`, and what `run`, `invoke` and `mpirun` print of both.
//!
//! | File | Purpose |
//! |---|---|
//! | `stack`, `stack_text` | The command, and stacks as text |
//! | `profile`, `recording` | The command, and reading samples while calls run |
//! | `profile_text`, `flame_graph` | The hottest functions, folded stacks, and the SVG file |

mod flame_graph;
pub mod profile;
mod profile_text;
pub mod recording;
pub mod stack;
mod stack_text;

use clap::Args;
use faasm_wire::actors::ActorKey;

use super::calls::CallSelector;
use crate::client::{ClusterClient, InspectionTarget};
use crate::exit::{CliError, CliResult};

/// Selects the calls to inspect.
#[derive(Debug, Args)]
struct TargetArgs {
    /// Id of a call or a job, which includes its descendants, or [USER/]NAME for all calls of a
    /// function.
    #[arg(value_name = "CALL")]
    call: CallSelector,
    /// Select only the function's actor with this key.
    #[arg(long, value_name = "KEY")]
    actor: Option<ActorKey>,
}

impl TargetArgs {
    fn target(&self, client: &ClusterClient) -> CliResult<InspectionTarget> {
        match (&self.call, &self.actor) {
            (CallSelector::Id(call), None) => Ok(InspectionTarget::Call(call.to_string())),
            (CallSelector::Id(_), Some(_)) => {
                Err(CliError::usage("--actor needs the name of a function, not a call id"))
            }
            (CallSelector::Newest(name), None) => Ok(InspectionTarget::Function(name.key(client)?)),
            (CallSelector::Newest(name), Some(key)) => {
                Ok(InspectionTarget::Actor(name.key(client)?, key.as_str().to_owned()))
            }
        }
    }
}

/// Warns that the calls on some nodes are missing from the result.
fn warn_about_silent_nodes(nodes: &[String]) {
    if !nodes.is_empty() {
        crate::out::note(format_args!(
            "faasm: warning: calls on {} are missing: no response, or a release before 0.5",
            nodes.join(", ")
        ));
    }
}

/// Makes a node's text safe for one line of a terminal or a file.
fn one_line(text: &str) -> String {
    text.replace(char::is_control, "?")
}
