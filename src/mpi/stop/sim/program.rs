//! Random programs, which repeat their steps forever. The steps of all ranks come from one
//! sequence, so a program is free of deadlock even if every call synchronizes.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::SliceRandom;

/// The communicators that exist from the start, and whose contexts are their indices.
const COMMUNICATORS: usize = 4;

#[derive(Debug, Clone)]
pub enum Step {
    /// Makes no MPI call for this many turns.
    Compute(u32),
    Send {
        to: usize,
        id: u64,
    },
    Receive {
        from: usize,
        id: u64,
        polls: bool,
    },
    Collective(Collective),
    /// Waits for the rank's nonblocking collectives.
    WaitAll,
    /// Creates and frees a communicator, whose context differs in each iteration.
    Create(u64),
    Free(u64),
    Lock,
    Unlock,
    /// Takes or gives up something that cannot be saved.
    Hold(bool),
}

#[derive(Debug, Clone)]
pub struct Collective {
    pub id: u64,
    /// An index, or the id of the step that created it.
    pub comm: u64,
    pub to: Vec<usize>,
    pub from: Vec<usize>,
    pub is_blocking: bool,
}

#[derive(Debug)]
pub struct Program {
    pub groups: Vec<Vec<usize>>,
    /// By rank.
    pub steps: Vec<Vec<Step>>,
}

impl Program {
    pub fn random(rng: &mut StdRng) -> Self {
        let size = rng.random_range(2..=6);
        let subset = |rng: &mut StdRng| {
            let mut ranks: Vec<_> = (0..size).collect();
            ranks.shuffle(rng);
            ranks.split_off(rng.random_range(0..=size - 2))
        };
        let groups = (0..COMMUNICATORS).map(|_| subset(rng)).collect();
        let mut program = Self { groups, steps: vec![Vec::new(); size] };
        for id in (1..rng.random_range(2..12)).map(|index| index * 10) {
            program.add_event(&subset(rng), id, rng);
        }
        program.steps.iter_mut().for_each(|steps| steps.push(Step::WaitAll));
        program
    }

    fn add_event(&mut self, ranks: &[usize], id: u64, rng: &mut StdRng) {
        let (from, to, comm) = (ranks[0], ranks[1], rng.random_range(0..COMMUNICATORS));
        let group = self.groups[comm].clone();
        let compute = Step::Compute(rng.random_range(1..20));
        let receive = Step::Receive { from, id, polls: rng.random_bool(0.3) };
        match rng.random_range(0..12) {
            0..2 => self.steps[from].push(compute),
            2..5 => {
                self.steps[from].push(Step::Send { to, id });
                self.steps[to].push(receive);
            }
            5 => {
                self.steps[from].push(Step::Send { to, id });
                self.steps[to].extend([Step::Hold(true), receive, Step::Hold(false)]);
            }
            6 => self.add_to_all(ranks, &[Step::Lock, compute, Step::Unlock]),
            7 => {
                self.add_collective((comm as u64, id), (&group, &group), true);
                self.add_to_all(&group, &[Step::Create(id)]);
                self.add_collective((id, id + 1), (&group[..1], &group), true);
                self.add_to_all(&group, &[Step::Free(id)]);
            }
            _ => {
                // An allreduce, a broadcast or a reduction.
                let (all, root) = (&group[..], &group[..1]);
                let (from, to) = [(all, all), (root, all), (all, root)][rng.random_range(0..3)];
                self.add_collective((comm as u64, id), (from, to), rng.random_bool(0.7));
            }
        }
    }

    fn add_to_all(&mut self, ranks: &[usize], steps: &[Step]) {
        ranks.iter().for_each(|rank| self.steps[*rank].extend_from_slice(steps));
    }

    fn add_collective(
        &mut self,
        (comm, id): (u64, u64),
        (senders, receivers): (&[usize], &[usize]),
        is_blocking: bool,
    ) {
        for rank in std::cmp::max_by_key(senders, receivers, |ranks| ranks.len()) {
            let to = if senders.contains(rank) { receivers.to_vec() } else { Vec::new() };
            let from = if receivers.contains(rank) { senders.to_vec() } else { Vec::new() };
            self.steps[*rank].push(Step::Collective(Collective {
                id,
                comm,
                to,
                from,
                is_blocking,
            }));
        }
    }
}

pub fn context_of(comm: u64, iteration: usize) -> u64 {
    if comm < COMMUNICATORS as u64 { comm } else { comm + ((iteration as u64) << 32) }
}
