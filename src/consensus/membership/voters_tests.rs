use super::*;

const REPLACE_AFTER: Duration = Duration::from_secs(60);
const HEALTHY: VoterHealth = VoterHealth {
    worker: false,
    member: true,
    draining: false,
    live: true,
    caught_up: true,
    downtime: Duration::ZERO,
    transfer_attempts: 0,
    zone: None,
};

fn ids(ids: &[u64]) -> Vec<NodeId> {
    ids.iter().copied().map(NodeId).collect()
}

fn conf(voters: &[u64], learners: &[u64]) -> GroupConfig {
    GroupConfig::new(ids(voters), ids(learners))
}

fn all_healthy(count: u64) -> VoterHealthMap {
    (1..=count).map(|id| (NodeId(id), HEALTHY)).collect()
}

fn set(nodes: &mut VoterHealthMap, id: u64, change: impl Fn(&mut VoterHealth)) {
    change(nodes.get_mut(&NodeId(id)).unwrap());
}

fn down(nodes: &mut VoterHealthMap, id: u64, seconds: u64) {
    set(nodes, id, |node| (node.live, node.downtime) = (false, Duration::from_secs(seconds)));
}

fn plan(leader: u64, conf: &GroupConfig, nodes: &VoterHealthMap) -> VoterPlan {
    next_step(NodeId(leader), conf, nodes, 3, REPLACE_AFTER)
}

fn voters(changes: &[u64]) -> VoterPlan {
    VoterPlan::Change(ids(changes).into_iter().map(VoterChange::Voter).collect())
}

#[test]
fn a_member_follows_at_once_and_votes_when_it_has_caught_up() {
    let mut nodes = all_healthy(3);
    set(&mut nodes, 2, |node| node.caught_up = false);
    set(&mut nodes, 3, |node| node.live = false);
    let learner = |id| VoterPlan::Change(vec![VoterChange::Learner(NodeId(id))]);
    assert_eq!(plan(1, &conf(&[1], &[]), &nodes), learner(2));
    assert_eq!(plan(1, &conf(&[1], &[2]), &nodes), learner(3));
    assert_eq!(plan(1, &conf(&[1], &[2, 3]), &nodes), VoterPlan::NoChange);
    set(&mut nodes, 2, |node| node.caught_up = true);
    assert_eq!(
        plan(1, &conf(&[1], &[2, 3]), &nodes),
        VoterPlan::NoChange,
        "two are worse than one"
    );
    assert_eq!(plan(1, &conf(&[1], &[2, 3]), &all_healthy(3)), voters(&[2, 3]));
}

#[test]
fn the_number_of_voters_goes_with_the_number_of_nodes() {
    assert_eq!(plan(1, &conf(&[1], &[2]), &all_healthy(2)), VoterPlan::NoChange);
    assert_eq!(plan(1, &conf(&[1, 2, 3], &[4]), &all_healthy(4)), VoterPlan::NoChange);
    assert_eq!(plan(2, &conf(&[1, 2, 3], &[4, 5]), &all_healthy(5)), voters(&[4, 5]));
    assert_eq!(plan(2, &conf(&[1, 2, 3, 4, 5], &[6, 7]), &all_healthy(7)), VoterPlan::NoChange);
}

#[test]
fn a_dead_voter_is_replaced_after_the_delay_and_only_by_a_healthy_node() {
    let group = conf(&[1, 2, 3], &[4]);
    let mut nodes = all_healthy(4);
    down(&mut nodes, 3, 59);
    assert_eq!(plan(1, &group, &nodes), VoterPlan::NoChange);
    down(&mut nodes, 3, 60);
    let replaced =
        VoterPlan::Change(vec![VoterChange::Voter(NodeId(4)), VoterChange::Learner(NodeId(3))]);
    assert_eq!(plan(1, &group, &nodes), replaced);
    let bad: [fn(&mut VoterHealth); 3] =
        [|n| n.live = false, |n| n.caught_up = false, |n| n.draining = true];
    for bad in bad {
        let mut nodes = nodes.clone();
        set(&mut nodes, 4, bad);
        assert_eq!(plan(1, &group, &nodes), VoterPlan::NoChange);
    }
    down(&mut nodes, 3, 0);
    assert_eq!(
        plan(1, &conf(&[1, 2, 4], &[3]), &all_healthy(4)),
        VoterPlan::NoChange,
        "it stays replaced"
    );
}

