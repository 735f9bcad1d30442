//! Describes and places the calls that are the instances of actors.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use faasm_instance::CallDescription;
use faasm_scheduler::{CallRequirements, PreferredNodes, StartTarget};
use faasm_types::errno::{CallError, Errno};
use faasm_types::id::{CallId, NodeId};
use faasm_wire::actors::ActorReservation;
use faasm_wire::calls::CallEntry;

use super::Calls;
use super::accounts::LocalFunction;
use super::spec::{CallSpec, TreeSpec};

/// Stands for no deadline. The limits of an actor apply to each message instead.
const ACTIVATION_LIFETIME: Duration = Duration::from_secs(100 * 365 * 24 * 3600);

impl Calls {
    /// Builds the root call of an activation, except for its role.
    pub fn activation_spec(
        &self,
        call: CallId,
        function: LocalFunction,
        reservation: ActorReservation,
    ) -> CallSpec {
        let LocalFunction { key, entry, usage } = function;
        let user = self.accounts.user(&key.user);
        let (start, args, input) = (CallEntry::Main, Vec::new(), Bytes::new());
        let description = CallDescription { call, key, entry, start, args, input };
        let tree =
            TreeSpec::of_root(call, self.node.me, ACTIVATION_LIFETIME, self.node.random_u128());
        let mut spec = CallSpec::new(description, usage, user, tree);
        spec.scheduling.cpus = reservation.cpus;
        spec.scheduling.reserve_memory = reservation.memory;
        spec
    }

    /// Chooses the node for a function's activation number `count`.
    ///
    /// The current load says little about where a long-lived actor will find a core: a pool of
    /// workers is idle while it is created. Activations therefore prefer the cluster's cores in
    /// turn, beginning with this node's, and the scheduler only avoids a node that is busy.
    pub fn place_activation(
        &self,
        function: LocalFunction,
        reservation: ActorReservation,
        count: usize,
    ) -> Result<NodeId, CallError> {
        let scheduler = &self.node.scheduler;
        let requirements = self.activation_spec(CallId(0), function, reservation).requirements();
        scheduler.check_feasible(&requirements)?;
        let nodes = scheduler.node_capacities(&requirements.constraints);
        let mut cores = nodes.iter().flat_map(|it| std::iter::repeat_n(it.node, it.cores as usize));
        let position = count.checked_rem(cores.clone().count());
        let preferred = position.and_then(|position| cores.nth(position)).ok_or_else(|| {
            CallError::new(Errno::Unavailable, "no node that may run the actor is available")
        })?;
        let near = Some(Arc::new(PreferredNodes { nodes: vec![preferred], bytes: Some(0) }));
        Ok(match scheduler.place(&CallRequirements { near, ..requirements }, &[]) {
            Some(StartTarget::Local(_)) => self.node.me,
            Some(StartTarget::Remote(remote)) => remote.node(),
            None => preferred,
        })
    }
}
