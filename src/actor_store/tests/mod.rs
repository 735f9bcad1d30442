//! Tests of the store over an in-memory primary and registry.

mod cut;
mod fixture;
mod pins;
mod records;
