//! Answers requests for the stacks and profiles of the calls on this node.
//!
//! | File | Purpose |
//! |---|---|
//! | `stacks` | Asks the threads of running calls where they are |
//! | `final_stacks` | Keeps the stacks of calls that have failed or were aborted |
//! | `profiles` | The profiles that are taking samples, and their leases |

mod final_stacks;
mod profiles;
mod stacks;

use std::sync::Arc;
use std::time::Duration;

use faasm_monitor::CallInspector;
use faasm_types::id::CallId;
use faasm_util::clock;
use faasm_wire::calls::CallPhase;
use faasm_wire::inspection::{InspectionSubject, NodeProfile, NodeStacks, ProfileRequest};
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;

pub(super) use self::final_stacks::FinalStacks;
pub(super) use self::profiles::ActiveProfiles;
use super::Calls;
use super::live::LiveCall;
use super::spec::CallSpec;

/// The time that blocked threads get to report their waits before a profile is read.
const WAIT_REPORT_DELAY: Duration = Duration::from_millis(50);

impl CallInspector for Calls {
    fn stacks(self: Arc<Self>, subject: InspectionSubject) -> BoxFuture<'static, NodeStacks> {
        Box::pin(async move { stacks::collect(&self, &subject).await })
    }

    fn profile(
        self: Arc<Self>,
        request: ProfileRequest,
        runtime: Handle,
    ) -> BoxFuture<'static, NodeProfile> {
        Box::pin(async move {
            let failure =
                |error: String| NodeProfile { error: Some(error), ..NodeProfile::default() };
            let profile = match self.profiles.renew(&request, clock::now()) {
                Ok(profile) => profile,
                Err(error) => return failure(error.to_string()),
            };
            // A call that starts from now on attaches itself.
            for live in self.inspected_calls(&request.subject) {
                live.control.attach_profile(&profile);
            }
            tokio::time::sleep(WAIT_REPORT_DELAY).await;
            if request.is_last {
                self.profiles.remove(&request);
            }
            let samples = runtime.spawn_blocking(move || profile.take()).await;
            samples.unwrap_or_else(|error| failure(format!("failed to read the samples: {error}")))
        })
    }
}

impl Calls {
    fn inspected_calls(&self, subject: &InspectionSubject) -> Vec<Arc<LiveCall>> {
        let is_match =
            |live: &&Arc<LiveCall>| selects(subject, &live.spec) && live.phase() != CallPhase::Done;
        self.read(|tree| tree.hosted().filter(is_match).cloned().collect())
    }
}

fn selects(subject: &InspectionSubject, spec: &CallSpec) -> bool {
    let is_function =
        |name: &str| name.split_once('/') == Some((spec.key.user.as_str(), spec.key.name.as_str()));
    match subject {
        InspectionSubject::Call(call) => {
            is_within(*call, spec.call, spec.tree.root, &spec.ancestors)
        }
        InspectionSubject::Function(name) => is_function(name),
        InspectionSubject::Actor { function, key } => {
            is_function(function)
                && spec.role.activation().is_some_and(|it| it.actor().key.as_str() == key)
        }
        InspectionSubject::Trace { user, trace } => {
            spec.tree.trace == *trace && spec.key.user.as_str() == user
        }
    }
}

/// Whether `call` is `top` or one of its descendants.
fn is_within(top: CallId, call: CallId, root: CallId, ancestors: &[CallId]) -> bool {
    top == call || top == root || ancestors.contains(&top)
}
