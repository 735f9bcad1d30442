//! The variables that the interface offers, and their categories.

use crate::api::p2p::MAX_REQUESTS;
use crate::constants as c;
use crate::engine::{MAX_LOCAL_EAGER, MAX_LOCAL_EAGER_BYTES, MAX_QUEUED};

/// What all variables have in common.
#[derive(Debug)]
pub struct Description {
    pub name: &'static str,
    pub text: &'static str,
    /// An index into [`CATEGORIES`].
    pub category: usize,
}

/// A constant `int`.
#[derive(Debug)]
pub struct ControlVariable {
    pub description: Description,
    pub value: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Quantity {
    MessagesSent,
    BytesSent,
    PostedReceives,
    UnexpectedMessages,
}

#[derive(Debug)]
pub struct PerformanceVariable {
    pub description: Description,
    pub quantity: Quantity,
    /// Whether it is bound to a communicator, and has one element for each of its ranks.
    pub by_destination: bool,
}

impl PerformanceVariable {
    pub fn class(&self) -> i32 {
        match self.quantity {
            Quantity::MessagesSent => c::MPI_T_PVAR_CLASS_COUNTER,
            Quantity::BytesSent => c::MPI_T_PVAR_CLASS_AGGREGATE,
            Quantity::PostedReceives | Quantity::UnexpectedMessages => c::MPI_T_PVAR_CLASS_LEVEL,
        }
    }

    /// A level is a continuous, read-only `unsigned`. Any other variable is an `unsigned long long`
    /// that can be started, stopped and written.
    pub fn is_level(&self) -> bool {
        self.class() == c::MPI_T_PVAR_CLASS_LEVEL
    }
}

/// The name and the description of each category.
pub const CATEGORIES: [(&str, &str); 3] = [
    ("limits", "Limits of point-to-point communication"),
    ("traffic", "The messages that this process has sent"),
    ("queues", "The queues in which messages and receives are matched"),
];
const LIMITS: usize = 0;
const TRAFFIC: usize = 1;
const QUEUES: usize = 2;

const fn limit(name: &'static str, text: &'static str, value: u64) -> ControlVariable {
    ControlVariable { description: Description { name, text, category: LIMITS }, value }
}

pub const CONTROL_VARIABLES: &[ControlVariable] = &[
    limit(
        "eager_limit",
        "The size in bytes of the largest message that is buffered for a receiver on the same node",
        MAX_LOCAL_EAGER,
    ),
    limit(
        "eager_buffer_size",
        "The bytes that are buffered for a process from senders on the same node",
        MAX_LOCAL_EAGER_BYTES,
    ),
    limit("max_queue_length", "The maximum length of each matching queue", MAX_QUEUED as u64),
    limit("max_requests", "The maximum number of requests of a process", MAX_REQUESTS as u64),
];

const fn measure(
    name: &'static str,
    text: &'static str,
    quantity: Quantity,
    by_destination: bool,
) -> PerformanceVariable {
    let category = match quantity {
        Quantity::MessagesSent | Quantity::BytesSent => TRAFFIC,
        Quantity::PostedReceives | Quantity::UnexpectedMessages => QUEUES,
    };
    let description = Description { name, text, category };
    PerformanceVariable { description, quantity, by_destination }
}

/// The queue lengths have the names that MPICH gives them, which tools look for.
pub const PERFORMANCE_VARIABLES: &[PerformanceVariable] = &[
    measure(
        "messages_sent",
        "The messages that this process has sent, including those of collectives",
        Quantity::MessagesSent,
        false,
    ),
    measure(
        "bytes_sent",
        "The bytes that this process has sent, including those of collectives",
        Quantity::BytesSent,
        false,
    ),
    measure(
        "messages_sent_to",
        "The messages that this process has sent to each rank, on any communicator",
        Quantity::MessagesSent,
        true,
    ),
    measure(
        "bytes_sent_to",
        "The bytes that this process has sent to each rank, on any communicator",
        Quantity::BytesSent,
        true,
    ),
    measure(
        "posted_recvq_length",
        "The receives that are waiting for a message",
        Quantity::PostedReceives,
        false,
    ),
    measure(
        "unexpected_recvq_length",
        "The messages that are waiting for a receive",
        Quantity::UnexpectedMessages,
        false,
    ),
];
