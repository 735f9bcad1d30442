//! `faasm locks` and `faasm shards`, and the tables of `faasm state`.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use faasm_api::values::{HolderView, InfoView, LockView, ShardView, ValuesView};
use faasm_util::plural::counted;

use crate::client::ClusterClient;
use crate::exit::CliResult;
use crate::out::table::{TextTable, or_dash, size, yes_no};
use crate::{GlobalArgs, out};

/// Arguments of `faasm locks`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm locks
  faasm locks alice --json")]
pub struct LocksArgs {
    /// Show only the locks on this user's values.
    user: Option<String>,
}

/// Arguments of `faasm shards`.
#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  faasm shards
  faasm shards --all
  faasm shards verify")]
pub struct ShardsArgs {
    #[command(subcommand)]
    command: Option<ShardsCommand>,
    /// List every shard instead of the totals per node.
    #[arg(long)]
    all: bool,
}

#[derive(Debug, Subcommand)]
enum ShardsCommand {
    /// Verify all replicas of the state now, and repair what is damaged.
    #[command(after_help = "\
Reads all values, files, actors and durable calls on every replica, repairs damaged parts from the
other replicas, and compares the replicas. The cluster keeps running. Requires the admin role.

Exits with 0 only if everything is intact or repaired, with 119 if something remains damaged, and
with 121 if some replicas could not be verified.

Examples:
  faasm shards verify
  faasm shards verify --json")]
    Verify,
}

pub fn locks(globals: &GlobalArgs, args: &LocksArgs) -> CliResult<()> {
    let locks = ClusterClient::find(globals)?.locks(args.user.as_deref())?;
    out::report(globals, &locks, lock_table(&locks.locks))
}

pub fn shards(globals: &GlobalArgs, args: &ShardsArgs) -> CliResult<()> {
    if let Some(ShardsCommand::Verify) = args.command {
        return super::verify::run(globals);
    }
    let shards = ClusterClient::find(globals)?.shards()?;
    let text = match args.all {
        true => shard_table(&shards.shards).to_string(),
        false => format!("{}\n\n{}", by_node(&shards.shards), balance_summary(&shards.shards)),
    };
    out::report(globals, &shards, text)
}

/// The table of `faasm state info`.
pub fn info(info: &InfoView) -> TextTable {
    let mut table = TextTable::without_headings();
    let mut line = |name: &str, value: String| table.row(&[&name, &value]);
    line("value", format!("{}/{}", info.user, info.key));
    line("size", format!("{} ({})", size(info.size), counted(info.size, "byte")));
    line("version", info.etag.trim_matches('"').to_owned());
    line("appended", counted(info.appended, "element"));
    if let Some(shard) = &info.shard {
        line("shard", format!("{}, epoch {}", shard.shard, shard.epoch));
        line("owner", shard.owner.clone());
        line("in sync", shard.in_sync.join(" "));
    }
    let copy = info.copies.iter().map(|copy| {
        let mapped = if copy.mapped { ", mapped" } else { "" };
        format!("{} ({}{mapped})", copy.node, size(copy.bytes))
    });
    let copies: Vec<String> = copy.collect();
    line("cached on", or_dash(Some(copies.join(" ")).filter(|copies| !copies.is_empty())));
    line("lock", or_dash(info.lock.as_ref().map(|lock| lock.mode.as_str())));
    if let Some(lock) = &info.lock {
        lock.holders.iter().for_each(|holder| line("held by", holder_text(holder)));
        for waiter in &lock.waiters {
            let text = format!("{} on {}, for {}", waiter.call, waiter.node, waiter.mode);
            line("waiting", text);
        }
    }
    table
}

/// The table of `faasm state ls`.
pub fn values(view: &ValuesView) -> TextTable {
    let mut table = TextTable::new(&["VALUE", "SIZE", "VERSION"]);
    for value in &view.values {
        let name = format!("{}/{}", value.user, value.key);
        table.row(&[&name, &size(value.size), &value.etag.trim_matches('"')]);
    }
    if let Some(next) = &view.next {
        table.row(&[&format!("... more: --after {next}"), &"", &""]);
    }
    table
}

fn holder_text(holder: &HolderView) -> String {
    format!("{} on {}, token {}", holder.call, holder.node, holder.token)
}

