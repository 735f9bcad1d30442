//! The network component's own messages.

pub mod addresses;
pub mod hello;
pub mod links;