#[test]
fn a_draining_or_removed_voter_is_replaced_immediately() {
    let group = conf(&[1, 2, 3], &[4]);
    let mut nodes = all_healthy(4);
    set(&mut nodes, 2, |node| node.draining = true);
    let drained =
        VoterPlan::Change(vec![VoterChange::Voter(NodeId(4)), VoterChange::Learner(NodeId(2))]);
    assert_eq!(plan(1, &group, &nodes), drained);
    set(&mut nodes, 2, |node| node.member = false);
    let removed =
        VoterPlan::Change(vec![VoterChange::Voter(NodeId(4)), VoterChange::Remove(NodeId(2))]);
    assert_eq!(plan(1, &group, &nodes), removed);
    assert_eq!(
        plan(1, &conf(&[1, 3, 4], &[2]), &nodes),
        VoterPlan::Change(vec![VoterChange::Remove(NodeId(2))])
    );
}

#[test]
fn a_leaving_leader_transfers_leadership_first() {
    let mut nodes = all_healthy(4);
    set(&mut nodes, 1, |node| node.draining = true);
    down(&mut nodes, 2, 1);
    assert_eq!(plan(1, &conf(&[1, 2, 3], &[4]), &nodes), VoterPlan::TransferLeadership(NodeId(3)));
    let mut two = all_healthy(2);
    set(&mut two, 1, |node| node.member = false);
    assert_eq!(plan(1, &conf(&[1], &[2]), &two), voters(&[2]), "there must be another voter");
    assert_eq!(plan(1, &conf(&[1, 2], &[]), &two), VoterPlan::TransferLeadership(NodeId(2)));
    let gone = VoterPlan::Change(vec![VoterChange::Remove(NodeId(1))]);
    assert_eq!(plan(2, &conf(&[1, 2], &[]), &two), gone);
}

#[test]
fn no_change_loses_the_live_majority() {
    let group = conf(&[1, 2, 3], &[]);
    let mut nodes = all_healthy(3);
    down(&mut nodes, 3, 100);
    set(&mut nodes, 2, |node| node.member = false);
    // Two nodes remain, so only the leader votes.
    let alone = vec![VoterChange::Remove(NodeId(2)), VoterChange::Learner(NodeId(3))];
    assert_eq!(plan(1, &group, &nodes), VoterPlan::Change(alone));
    let group = conf(&[1, 2, 3, 4, 5], &[]);
    let mut nodes = all_healthy(5);
    down(&mut nodes, 4, 1);
    down(&mut nodes, 5, 1);
    assert!(check_removable(NodeId(4), &group, &nodes, 3).is_ok());
    down(&mut nodes, 3, 1);
    let reason = check_removable(NodeId(4), &group, &nodes, 3).unwrap_err().to_string();
    assert!(
        reason.contains("cannot remove node n4 now") && reason.contains("n3, n4, n5"),
        "{reason}"
    );
    assert!(check_removable(NodeId(6), &group, &nodes, 3).is_ok(), "it does not vote");
}

/// From any configuration and any health of the nodes, each change keeps a live majority, promotes
/// only healthy nodes and keeps the leader as a voter, and the changes converge.
#[test]
fn random_configurations_converge() {
    use rand::rngs::StdRng;
    use rand::{Rng, SeedableRng};
    for seed in 0..20_000 {
        faasm_harness::announce_seed(seed);
        let mut rng = StdRng::seed_from_u64(seed);
        let count = rng.random_range(1..=8);
        let mut nodes = all_healthy(count);
        for node in nodes.values_mut() {
            node.member = rng.random_range(0..5) > 0;
            node.draining = rng.random_range(0..6) == 0;
            node.live = rng.random_range(0..5) > 0;
            node.caught_up = rng.random_range(0..6) > 0;
            node.downtime =
                Duration::from_secs(if node.live { 0 } else { rng.random_range(0..120) });
        }
        let mut group = random_group(&mut rng, count);
        let Some(mut leader) =
            group.voters().iter().copied().find(|id| health_of(&nodes, *id).live)
        else {
            continue;
        };
        if check_live_majority(group.voters(), &nodes).is_err() {
            continue;
        }
        let converged =
            (0..30).any(|_| match next_step(leader, &group, &nodes, 3, REPLACE_AFTER) {
                VoterPlan::NoChange | VoterPlan::Wait(_) => true,
                VoterPlan::TransferLeadership(to) => {
                    assert!(group.voters().contains(&to) && health_of(&nodes, to).is_healthy());
                    leader = to;
                    false
                }
                VoterPlan::Change(changes) => {
                    let new = apply(&group, &changes);
                    assert!(new.voters().contains(&leader), "seed {seed}: {group:?} {changes:?}");
                    assert!(
                        check_live_majority(new.voters(), &nodes).is_ok(),
                        "seed {seed}: {changes:?}"
                    );
                    let added = new.voters().iter().filter(|id| !group.voters().contains(id));
                    assert!(
                        added.into_iter().all(|id| health_of(&nodes, *id).is_healthy()),
                        "seed {seed}"
                    );
                    group = new;
                    false
                }
            });
        assert!(converged, "seed {seed} does not converge: {group:?} {nodes:?}");
    }
}

