//! Parses the placement options of `faasm mpirun` into a [`RankPolicy`]. Their syntax and meaning
//! follow Open MPI, except for `--ppn` and counts such as `core:2`, which follow MPICH.

use std::path::PathBuf;

use clap::{Args, value_parser};
use faasm_jobs::RankMapping;
use faasm_wire::function::FunctionSettings;

use super::hosts::HostArgument;
use crate::function::flags::thread_count_parser;

/// Objects of which a node has as many as it has cores.
const CORE_OBJECTS: &[&str] = &["core", "hwthread", "l1cache", "l2cache"];
/// Objects that contain several cores. The nodes report no topology, so each counts as one.
const SOCKET_OBJECTS: &[&str] = &["socket", "package", "numa", "l3cache", "board", "machine"];
/// Mapping policies of other launchers that have no equivalent.
const UNSUPPORTED_POLICIES: &[&str] =
    &["seq", "sequential", "dist", "distance", "rankfile", "pe-list", "rr", "user", "none"];

/// The options of `faasm mpirun` that decide how many ranks there are and where they run.
#[derive(Debug, Args)]
pub struct RankPlacementArgs {
    /// Number of ranks [default: as many as the hosts and the mapping have slots].
    #[arg(short = 'n', short_alias = 'c', long = "np", value_name = "N", overrides_with = "ranks")]
    pub ranks: Option<u32>,
    /// Run N ranks on each node, and fail if the nodes are too few.
    #[arg(short = 'N', long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    npernode: Vec<u32>,
    /// Run N ranks on each node, and start again with the first if the nodes are too few.
    #[arg(long, value_name = "N", value_parser = value_parser!(u32).range(1..))]
    ppn: Vec<u32>,
    /// How to assign ranks to nodes: `slot` fills one node after another, `node` is round-robin,
    /// and `ppr:N:node` is like -N. Append `:PE=N` for N cores per rank.
    #[arg(long, value_name = "POLICY")]
    map_by: Vec<String>,
    /// How to number the ranks: `slot` is consecutive on each node, `node` is round-robin.
    #[arg(long, value_name = "POLICY")]
    rank_by: Vec<String>,
    /// Cores per rank, as with `:PE=N`.
    #[arg(long, value_name = "N", value_parser = thread_count_parser())]
    cpus_per_proc: Vec<u32>,
    /// Accepted with a warning, because ranks are never bound.
    #[arg(long, hide = true)]
    bind_to: Vec<String>,
    /// Use only these nodes, in this order. n2:4, or n2 listed 4 times, allows at most 4 ranks on
    /// n2.
    #[arg(short = 'H', long, alias = "host", value_name = "HOSTS", value_delimiter = ',')]
    pub hosts: Vec<HostArgument>,
    /// File that lists one node per line: n2, n2:4 or n2 slots=4.
    #[arg(long, alias = "machinefile", value_name = "FILE")]
    pub hostfile: Option<PathBuf>,
    /// Allow more ranks than the hosts have slots, and ignore the setting calls.queue_jobs.
    #[arg(long, overrides_with = "oversubscribe")]
    oversubscribe: bool,
    /// Fail if the ranks need more cores than the nodes have.
    #[arg(long)]
    nooversubscribe: bool,
    /// A placement option of another launcher, to be reported as ignored.
    #[arg(long, hide = true)]
    unsupported: Vec<String>,
}

/// A fixed number of ranks for each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RankDensity {
    /// At most this many on each node (Open MPI).
    PerNode(u32),
    /// At most this many for each core of a node (Open MPI).
    PerCore(u32),
    /// This many on each node in turn, regardless of its slots, until all are placed (MPICH).
    Cyclic(u32),
}

/// The placement that the options request. `None` means that they do not say.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RankPolicy {
    pub density: Option<RankDensity>,
    /// Decides how many ranks each node gets.
    pub mapping: Option<RankMapping>,
    /// Decides which ranks those are. Defaults to `mapping`.
    pub ranking: Option<RankMapping>,
    pub cores_per_rank: Option<u32>,
    pub oversubscribe: Option<bool>,
    /// One message for each option that is not fully honoured.
    pub warnings: Vec<String>,
}

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RankPolicyError {
    #[error("the options disagree about {0}; specify it only once")]
    Conflict(&'static str),
    #[error(
        "invalid --map-by `{0}`; use slot, node, core, socket or ppr:N:node, optionally followed \
         by :PE=N"
    )]
    InvalidMapping(String),
    #[error("invalid --rank-by `{0}`; use slot or node")]
    InvalidRanking(String),
}

