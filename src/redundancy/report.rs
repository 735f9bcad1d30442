//! Turns the facts of a survey into the reasons why no node may be lost now. Pure.

use std::collections::BTreeMap;
use std::fmt;

use faasm_types::id::NodeId;
use faasm_util::plural::counted;

use super::store::Store;
use super::tolerance::{ClusterLayout, LossTolerance, ReplicaSpread};

/// The facts about one store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) struct StoreCensus {
    /// The number of units that each node has yet to receive.
    pub lacking: BTreeMap<NodeId, usize>,
    /// The number of units that no live node has. `lacking` excludes them.
    pub not_found: usize,
    /// What depends on those units.
    pub affected: Vec<String>,
    /// A change in progress that concerns the store as a whole.
    pub changing: Option<String>,
    /// Why the store could not be checked.
    pub failure: Option<String>,
    /// Whether the store survives the loss of a node once it has all its replicas.
    pub is_replicated: bool,
    pub spread: ReplicaSpread,
}

/// The facts about the cluster.
pub(super) enum Survey {
    /// This node cannot confirm that its view of the cluster is current.
    NoQuorum(NodeId),
    Complete {
        down: Vec<NodeId>,
        layout: ClusterLayout,
        /// In the order of [`Store::ALL`].
        stores: Box<[StoreCensus; Store::ALL.len()]>,
    },
}

/// A reason why no node should be stopped now.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deficit {
    NoQuorum(NodeId),
    Down(NodeId),
    /// A live node has yet to receive replicas.
    Lacking {
        store: Store,
        node: NodeId,
        count: usize,
    },
    Changing {
        store: Store,
        what: String,
    },
    /// Only nodes that are down or draining can have these units.
    Unavailable {
        store: Store,
        count: usize,
    },
    Unchecked {
        store: Store,
        reason: String,
    },
}

impl Deficit {
    /// Whether the live nodes can resolve it by themselves.
    pub fn is_pending(&self) -> bool {
        match self {
            Self::NoQuorum(_) | Self::Lacking { .. } | Self::Changing { .. } => true,
            Self::Down(_) | Self::Unavailable { .. } | Self::Unchecked { .. } => false,
        }
    }
}

impl fmt::Display for Deficit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NoQuorum(node) => write!(f, "{node} is starting or has no quorum"),
            Self::Down(node) => write!(f, "{node} is down"),
            Self::Lacking { store: Store::Raft, node, .. } => {
                write!(f, "{node} is catching up on the Raft log")
            }
            Self::Lacking { store, node, count } => {
                write!(f, "{node} is catching up on {}", counted(count, store.unit()))
            }
            Self::Changing { what, .. } => f.write_str(what),
            Self::Unavailable { store, count } => {
                write!(f, "no active node has {}", counted(count, store.unit()))
            }
            Self::Unchecked { store, reason } => {
                write!(f, "failed to check the {}s: {reason}", store.unit())
            }
        }
    }
}

/// Data that no member has. Waiting does not help, so it is not a [`Deficit`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LostData {
    pub store: Store,
    pub count: usize,
    affected: Vec<String>,
}

/// The most functions that a message names.
const MAX_NAMED: usize = 10;

impl fmt::Display for LostData {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the cluster has lost {}", counted(self.count, self.store.unit()))?;
        let (named, others) = self.affected.split_at(self.affected.len().min(MAX_NAMED));
        if !named.is_empty() {
            write!(f, ", needed by {}", named.join(", "))?;
        }
        if !others.is_empty() {
            write!(f, " and {} more", others.len())?;
        }
        Ok(())
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RedundancyReport {
    pub deficits: Vec<Deficit>,
    pub lost: Vec<LostData>,
    pub tolerance: LossTolerance,
    /// Whether the size and the settings of the cluster provide for the loss of a node.
    is_replicated: bool,
}

impl RedundancyReport {
    pub(super) fn assess(survey: Survey) -> Self {
        let (down, layout, stores) = match survey {
            Survey::Complete { down, layout, stores } => (down, layout, *stores),
            Survey::NoQuorum(node) => {
                let deficit = Deficit::NoQuorum(node);
                let tolerance = LossTolerance::none(vec![deficit.to_string()]);
                return Self { deficits: vec![deficit], tolerance, ..Self::default() };
            }
        };
        let mut deficits: Vec<_> = down.iter().copied().map(Deficit::Down).collect();
        let (mut lost, mut all_replicated) = (Vec::new(), true);
        let mut spreads = Vec::new();
        for (store, census) in Store::ALL.into_iter().zip(stores) {
            let StoreCensus {
                lacking,
                not_found,
                affected,
                changing,
                failure,
                is_replicated,
                spread,
            } = census;
            spreads.push((store, spread));
            let lacking = lacking.into_iter().filter(|(node, _)| !down.contains(node));
            deficits.extend(lacking.map(|(node, count)| Deficit::Lacking { store, node, count }));
            deficits.extend(changing.map(|what| Deficit::Changing { store, what }));
            deficits.extend(failure.map(|reason| Deficit::Unchecked { store, reason }));
            match not_found {
                0 => {}
                count if down.is_empty() => lost.push(LostData { store, count, affected }),
                count => deficits.push(Deficit::Unavailable { store, count }),
            }
            all_replicated &= is_replicated;
        }
        let doubts = deficits.iter().filter(|deficit| {
            matches!(deficit, Deficit::Unavailable { .. } | Deficit::Unchecked { .. })
        });
        let doubts: Vec<String> = doubts.map(Deficit::to_string).collect();
        let tolerance = if doubts.is_empty() {
            LossTolerance::assess(&layout, &spreads)
        } else {
            LossTolerance::none(doubts)
        };
        Self { deficits, lost, tolerance, is_replicated: all_replicated }
    }

