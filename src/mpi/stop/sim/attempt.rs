//! One attempt of a simulated job: its ranks, their nodes, and the messages between those.

use std::collections::{BTreeSet, VecDeque};

use faasm_wire::jobs::stop::{CollectiveCount, DelayKind, StopOrder, StopReport};
use faasm_wire::mpi::RankRoute;

use super::program::{Program, Step, context_of};
use crate::stop::rank::{CallClass, CallPhase, RankStop};

pub const NODES: usize = 3;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Message {
    is_collective: bool,
    from: usize,
    iteration: usize,
    id: u64,
}

/// As in the product, an image has nothing about collectives in progress or waits for the lock.
#[derive(Debug, Clone, Default)]
pub struct Image {
    position: usize,
    inbox: BTreeSet<Message>,
    collectives: Vec<CollectiveCount>,
    has_lock: bool,
}

#[derive(Default)]
struct Rank {
    stop: RankStop,
    /// The number of steps that it has completed.
    position: usize,
    inbox: BTreeSet<Message>,
    /// What its collectives wait for.
    expected: BTreeSet<Message>,
    call: Option<u64>,
    /// The turns that it has spent in its step.
    turns: u32,
    is_holding: bool,
}

pub struct Attempt<'a> {
    program: &'a Program,
    ranks: Vec<Rank>,
    nodes: Vec<usize>,
    /// The messages in flight to each node, with their receivers.
    network: [VecDeque<(usize, Message)>; NODES],
    /// The messages that each node has sent and handled.
    counts: [(u64, u64); NODES],
    /// The holder of the lock, followed by its waiters.
    lock: VecDeque<usize>,
}

impl Image {
    pub fn initial(program: &Program, rank: usize) -> Self {
        let groups = (0..).zip(&program.groups).filter(|(_, group)| group.contains(&rank));
        let counts = groups.map(|(context, _)| CollectiveCount { context, started: 0 });
        Self { collectives: counts.collect(), ..Self::default() }
    }
}

impl<'a> Attempt<'a> {
    pub fn restore(program: &'a Program, images: &[Image], nodes: Vec<usize>) -> Self {
        let restore = |image: &Image| {
            let (position, inbox) = (image.position, image.inbox.clone());
            let mut rank = Rank { position, inbox, ..Rank::default() };
            image.collectives.iter().for_each(|count| rank.stop.add_communicator(*count));
            rank
        };
        let lock: VecDeque<_> = (0..images.len()).filter(|rank| images[*rank].has_lock).collect();
        assert!(lock.len() <= 1, "several images hold the lock");
        let (network, counts) = Default::default();
        Self { program, ranks: images.iter().map(restore).collect(), nodes, network, counts, lock }
    }

    pub fn save(&self, me: usize) -> Image {
        let rank = &self.ranks[me];
        assert!(rank.stop.is_stopped(), "rank {me} continued after the job had stopped");
        assert!(!rank.is_holding, "rank {me} holds something that cannot be saved");
        Image {
            position: rank.position,
            inbox: rank.inbox.iter().filter(|it| !it.is_collective).copied().collect(),
            collectives: rank.stop.collectives().collect(),
            has_lock: self.lock.front() == Some(&me),
        }
    }

    /// The iteration of each rank.
    pub fn iterations(&self) -> impl Iterator<Item = usize> {
        self.ranks.iter().zip(&self.program.steps).map(|(rank, steps)| rank.position / steps.len())
    }

    pub fn on_order(&mut self, node: usize, order: &StopOrder) -> StopReport {
        let (begun, ended) = self.counts[node];
        let mut report = StopReport { begun, ended, ..StopReport::default() };
        for (me, rank) in self.ranks.iter_mut().enumerate().filter(|it| self.nodes[it.0] == node) {
            rank.stop.on_order(me as u32, order);
            rank.stop.report(me as u32, &mut report);
            let steps = &self.program.steps[me];
            if let Step::Receive { from, polls, .. } = &steps[rank.position % steps.len()]
                && (*polls || rank.turns > 0)
            {
                report.dependencies.push(RankRoute { from: me as u32, to: *from as u32 });
            }
            let is_lagging = rank.inbox.last().is_some_and(|it| it.is_collective);
            report.delayed.extend(is_lagging.then_some(me as u32));
            if is_lagging || !rank.expected.is_empty() {
                report.add_delay(DelayKind::Blocked, || super::OPEN_COLLECTIVE.to_owned());
            }
        }
        report
    }

    pub fn release(&mut self, node: usize) {
        let local = self.ranks.iter_mut().zip(&self.nodes).filter(|it| *it.1 == node);
        local.for_each(|(rank, _)| rank.stop.release());
    }

    /// Delivers some of the messages that are in flight to a node.
    pub fn deliver(&mut self, node: usize, max_messages: usize) {
        for _ in 0..max_messages {
            let Some((to, message)) = self.network[node].pop_front() else { return };
            self.ranks[to].accept(message);
            self.counts[node].1 += 1;
        }
    }