impl RankPlacementArgs {
    pub fn policy(&self) -> Result<RankPolicy, RankPolicyError> {
        let mut policy = RankPolicy::default();
        self.npernode.iter().try_for_each(|n| policy.set_density(RankDensity::PerNode(*n)))?;
        self.ppn.iter().try_for_each(|n| policy.set_density(RankDensity::Cyclic(*n)))?;
        self.cpus_per_proc.iter().try_for_each(|n| policy.set_cores_per_rank(*n))?;
        self.map_by.iter().try_for_each(|text| policy.map_by(text))?;
        self.rank_by.iter().try_for_each(|text| policy.rank_by(text))?;
        self.bind_to.iter().try_for_each(|text| policy.bind_to(text))?;
        if self.oversubscribe {
            policy.set_oversubscribe(true)?;
        }
        if self.nooversubscribe {
            policy.set_oversubscribe(false)?;
        }
        self.unsupported.iter().for_each(|option| policy.ignore(option));
        Ok(policy)
    }
}

impl RankPolicy {
    fn set_density(&mut self, density: RankDensity) -> Result<(), RankPolicyError> {
        // Portable scripts give the same number in the spellings of both launchers.
        if let (Some(RankDensity::PerNode(a)), RankDensity::Cyclic(b))
        | (Some(RankDensity::Cyclic(a)), RankDensity::PerNode(b)) = (self.density, density)
            && a == b
        {
            return Ok(());
        }
        set_once(&mut self.density, density, "the number of ranks per node")
    }

    fn set_cores_per_rank(&mut self, cores: u32) -> Result<(), RankPolicyError> {
        set_once(&mut self.cores_per_rank, cores, "the number of cores per rank")
    }

    fn set_oversubscribe(&mut self, is_allowed: bool) -> Result<(), RankPolicyError> {
        set_once(&mut self.oversubscribe, is_allowed, "oversubscription")
    }

    fn ignore(&mut self, option: &str) {
        self.warnings.push(format!("ignoring {option}, which faasm does not support"));
    }

    /// Applies `OBJECT[:MODIFIER...]` or `ppr:N:OBJECT[:MODIFIER...]`.
    fn map_by(&mut self, text: &str) -> Result<(), RankPolicyError> {
        let invalid = || RankPolicyError::InvalidMapping(text.to_owned());
        let lowercase = text.trim().to_ascii_lowercase();
        let parts: Vec<&str> = lowercase.split([':', ',']).collect();
        let (count, object, modifiers) = match &parts[..] {
            ["ppr", count, object, modifiers @ ..] => {
                let count = count.parse::<u32>().ok().filter(|count| *count > 0);
                (Some(count.ok_or_else(invalid)?), *object, modifiers)
            }
            [object, modifiers @ ..] => (None, *object, modifiers),
            [] => return Err(invalid()),
        };
        let (is_core, is_socket) =
            (CORE_OBJECTS.contains(&object), SOCKET_OBJECTS.contains(&object));
        if is_socket {
            self.warnings.push(format!("--map-by {text}: each node counts as one {object}"));
        }
        let mapping = match count {
            Some(count) if is_core => {
                self.set_density(RankDensity::PerCore(count)).map(|()| None)?
            }
            Some(count) if is_socket || object == "node" => {
                self.set_density(RankDensity::PerNode(count)).map(|()| None)?
            }
            Some(_) => return Err(invalid()),
            None if object == "node" || modifiers.contains(&"span") => Some(RankMapping::Node),
            None if object == "slot" || is_core || is_socket => Some(RankMapping::Slot),
            // Only modifiers, as in `:OVERSUBSCRIBE`.
            None if object.is_empty() && !modifiers.is_empty() => None,
            None if UNSUPPORTED_POLICIES.iter().any(|it| object.split('=').next() == Some(*it)) => {
                self.ignore(&format!("--map-by {text}"));
                return Ok(());
            }
            None => return Err(invalid()),
        };
        if let Some(mapping) = mapping {
            set_once(&mut self.mapping, mapping, "the mapping")?;
        }
        for modifier in modifiers {
            match (*modifier, modifier.strip_prefix("pe=")) {
                (_, Some(cores)) => {
                    self.set_cores_per_rank(core_count(cores).ok_or_else(invalid)?)?
                }
                ("oversubscribe", _) => self.set_oversubscribe(true)?,
                ("nooversubscribe", _) => self.set_oversubscribe(false)?,
                ("span", _) if count.is_none() => {}
                _ => match core_count(modifier).filter(|_| is_core) {
                    Some(cores) => self.set_cores_per_rank(cores)?,
                    None => self.ignore(&format!("`{modifier}` in --map-by {text}")),
                },
            }
        }
        Ok(())
    }

