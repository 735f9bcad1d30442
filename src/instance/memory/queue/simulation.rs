//! Whole call trees on a simulated node with a budget of 500 MiB. All calls start at once.

use std::time::Duration;

use faasm_types::id::FunctionKey;

use super::*;

const MIB: u64 = 1 << 20;
const CAPACITY: u64 = 500 * MIB;
const TICK: Duration = Duration::from_millis(30);

/// A call grows to `mib` by one `step` per tick, awaits its children, and computes for some ticks.
#[derive(Clone)]
struct Program {
    user: &'static str,
    mib: u64,
    step: u64,
    children: Vec<Program>,
    ticks: u32,
}

fn grower(mib: u64, step: u64) -> Program {
    Program { user: "alice", mib, step, children: Vec::new(), ticks: 10 }
}

/// Runs the programs, and returns the number of calls that fail.
fn failures(roots: Vec<Program>) -> usize {
    let (mut queue, mut now) = (MemoryQueue::default(), Instant::now());
    let mut created: Vec<_> = roots.into_iter().map(|program| (program, None)).collect();
    let (mut calls, mut failed) = (BTreeMap::new(), 0);
    for _ in 0..100_000 {
        for (program, parent) in created.drain(..) {
            let depth = parent.map_or(0, |parent| queue.holders[&parent].group.depth + 1);
            let group = PeerGroup { function: FunctionKey::new(program.user, "f").unwrap(), depth };
            calls.insert(queue.add(group, 1 << 30, now), (program, parent));
        }
        let parents: Vec<_> = calls.values().filter_map(|(_, parent)| *parent).collect();
        calls.retain(|id, (program, _)| {
            if queue.holders[id].request.is_some() || parents.contains(id) {
                return true;
            }
            if program.mib > 0 {
                let mib = program.step.min(program.mib);
                program.mib -= mib;
                queue.request(*id, MemoryRequest { bytes: mib * MIB, is_reservation: false }, now);
            } else if !program.children.is_empty() {
                created.extend(program.children.drain(..).map(|child| (child, Some(*id))));
            } else if program.ticks > 0 {
                program.ticks -= 1;
            } else {
                queue.note_progress(*id);
                queue.remove(*id, now);
                return false;
            }
            true
        });
        if calls.is_empty() {
            return failed;
        }
        let available = CAPACITY - queue.holders.values().map(|holder| holder.size).sum::<u64>();
        let supply =
            MemorySupply { available, capacity: CAPACITY, max_capacity: CAPACITY, spillable: 0 };
        let status = |id| HolderStatus {
            dependency: parents.contains(&id).then_some(WaitKind::Child),
            may_spin: false,
        };
        for (id, decision) in queue.decide(supply, status, now) {
            queue.apply(id, decision, now);
            if decision == MemoryDecision::Deny {
                calls.get_mut(&id).unwrap().0 = grower(0, 0);
                failed += 1;
            }
        }
        now += TICK;
    }
    panic!("{} calls never completed", calls.len());
}

fn parent(program: Program, children: Vec<Program>) -> Program {
    Program { children, ..program }
}

#[test]
fn calls_that_grow_in_steps_to_most_of_the_budget_complete() {
    assert_eq!(failures(vec![grower(300, 2); 8]), 0);
    assert_eq!(failures(vec![grower(400, 20); 2]), 0);
}

#[test]
fn calls_of_mixed_sizes_complete() {
    let sizes = [20, 100, 240, 50].repeat(4);
    assert_eq!(failures(sizes.into_iter().map(|mib| grower(mib, 2)).collect()), 0);
}

#[test]
fn users_leave_headroom_for_each_other() {
    let users = ["alice", "bob", "carol"].repeat(5).into_iter();
    assert_eq!(failures(users.map(|user| Program { user, ..grower(200, 2) }).collect()), 0);
}

#[test]
fn parents_leave_headroom_for_their_children() {
    assert_eq!(failures(vec![parent(grower(200, 2), vec![grower(200, 2); 2]); 8]), 0);
    let slow = Program { ticks: 300, ..grower(100, 100) };
    assert_eq!(failures(vec![parent(grower(50, 50), vec![slow; 2]); 16]), 0);
}
