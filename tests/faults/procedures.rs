//! A seeded sequence of operator procedures loses nothing that was acknowledged.
//!
//! Each procedure follows the manual, and starts as soon as the previous one reports success.
//! Writers of every kind of data run throughout. Replication is throttled, so that a premature
//! report of success has consequences. The data is checked only when a cluster is given up, because
//! reading it would repair missing replicas.

pub mod data;
mod operator;
pub mod writers;

use faasm_harness::{isolated, seed, setting};
use rand::SeedableRng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use self::operator::{Operator, Procedure};

/// Limits the traffic between all nodes together, which uses UDP, to 25 MB/s. The default queue
/// would delay packets for longer than a session lasts.
const THROTTLE: &str = "ip link set lo up && tc qdisc add dev lo root handle 1: htb && \
    tc class add dev lo parent 1: classid 1:1 htb rate 200mbit burst 128k cburst 128k quantum 65536 && \
    tc qdisc add dev lo parent 1:1 bfifo limit 1m && \
    tc filter add dev lo parent 1: protocol ip u32 match ip protocol 17 0xff flowid 1:1";

#[test]
fn operator_procedures_lose_nothing() {
    let Some(directory) = isolated(&["--map-root-user", "--net"], THROTTLE) else { return };
    let Some(sqlite) = data::build_sqlite_function(&directory) else { return };
    let mut random = StdRng::seed_from_u64(seed("FAASM_PROCEDURES_SEED"));
    let mut plan = Procedure::ALL.to_vec();
    for _ in 0..setting("FAASM_PROCEDURES_EXTRA").unwrap_or(0) {
        plan.extend(Procedure::ALL.choose(&mut random));
    }
    plan.shuffle(&mut random);
    let mut operator = Operator::start(random, directory, &sqlite);
    for procedure in plan {
        operator.perform(procedure);
    }
    operator.check();
}
