//! What follows TLS on a new connection: accepting a peer, its data connections or its new key.

pub(crate) mod connections;
pub(crate) mod hello;
pub(crate) mod hello_exchange;
pub(crate) mod log_throttle;
pub(crate) mod pairing;
pub(crate) mod renew;