    /// Gives a rank one turn, in which it uses its [`RankStop`] as the dispatcher does.
    pub fn run(&mut self, me: usize) {
        let (steps, rank) = (&self.program.steps[me], &mut self.ranks[me]);
        let (step, iteration) = (&steps[rank.position % steps.len()], rank.position / steps.len());
        let class = match *step {
            Step::Compute(turns) if rank.turns < turns => return rank.turns += 1,
            Step::Compute(_) => return rank.complete_step(),
            Step::Hold(is_holding) => {
                rank.is_holding = is_holding;
                return rank.complete_step();
            }
            Step::Collective(_) | Step::Lock => CallClass::Synchronizing,
            _ => CallClass::Plain,
        };
        let call = *rank.call.get_or_insert_with(|| rank.stop.enter("MPI_Call", class));
        let phase = rank.stop.call(call).phase;
        if matches!(phase, CallPhase::Parked(_) | CallPhase::Admitted)
            && !rank.stop.try_proceed(call)
            && rank.can_stop(call)
        {
            return;
        }
        rank.turns += 1;
        if rank.turns == 1 {
            self.start(me, step, iteration);
        }
        self.poll(me, call, step, iteration);
    }

    fn start(&mut self, me: usize, step: &Step, iteration: usize) {
        let rank = &mut self.ranks[me];
        match *step {
            Step::Send { to, id } => {
                self.send(to, Message { is_collective: false, from: me, iteration, id });
            }
            Step::Collective(ref it) => {
                rank.stop.on_collective(context_of(it.comm, iteration));
                let message = |from| Message { is_collective: true, from, iteration, id: it.id };
                let needed = it.from.iter().map(|from| message(*from));
                rank.expected.extend(needed.filter(|message| !rank.inbox.remove(message)));
                it.to.iter().for_each(|to| self.send(*to, message(me)));
            }
            Step::Create(comm) => {
                let context = context_of(comm, iteration);
                rank.stop.add_communicator(CollectiveCount { context, started: 0 });
            }
            Step::Free(comm) => rank.stop.remove_communicator(context_of(comm, iteration)),
            Step::Lock => self.lock.push_back(me),
            Step::Unlock => assert_eq!(self.lock.pop_front(), Some(me), "the lock was lost"),
            Step::Compute(_) | Step::Receive { .. } | Step::WaitAll | Step::Hold(_) => {}
        }
    }

    fn poll(&mut self, me: usize, call: u64, step: &Step, iteration: usize) {
        let rank = &mut self.ranks[me];
        let message = |from, id| Message { is_collective: false, from, iteration, id };
        let is_done = match *step {
            Step::Receive { from, id, .. } => rank.inbox.contains(&message(from, id)),
            Step::Collective(ref it) if it.is_blocking => {
                rank.expected.iter().all(|m| m.id != it.id)
            }
            Step::WaitAll => rank.expected.is_empty(),
            Step::Lock => self.lock.front() == Some(&me),
            _ => true,
        };
        let is_waiting = rank.stop.call(call).phase == CallPhase::Waiting;
        if rank.turns > 1 || !is_done {
            rank.stop.set_asleep(call, !is_done);
        }
        match *step {
            _ if is_done && is_waiting => {
                rank.stop.call(call).phase = CallPhase::Parked(CallClass::Plain);
            }
            Step::Receive { from, id, .. } if is_done => {
                rank.inbox.remove(&message(from, id));
                let oldest = rank.inbox.iter().find(|it| (it.from, it.id) == (from, id));
                assert!(oldest.is_none_or(|it| it.iteration > iteration), "a message was repeated");
                rank.complete_step();
            }
            _ if is_done => rank.complete_step(),
            Step::Receive { polls: true, .. } => {
                rank.stop.on_miss();
                rank.leave_call();
            }
            Step::Receive { .. } | Step::WaitAll if rank.stop.is_stopping() && !is_waiting => {
                let phase =
                    if rank.can_stop(call) { CallPhase::Waiting } else { CallPhase::Active };
                rank.stop.call(call).phase = phase;
            }
            _ => {}
        }
    }

    fn send(&mut self, to: usize, message: Message) {
        let (from, node) = (self.nodes[message.from], self.nodes[to]);
        if from == node {
            return self.ranks[to].accept(message);
        }
        self.counts[from].0 += 1;
        self.network[node].push_back((to, message));
    }
}

impl Rank {
    fn accept(&mut self, message: Message) {
        let is_new = self.expected.remove(&message) || self.inbox.insert(message);
        assert!(is_new, "a message was repeated");
    }

    fn can_stop(&mut self, call: u64) -> bool {
        self.report_obstacle();
        if self.is_holding {
            self.stop.proceed(call);
        }
        !self.is_holding
    }

    fn report_obstacle(&mut self) {
        self.stop.set_obstacle(self.is_holding.then(|| "holds a resource".to_owned()));
    }

    fn leave_call(&mut self) {
        if let Some(call) = self.call.take() {
            self.report_obstacle();
            self.stop.leave(call);
        }
        self.turns = 0;
    }

    fn complete_step(&mut self) {
        self.leave_call();
        self.position += 1;
    }
}