    fn rank_by(&mut self, text: &str) -> Result<(), RankPolicyError> {
        let lowercase = text.trim().to_ascii_lowercase();
        let (object, modifier) = lowercase.split_once(':').unwrap_or((&lowercase, "fill"));
        let is_within_node = CORE_OBJECTS.contains(&object) || SOCKET_OBJECTS.contains(&object);
        let ranking = match object {
            "node" | "span" => RankMapping::Node,
            "slot" | "fill" => RankMapping::Slot,
            _ if is_within_node => RankMapping::Slot,
            _ => return Err(RankPolicyError::InvalidRanking(text.to_owned())),
        };
        if modifier != "fill" {
            self.ignore(&format!("`{modifier}` in --rank-by {text}"));
        }
        set_once(&mut self.ranking, ranking, "the numbering of ranks")
    }

    fn bind_to(&mut self, text: &str) -> Result<(), RankPolicyError> {
        let lowercase = text.trim().to_ascii_lowercase();
        if lowercase != "none" {
            self.warnings.push(format!("--bind-to {text}: ranks are not bound to processors"));
        }
        let counted = lowercase.split_once(':').filter(|(object, _)| CORE_OBJECTS.contains(object));
        let cores = counted.and_then(|(_, count)| core_count(count));
        cores.map_or(Ok(()), |cores| self.set_cores_per_rank(cores))
    }
}

fn core_count(text: &str) -> Option<u32> {
    text.parse().ok().filter(|cores| (1..=FunctionSettings::MAX_THREADS).contains(cores))
}

fn set_once<T: PartialEq>(
    setting: &mut Option<T>,
    value: T,
    subject: &'static str,
) -> Result<(), RankPolicyError> {
    if setting.as_ref().is_some_and(|earlier| *earlier != value) {
        return Err(RankPolicyError::Conflict(subject));
    }
    *setting = Some(value);
    Ok(())
}

#[cfg(test)]
pub(super) mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct PlacementLine {
        #[command(flatten)]
        args: RankPlacementArgs,
    }

    pub fn parse(line: &str) -> RankPlacementArgs {
        PlacementLine::parse_from(std::iter::once("mpirun").chain(line.split_whitespace())).args
    }

    #[test]
    fn equivalent_spellings_give_the_same_policy() {
        let expected = RankPolicy {
            density: Some(RankDensity::PerNode(2)),
            cores_per_rank: Some(4),
            ..RankPolicy::default()
        };
        for line in [
            "--map-by ppr:2:node:PE=4",
            "-N 2 --cpus-per-proc 4",
            "--npernode 2 --ppn 2 --map-by :pe=4 --bind-to none",
        ] {
            assert_eq!(parse(line).policy().unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn every_option_that_is_not_honoured_has_a_warning() {
        for (line, word) in [
            ("--bind-to core", "not bound"),
            ("--map-by socket:PE=2", "one socket"),
            ("--map-by ppr:2:numa", "one numa"),
            ("--map-by seq", "--map-by seq"),
            ("--map-by node:NOLOCAL", "nolocal"),
            ("--rank-by core:span", "span"),
            ("--unsupported=-nolocal", "-nolocal"),
        ] {
            let warnings = parse(line).policy().unwrap().warnings;
            assert!(matches!(&warnings[..], [only] if only.contains(word)), "{line}: {warnings:?}");
        }
    }

    #[test]
    fn invalid_and_contradictory_options_are_rejected() {
        for line in [
            "--map-by nodes",
            "--map-by ppr:0:node",
            "--map-by ppr:2",
            "--map-by slot:PE=0",
            "--rank-by x",
            "-N 2 --ppn 3",
            "--map-by node --map-by slot",
            "--map-by slot:PE=2 --cpus-per-proc 3",
            "--oversubscribe --nooversubscribe",
        ] {
            assert!(parse(line).policy().is_err(), "{line}");
        }
    }
}
