//! Simulates the stop protocol with the real coordinator and the real decisions of the ranks.
//!
//! In each step, a rank runs, a node receives messages, or the launcher reaches one node or saves
//! one rank. Every image must continue: a lost message blocks its receiver forever, and a repeated
//! one is detected by its identity. No checkpoint may be skipped.

mod attempt;
mod program;

use std::time::Duration;

use faasm_harness::{Violation, assert_seeds_pass, catch_violation, first_failure, violation};
use faasm_instance::checkpoint::{StopCoordinator, StopProgress};
use faasm_wire::jobs::stop::{StopAdmission, StopReport};
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};

use attempt::{Attempt, Image, NODES};
use program::Program;

const STEP: Duration = Duration::from_micros(50);
/// Ten seconds, for each stop and for the progress of a program.
const MAX_STEPS: u32 = 200_000;
const RESTARTS: u32 = 3;
const OPEN_COLLECTIVE: &str = "a collective is open";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PlantedBug {
    MessagesAreNotCounted,
    OpenCollectivesAreIgnored,
    NoRankIsAdmitted,
}

#[derive(Debug, Clone, Copy)]
enum Fault {
    /// The job restarts from its last checkpoint.
    Crash,
    /// The launcher gives up the checkpoint.
    Timeout,
}

enum Launcher {
    Idle,
    Stopping {
        coordinator: Box<StopCoordinator>,
        reports: Vec<StopReport>,
        next_round: Duration,
    },
    Saving(Vec<Image>),
    /// The next node to release.
    Releasing(usize),
}

struct Job<'a> {
    program: &'a Program,
    rng: StdRng,
    bug: Option<PlantedBug>,
    attempt: Attempt<'a>,
    launcher: Launcher,
    committed: Vec<Image>,
    commits: u32,
    /// How likely a node is to receive its messages in its turn.
    network_speed: f64,
}

impl<'a> Job<'a> {
    fn start(program: &'a Program, seed: u64, bug: Option<PlantedBug>) -> Self {
        let (ranks, mut rng) = (0..program.steps.len(), StdRng::seed_from_u64(seed));
        let committed: Vec<_> = ranks.clone().map(|rank| Image::initial(program, rank)).collect();
        let attempt = Attempt::restore(program, &committed, ranks.map(|it| it % NODES).collect());
        let network_speed = rng.random_range(0.1..1.0);
        Self {
            program,
            rng,
            bug,
            attempt,
            launcher: Launcher::Idle,
            committed,
            commits: 0,
            network_speed,
        }
    }

    fn inject(&mut self, fault: Fault) {
        self.launcher = Launcher::Releasing(0);
        if let Fault::Crash = fault {
            let nodes = self.committed.iter().map(|_| self.rng.random_range(0..NODES)).collect();
            self.attempt = Attempt::restore(self.program, &self.committed, nodes);
        }
    }

    fn step(&mut self, now: Duration) {
        match self.rng.random_range(0..=NODES + self.committed.len()) {
            node @ ..NODES if self.rng.random_bool(self.network_speed) => {
                self.attempt.deliver(node, self.rng.random_range(1..100));
            }
            ..NODES => {}
            NODES => self.run_launcher(now),
            rank => self.attempt.run(rank - NODES - 1),
        }
    }

    fn run_launcher(&mut self, now: Duration) {
        match &mut self.launcher {
            Launcher::Idle => {}
            Launcher::Stopping { next_round, .. } if now < *next_round => {}
            Launcher::Stopping { coordinator, reports, .. } if reports.len() < NODES => {
                let mut order = coordinator.order();
                if self.bug == Some(PlantedBug::NoRankIsAdmitted) {
                    (order.admission, order.needed) = (StopAdmission::None, Vec::new());
                }
                let mut report = self.attempt.on_order(reports.len(), &order);
                if self.bug == Some(PlantedBug::MessagesAreNotCounted) {
                    (report.begun, report.ended) = (0, 0);
                }
                if self.bug == Some(PlantedBug::OpenCollectivesAreIgnored) {
                    report.delay.take_if(|delay| delay.cause == OPEN_COLLECTIVE);
                }
                reports.push(report);
            }
            Launcher::Stopping { coordinator, reports, next_round } => {
                match coordinator.on_reports(now, std::mem::take(reports)) {
                    StopProgress::Pending(pause) => *next_round = now + pause,
                    StopProgress::Stopped => self.launcher = Launcher::Saving(Vec::new()),
                    StopProgress::Failed(_) => self.inject(Fault::Timeout),
                }
            }
            Launcher::Saving(images) if images.len() < self.committed.len() => {
                images.push(self.attempt.save(images.len()));
            }
            Launcher::Saving(images) => {
                self.committed = std::mem::take(images);
                self.commits += 1;
                self.launcher = Launcher::Releasing(0);
            }
            Launcher::Releasing(NODES) => self.launcher = Launcher::Idle,
            Launcher::Releasing(node) => {
                self.attempt.release(*node);
                *node += 1;
            }
        }
    }

