//! Scripts in which actors race for one file. The multiset of their responses is determined.

use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::op::{Actor, FdOp, Lock, LockCommand, LockFamily, LockMode, Op, PathOp, Span, Step};

/// A script for `actors` on files whose names begin with `name`.
pub fn any(rng: &mut StdRng, actors: &[Actor], name: &str) -> Step {
    Step::Script(match rng.random_range(0..9) {
        0..2 => shared_log(rng, actors, name),
        2..5 => locked_counter(rng, actors, name),
        5..7 => replace_while_reading(rng, actors, name),
        7 => one_winner(actors, name),
        _ => huge_hole(rng, actors, name),
    })
}

type Phases = Vec<Vec<(Actor, Op)>>;

/// A phase in which each actor performs the operations made for it and its private slot.
fn each(actors: &[Actor], mut ops: impl FnMut(Actor, usize) -> Vec<Op>) -> Vec<(Actor, Op)> {
    let of = |actor: &Actor| {
        let actor = *actor;
        ops(actor, actor.private_slot()).into_iter().map(move |op| (actor, op))
    };
    actors.iter().flat_map(of).collect()
}

fn on(path: &str, op: PathOp) -> Op {
    Op::Path(path.to_owned(), op)
}

/// Concurrent appends keep every record whole, and each writer's records in order.
fn shared_log(rng: &mut StdRng, actors: &[Actor], name: &str) -> Phases {
    let sizes = [(5, 10), (200, 60), (40, 3_000), (3, 90_000)];
    let (count, longest) = *sizes.choose(rng).expect("there are sizes");
    let mut writer = 0;
    let append = |_, slot| {
        writer += 1;
        let records = Op::Text(format!("records {slot} {writer} {count} {longest}"));
        vec![Op::open(slot, name, "O_WRONLY|O_CREAT|O_APPEND"), records, Op::Fd(slot, FdOp::Close)]
    };
    vec![
        each(actors, append),
        each(actors, |_, _| vec![Op::Text(format!("lines {name}"))]),
        // The order of the records differs from run to run.
        vec![(actors[0], on(name, PathOp::Unlink))],
    ]
}

/// No increment under a lock is lost, whether the lock is released explicitly or by `close`.
fn locked_counter(rng: &mut StdRng, actors: &[Actor], name: &str) -> Phases {
    let families = [LockFamily::Flock, LockFamily::Fcntl, LockFamily::Ofd];
    let family = *families.choose(rng).expect("there are families");
    let mut actors = actors.to_vec();
    if family == LockFamily::Fcntl {
        // These locks do not exclude the threads of one process.
        actors.dedup_by_key(|actor| actor.process);
    }
    let count = |_, slot| {
        let lock = |mode, command| Op::Fd(slot, FdOp::Lock(Lock::whole(family, mode, command)));
        let (open, close) = (Op::open(slot, name, "O_RDWR|O_CREAT"), Op::Fd(slot, FdOp::Close));
        let mut ops = vec![open.clone()];
        for _ in 0..rng.random_range(1..4) {
            ops.push(lock(LockMode::Exclusive, LockCommand::Wait));
            ops.push(Op::Text(format!("increment {slot}")));
            match rng.random() {
                true => ops.push(lock(LockMode::Unlock, LockCommand::Try)),
                false => ops.extend([close.clone(), open.clone()]),
            }
        }
        ops.push(close);
        ops
    };
    vec![each(&actors, count)]
}

/// Readers find a whole version of a file that is replaced by renaming a file that is still open.
fn replace_while_reading(rng: &mut StdRng, actors: &[Actor], name: &str) -> Phases {
    let writer = *actors.choose(rng).expect("there are actors");
    let (slot, temporary) = (writer.private_slot(), format!("{name}.new"));
    let mut replace = || {
        let longest = *[100, 5_000, 100_000].choose(rng).expect("there are sizes");
        let len: u32 = rng.random_range(1..longest);
        [
            Op::open(slot, &temporary, "O_WRONLY|O_CREAT|O_EXCL"),
            Op::Fd(slot, FdOp::Write { len: u64::from(len), tag: len }),
            on(&temporary, PathOp::Rename { to: name.to_owned() }),
            Op::Fd(slot, FdOp::Close),
        ]
    };
    let first = each(&[writer], |_, _| replace().into());
    let race = each(actors, |actor, _| match actor == writer {
        true => (0..3).flat_map(|_| replace()).collect(),
        false => vec![Op::Text(format!("whole {name}")); 6],
    });
    vec![first, race]
}

/// Exactly one actor succeeds in creating, renaming or removing a name.
fn one_winner(actors: &[Actor], name: &str) -> Phases {
    let [linked, moved] = ["linked", "moved"].map(|suffix| format!("{name}.{suffix}"));
    let all = |op: Op| each(actors, |_, _| vec![op.clone()]);
    vec![
        // The losers close an empty slot, which fails.
        each(actors, |_, slot| {
            vec![Op::open(slot, name, "O_WRONLY|O_CREAT|O_EXCL"), Op::Fd(slot, FdOp::Close)]
        }),
        all(on(name, PathOp::Link { to: linked.clone() })),
        all(on(&linked, PathOp::Rename { to: moved })),
        all(on(name, PathOp::Unlink)),
        all(on(name, PathOp::Mkdir)),
    ]
}

/// Offsets beyond 32 bits work. The file is removed, because it is too large to compare.
fn huge_hole(rng: &mut StdRng, actors: &[Actor], name: &str) -> Phases {
    let start = (1 << 32) * rng.random_range(1..4) - rng.random_range(0..200);
    let mut next = start;
    let write = |_, slot| {
        next += 50;
        let write = FdOp::Pwrite { span: Span::range(next, 40), tag: rng.random() };
        vec![Op::open(slot, name, "O_RDWR|O_CREAT"), Op::Fd(slot, write), Op::Fd(slot, FdOp::Close)]
    };
    let read = |_, slot| {
        let ops = [FdOp::Stat, FdOp::Pread { start, len: 1_000 }, FdOp::Close];
        let ops = ops.map(|op| Op::Fd(slot, op));
        [Op::open(slot, name, "O_RDONLY")].into_iter().chain(ops).collect()
    };
    vec![each(actors, write), each(actors, read), vec![(actors[0], on(name, PathOp::Unlink))]]
}
