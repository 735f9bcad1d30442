//! The routes that observe and administer the cluster as a whole, with one file for each subject.

pub mod backup;
pub mod certs;
pub mod damage;
pub mod gc;
pub mod join;
pub mod links;
pub mod monitor;
pub mod nodes;
pub mod removal;
pub mod replicas;
pub mod restore_notice;
mod scrape;
pub mod upgrade;