    /// Runs for a while, and then takes a checkpoint. Returns `false` if that needs more steps.
    fn checkpoint(&mut self, max_steps: u32) -> bool {
        while !matches!(self.launcher, Launcher::Idle) || self.rng.random_bool(0.99) {
            self.step(Duration::ZERO);
        }
        let coordinator = StopCoordinator::new(1, STEP * MAX_STEPS).into();
        let next_round = Duration::ZERO;
        self.launcher = Launcher::Stopping { coordinator, reports: Vec::new(), next_round };
        for step in 0..max_steps {
            self.step(STEP * step);
            if matches!(self.launcher, Launcher::Idle) {
                return true;
            }
        }
        false
    }

    fn commit_checkpoint(&mut self) -> Result<(), Violation> {
        let before = self.commits;
        match self.checkpoint(MAX_STEPS) && self.commits > before {
            true => Ok(()),
            false => Err(violation!("checkpoint {} was skipped", before + 1)),
        }
    }

    /// Every rank must complete two more iterations.
    fn check_progress(&mut self) -> Result<(), Violation> {
        let goals: Vec<_> = self.attempt.iterations().map(|iteration| iteration + 2).collect();
        for _ in 0..MAX_STEPS {
            self.step(Duration::ZERO);
            if self.attempt.iterations().zip(&goals).all(|(iteration, goal)| iteration >= *goal) {
                return Ok(());
            }
        }
        Err(violation!("the program is stuck"))
    }
}

fn run_with_restarts(seed: u64, bug: Option<PlantedBug>) -> Result<(), Violation> {
    let program = Program::random(&mut StdRng::seed_from_u64(seed));
    let mut job = Job::start(&program, seed, bug);
    for _ in 0..RESTARTS {
        job.commit_checkpoint()?;
        job.commit_checkpoint()?;
        job.inject(Fault::Crash);
        job.check_progress()?;
    }
    Ok(())
}

#[test]
fn every_job_stops_and_every_image_continues() {
    assert_seeds_pass("mpi::stop::sim", 500, |seed| {
        catch_violation(|| run_with_restarts(seed, None))
    });
}

/// In these programs, a rank gets far ahead, or ranks take turns to hold a resource.
#[test]
fn jobs_that_are_hard_to_stop_skip_no_checkpoint() {
    for seed in [628, 1855, 2887, 6093, 7015, 9126, 11265, 11447, 13955] {
        assert_eq!(run_with_restarts(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_job_survives_a_fault_at_every_step_of_a_checkpoint() -> Result<(), Violation> {
    for (seed, fault) in (0..3).flat_map(|seed| [(seed, Fault::Crash), (seed, Fault::Timeout)]) {
        let program = Program::random(&mut StdRng::seed_from_u64(seed));
        for steps in 0.. {
            let mut job = Job::start(&program, seed, None);
            job.commit_checkpoint()?;
            let is_complete = job.checkpoint(steps);
            job.inject(fault);
            job.commit_checkpoint()?;
            let outcome = job.check_progress();
            outcome.map_err(|it| violation!("seed {seed}, {fault:?} at step {steps}: {it}"))?;
            if is_complete {
                break;
            }
        }
    }
    Ok(())
}

#[test]
fn planted_bugs_are_detected() {
    use PlantedBug::{MessagesAreNotCounted, NoRankIsAdmitted, OpenCollectivesAreIgnored};
    for bug in [MessagesAreNotCounted, NoRankIsAdmitted, OpenCollectivesAreIgnored] {
        let run = |seed| catch_violation(|| run_with_restarts(seed, Some(bug)));
        assert!(first_failure(0..500, run).is_some(), "{bug:?} was not detected");
    }
}