fn lock_table(locks: &[LockView]) -> TextTable {
    let mut table = TextTable::new(&["VALUE", "MODE", "CALL", "NODE", "TOKEN"]);
    for lock in locks {
        let name = format!("{}/{}", lock.user, lock.key);
        for holder in &lock.holders {
            table.row(&[&name, &lock.mode, &holder.call, &holder.node, &holder.token]);
        }
        for waiter in &lock.waiters {
            let mode = format!("waiting: {}", waiter.mode);
            table.row(&[&name, &mode, &waiter.call, &waiter.node, &"-"]);
        }
    }
    table
}

fn shard_table(shards: &[ShardView]) -> TextTable {
    let mut table = TextTable::new(&["SHARD", "OWNER", "EPOCH", "IN SYNC", "TARGETS", "BALANCED"]);
    for shard in shards {
        let (in_sync, targets) = (shard.in_sync.join(" "), shard.targets.join(" "));
        let balanced = yes_no(is_balanced(shard));
        table.row(&[&shard.shard, &shard.owner, &shard.epoch, &in_sync, &targets, &balanced]);
    }
    table
}

/// The number of shards for which each node is the primary, and an in-sync replica.
fn by_node(shards: &[ShardView]) -> TextTable {
    let mut nodes: BTreeMap<&str, (usize, usize)> = BTreeMap::new();
    for shard in shards {
        nodes.entry(&shard.owner).or_default().0 += 1;
        for node in &shard.in_sync {
            nodes.entry(node).or_default().1 += 1;
        }
    }
    let mut table = TextTable::new(&["NODE", "OWNS", "IN SYNC"]);
    for (node, (owns, copies)) in nodes {
        table.row(&[&node, &owns, &copies]);
    }
    table
}

/// Whether all target nodes are in sync, and the first of them is the primary.
fn is_balanced(shard: &ShardView) -> bool {
    let all = shard.targets.iter().all(|target| shard.in_sync.contains(target));
    all && shard.targets.first() == Some(&shard.owner)
}

fn balance_summary(shards: &[ShardView]) -> String {
    let moving = shards.iter().filter(|shard| !is_balanced(shard)).count();
    match (shards.len(), moving) {
        (0, _) => "No shards yet".to_owned(),
        (all, 0) => format!("{} balanced, none moving", counted(all, "shard")),
        (all, moving) => format!("{moving} of {} moving", counted(all, "shard")),
    }
}

#[cfg(test)]
mod tests {
    use faasm_api::values::WaiterView;

    use super::*;

    fn shard(id: u16, owner: &str, in_sync: &[&str]) -> ShardView {
        let names = |names: &[&str]| names.iter().map(|&name| name.to_owned()).collect();
        let (owner, in_sync) = (owner.to_owned(), names(in_sync));
        ShardView { shard: id, epoch: 1, owner, in_sync, targets: names(&["n1", "n2"]) }
    }

    #[test]
    fn shards_are_counted_by_node_and_moving_ones_are_reported() {
        let shards = [shard(0, "n1", &["n1", "n2"]), shard(1, "n2", &["n2"])];
        let expected = "NODE  OWNS  IN SYNC\nn1    1     1\nn2    1     2";
        assert_eq!(by_node(&shards).to_string(), expected);
        assert_eq!(balance_summary(&shards), "1 of 2 shards moving");
        assert_eq!(balance_summary(&shards[..1]), "1 shard balanced, none moving");
        assert!(
            shard_table(&shards).to_string().ends_with("1      n2     1      n2       n1 n2    no")
        );
    }

    #[test]
    fn locks_show_who_has_them_and_who_waits() {
        let lock = LockView {
            user: "alice".into(),
            key: "k".into(),
            mode: "write".into(),
            holders: vec![HolderView { call: "c1".into(), node: "n1".into(), token: 7 }],
            waiters: vec![WaiterView { call: "c2".into(), node: "n2".into(), mode: "read".into() }],
        };
        let expected = "\
VALUE    MODE           CALL  NODE  TOKEN
alice/k  write          c1    n1    7
alice/k  waiting: read  c2    n2    -";
        assert_eq!(lock_table(&[lock]).to_string(), expected);
    }
}