fn random_group(rng: &mut rand::rngs::StdRng, count: u64) -> GroupConfig {
    use rand::Rng;
    let max = MAX_VOTERS.min(usize::try_from(count).unwrap());
    let voters = rng.random_range(1..=max);
    let mut all: Vec<u64> = (1..=count).collect();
    let mut chosen = Vec::new();
    for _ in 0..voters {
        chosen.push(all.remove(rng.random_range(0..all.len())));
    }
    conf(&chosen, &all)
}

fn apply(group: &GroupConfig, changes: &[VoterChange]) -> GroupConfig {
    let (mut voters, mut learners) = (group.voters().to_vec(), group.learners().to_vec());
    for change in changes {
        let (VoterChange::Voter(id) | VoterChange::Learner(id) | VoterChange::Remove(id)) = *change;
        voters.retain(|other| *other != id);
        learners.retain(|other| *other != id);
        match change {
            VoterChange::Voter(_) => voters.push(id),
            VoterChange::Learner(_) => learners.push(id),
            VoterChange::Remove(_) => {}
        }
    }
    GroupConfig::new(voters, learners)
}

/// Node N is healthy, and in the zone that letter N names, or in none for `-`.
fn zoned(layout: &str) -> VoterHealthMap {
    let zone = |name: char| (name != '-').then(|| ZoneId::of(&name.to_string()));
    let health = layout.chars().map(|name| VoterHealth { zone: zone(name), ..HEALTHY });
    (1..).map(NodeId).zip(health).collect()
}

/// The voters that leader 1 arrives at, from the first three nodes.
fn settled_voters(nodes: &VoterHealthMap, replicas: usize) -> Vec<NodeId> {
    let choose = |voters: Vec<NodeId>| {
        let learners = nodes.keys().copied().filter(|id| !voters.contains(id)).collect();
        let group = GroupConfig::new(voters, learners);
        desired_voters(NodeId(1), &group, nodes, replicas, REPLACE_AFTER)
    };
    let voters = choose(ids(&[1, 2, 3]));
    assert_eq!(choose(voters.clone()), voters, "the choice is stable");
    voters
}

#[test]
fn no_zone_has_a_majority_of_the_voters_if_that_can_be_avoided() {
    for (layout, replicas, expected) in [
        ("aabc", 3, &[1, 3, 4][..]),
        ("aaabbbccc", 3, &[1, 2, 4, 5, 7]),
        ("aaab--", 3, &[1, 2, 4, 5, 6]),
        ("aaab", 3, &[1, 2, 4]),
        ("aaaabbb", 3, &[1, 2, 3, 5, 6]),
        ("aaabc", 3, &[1, 4, 5]),
        ("aaabc", 5, &[1, 2, 3, 4, 5]),
    ] {
        let nodes = zoned(layout);
        assert_eq!(settled_voters(&nodes, replicas), ids(expected), "{layout}");
        let all: Vec<NodeId> = nodes.keys().copied().collect();
        let domain = |id| FailureDomain::new(id, nodes[&id].zone);
        assert!(are_settled(&ids(expected), &all, replicas, domain), "{layout}");
        assert!(!are_settled(&ids(&[1, 2, 3]), &all, replicas, domain), "{layout}");
    }
}

#[test]
fn a_lost_voter_is_replaced_from_its_own_zone_or_else_from_any() {
    let mut nodes = zoned("abcac");
    set(&mut nodes, 5, |node| node.draining = true);
    down(&mut nodes, 3, 60);
    assert_eq!(settled_voters(&nodes, 3), ids(&[1, 2, 4]));
    let mut nodes = zoned("abcaabc");
    down(&mut nodes, 3, 60);
    assert_eq!(settled_voters(&nodes, 3), ids(&[1, 2, 4, 6, 7]));
}

#[test]
fn worker_nodes_become_learners_together_and_never_vote() {
    let mut nodes = all_healthy(6);
    (4..=6).for_each(|id| set(&mut nodes, id, |node| node.worker = true));
    let learners = ids(&[4, 5, 6]).into_iter().map(VoterChange::Learner).collect();
    assert_eq!(plan(1, &conf(&[1, 2, 3], &[]), &nodes), VoterPlan::Change(learners));
    down(&mut nodes, 3, 3600);
    assert_eq!(plan(1, &conf(&[1, 2, 3], &[4, 5, 6]), &nodes), VoterPlan::NoChange);
}
