//! A model of the sessions that consensus provides. A node has a session while it reaches a
//! majority, and trusts it for 3 s after the last renewal. Other nodes learn of its end only after
//! that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use faasm_types::id::{Incarnation, NodeId};
use rand::Rng;
use rand::rngs::StdRng;

use super::now;
use super::process::SimNodeProcess;

const LEASE: Duration = Duration::from_secs(3);
/// How much later than its node the cluster ends a session.
const EXPIRY_MARGIN: Duration = Duration::from_millis(400);

pub struct SimSessions {
    nodes: usize,
    granted: BTreeMap<NodeId, (Incarnation, Instant)>,
    open: BTreeMap<NodeId, (Incarnation, u64)>,
    /// Each node's view: the last session that was opened, and those that are open.
    known: BTreeMap<NodeId, (u64, OpenSessions)>,
    /// The last session that was opened.
    newest: u64,
    leader: Option<NodeId>,
    /// The nodes that reached a majority at the last tick.
    served: BTreeSet<NodeId>,
}

type OpenSessions = BTreeMap<NodeId, (Incarnation, u64)>;

impl SimSessions {
    pub fn new(nodes: usize) -> Self {
        let (granted, open, known) = Default::default();
        Self { nodes, granted, open, known, newest: 0, leader: None, served: BTreeSet::new() }
    }

    /// Whether a process may start calls.
    pub fn is_live(&self, process: &SimNodeProcess) -> bool {
        let granted = self.granted.get(&process.node);
        granted.is_some_and(|(of, at)| {
            // By its own clock.
            let since = now().saturating_duration_since(*at) * process.rate() / 100;
            *of == process.incarnation && since < LEASE
        })
    }

    /// Whether a process reaches a majority.
    pub fn has_quorum(&self, process: &SimNodeProcess) -> bool {
        process.is_running() && self.served.contains(&process.node)
    }

    /// The sessions that a node has heard of.
    pub fn known(&self, node: NodeId) -> BTreeMap<NodeId, Incarnation> {
        let open = self.known.get(&node).map(|(_, open)| open.iter());
        open.into_iter().flatten().map(|(node, (process, _))| (*node, *process)).collect()
    }

    /// The number of a node's open session; 0 when there is none.
    pub fn opened(&self, node: NodeId) -> u64 {
        self.open.get(&node).map_or(0, |(_, opened)| *opened)
    }

    /// The session of `node` that `reader` has heard of.
    pub fn known_session(&self, reader: NodeId, node: NodeId) -> Option<u64> {
        let (_, open) = self.known.get(&reader)?;
        open.get(&node).map(|(_, opened)| *opened)
    }

    /// Whether `reader` has heard that this session of `node` is over.
    pub fn is_over(&self, reader: NodeId, node: NodeId, opened: u64) -> bool {
        self.known.get(&reader).is_some_and(|(newest, open)| {
            *newest >= opened && open.get(&node).map(|(_, now)| *now) != Some(opened)
        })
    }

    /// Gives a node a new session, of which all nodes hear at once.
    pub fn replace(&mut self, node: NodeId) {
        self.newest += 1;
        self.open.get_mut(&node).expect("the node has a session").1 = self.newest;
        self.known.values_mut().for_each(|view| *view = (self.newest, self.open.clone()));
    }

    /// Renews and expires sessions.
    pub fn tick(
        &mut self,
        now: Instant,
        processes: &BTreeMap<NodeId, Arc<SimNodeProcess>>,
        partitioned: &BTreeSet<(NodeId, NodeId)>,
        rng: &mut StdRng,
    ) {
        let running: Vec<_> = processes.values().filter(|process| process.is_running()).collect();
        let open =
            |a: NodeId, b: NodeId| !partitioned.contains(&(a, b)) && !partitioned.contains(&(b, a));
        let in_majority = |process: &Arc<SimNodeProcess>| {
            running.iter().filter(|other| open(process.node, other.node)).count() > self.nodes / 2
        };
        let mut leaders: Vec<_> = running.iter().filter(|process| in_majority(process)).collect();
        leaders.sort_by_key(|process| (Some(process.node) != self.leader, process.node));
        self.leader = leaders.first().map(|leader| leader.node);
        // The leader serves all that it reaches.
        let reached =
            |process: &&&Arc<SimNodeProcess>| self.leader.is_some_and(|at| open(at, process.node));
        let served: Vec<_> = running.iter().filter(reached).copied().cloned().collect();
        for process in &served {
            self.granted.insert(process.node, (process.incarnation, now));
            let (incarnation, newest) = (process.incarnation, &mut self.newest);
            let session = self.open.entry(process.node).or_insert((Incarnation(0), 0));
            if session.0 != incarnation {
                *newest += 1;
                *session = (incarnation, *newest);
            }
        }
        self.served = served.iter().map(|process| process.node).collect();
        if !served.is_empty() {
            let granted = &self.granted;
            self.open.retain(|node, _| {
                granted.get(node).is_some_and(|(_, at)| now < *at + LEASE + EXPIRY_MARGIN)
            });
        }
        for process in &served {
            // Nodes learn of commits with a delay.
            if rng.random_bool(0.7) {
                self.known.insert(process.node, (self.newest, self.open.clone()));
            }
        }
    }
}
