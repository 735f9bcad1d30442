//! Mutual TLS between nodes.

pub(crate) mod any_member;
pub(crate) mod config;
pub(crate) mod identity;