    /// Whether all members are up and have all their replicas.
    pub fn is_in_sync(&self) -> bool {
        self.deficits.is_empty()
    }

    /// Whether the cluster would keep its data and its quorum if any one node were destroyed now.
    pub fn can_lose_node(&self) -> bool {
        self.is_in_sync() && self.is_replicated
    }

    /// Describes the deficits that the live nodes can resolve by themselves.
    pub fn pending(&self) -> Vec<String> {
        self.describe(Deficit::is_pending)
    }

    /// Like [`Self::pending`], but includes the stores that could not be checked.
    pub(super) fn unconfirmed(&self) -> Vec<String> {
        self.describe(|it| it.is_pending() || matches!(it, Deficit::Unchecked { .. }))
    }

    /// Describes why the removal of a node could lose data. Copies that are in progress do not
    /// depend on a node that is down.
    pub(super) fn obstacles_to_removal(&self, is_up: bool) -> Vec<String> {
        self.describe(|deficit| match deficit {
            Deficit::Down(_) => false,
            Deficit::NoQuorum(_) | Deficit::Unavailable { .. } | Deficit::Unchecked { .. } => true,
            // These blobs may have no replica on a live node.
            Deficit::Changing { store: Store::Blobs, .. } => true,
            Deficit::Lacking { .. } | Deficit::Changing { .. } => is_up,
        })
    }

    pub(super) fn describe(&self, select: impl Fn(&Deficit) -> bool) -> Vec<String> {
        self.deficits.iter().filter(|it| select(it)).map(Deficit::to_string).collect()
    }

    /// The number of replicas of a store that live nodes have yet to receive.
    pub fn missing_replicas(&self, of: Store) -> usize {
        let count = |deficit: &Deficit| match deficit {
            Deficit::Lacking { store, count, .. } if *store == of => *count,
            _ => 0,
        };
        self.deficits.iter().map(count).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const N2: NodeId = NodeId(2);

    fn assess(down: &[NodeId], of: Store, change: impl Fn(&mut StoreCensus)) -> RedundancyReport {
        let stores = Store::ALL.map(|store| {
            let mut census = StoreCensus { is_replicated: true, ..StoreCensus::default() };
            if store == of {
                change(&mut census);
            }
            census
        });
        RedundancyReport::assess(Survey::Complete {
            down: down.to_vec(),
            layout: ClusterLayout::default(),
            stores: Box::new(stores),
        })
    }

    #[test]
    fn any_doubt_about_any_store_forbids_the_loss_of_a_node() {
        let doubts: [fn(&mut StoreCensus); 4] = [
            |census| census.lacking = [(N2, 1)].into(),
            |census| census.changing = Some("changing".into()),
            |census| census.failure = Some("failed".into()),
            |census| census.is_replicated = false,
        ];
        for store in Store::ALL {
            assert!(assess(&[], store, |_| {}).can_lose_node());
            assert!(!assess(&[N2], store, |_| {}).can_lose_node());
            for doubt in doubts {
                assert!(!assess(&[], store, doubt).can_lose_node(), "{store:?}");
            }
        }
        assert!(!RedundancyReport::assess(Survey::NoQuorum(N2)).is_in_sync());
    }

    #[test]
    fn a_store_that_cannot_be_checked_blocks_new_nodes_and_removals() {
        let report = assess(&[], Store::Blobs, |census| census.failure = Some("503".into()));
        assert_eq!(report.unconfirmed(), ["failed to check the blobs: 503"]);
        assert_eq!(report.obstacles_to_removal(true), report.unconfirmed());
        assert!(report.pending().is_empty());
    }

    #[test]
    fn a_search_but_not_a_copy_blocks_the_removal_of_a_stopped_node() {
        let report = assess(&[N2], Store::Blobs, |census| {
            (census.lacking, census.changing) = ([(NodeId(1), 1)].into(), Some("searching".into()));
        });
        assert_eq!(report.obstacles_to_removal(false), ["searching"]);
    }

    #[test]
    fn data_is_lost_only_if_no_member_is_down() {
        let missing = |census: &mut StoreCensus| {
            (census.not_found, census.affected) = (2, vec!["alice/f version 1".into()]);
        };
        let report = assess(&[], Store::Blobs, missing);
        assert!(report.is_in_sync());
        let expected = "the cluster has lost 2 blobs, needed by alice/f version 1";
        assert_eq!(report.lost[0].to_string(), expected);

        let report = assess(&[N2], Store::Blobs, missing);
        let unavailable = Deficit::Unavailable { store: Store::Blobs, count: 2 };
        assert_eq!(report.deficits, [Deficit::Down(N2), unavailable]);
        assert!(report.lost.is_empty() && report.pending().is_empty());
    }
}
