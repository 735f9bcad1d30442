//! After healing, the Raft configuration contains all members and has the target number of voters,
//! none of which is down or draining.

use faasm_harness::{Violation, violation};
use faasm_types::id::NodeId;

use crate::core::ConsensusCore;
use crate::membership::voters::target_voter_count;
use crate::sim::disk::SimRaftDisk;

pub fn check(core: &ConsensusCore<SimRaftDisk>) -> Result<(), Violation> {
    let (conf, members) = (core.machine().conf(), core.machine().members());
    let all: Vec<NodeId> = members.all().keys().copied().collect();
    if conf.is_joint() || conf.all().collect::<Vec<_>>() != all {
        return Err(violation!("the members are {all:?}, and the group is {conf:?}"));
    }
    let staying = members.all().values().filter(|member| !member.draining).count();
    if staying > 0 && conf.voters().len() != target_voter_count(staying) {
        let waits = core.status().blocked_reason;
        return Err(violation!("{staying} nodes stay, and {:?} vote; {waits:?}", conf.voters()));
    }
    let bad = conf.voters().iter().find(|id| {
        let drains = members.get(**id).is_none_or(|member| member.draining);
        staying > 0 && drains || core.machine().session(**id).is_none()
    });
    match bad {
        Some(bad) => Err(violation!("{bad} votes, and drains or is down")),
        None => Ok(()),
    }
}
