//! The frames and queues of messages, requests and replies, without the connections that carry
//! them.

pub(crate) mod frame;
pub(crate) mod outbox;
pub(crate) mod pending;
pub(crate) mod redirect;
pub(crate) mod reply_body;
