//! Parses the host lists and hostfiles of `faasm mpirun`. As with other MPI launchers, a node that
//! is listed twice gets two slots.

use std::path::Path;
use std::str::FromStr;

use faasm_config::text;
use faasm_jobs::HostSpec;
use faasm_types::id::NodeId;

use crate::exit::{CliError, CliResult, file_error};
use crate::out;

/// Maximum size of a hostfile in bytes. Batch systems write one line per rank.
const MAX_FILE: u64 = 4 << 20;

/// One entry of a host list: `n2`, `n2:4` for at most 4 ranks, or `n2:0` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HostEntry {
    node: NodeId,
    slots: Option<u32>,
}

impl FromStr for HostEntry {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let invalid = || {
            format!("invalid host `{text}`: expected a node such as n2, or n2:4 to limit its ranks")
        };
        match &parse_line(text)?[..] {
            [(name, slots)] => {
                Ok(Self { node: name.parse().map_err(|_| invalid())?, slots: *slots })
            }
            _ => Err(invalid()),
        }
    }
}

/// An entry of `--hosts`, where `localhost` stands for the node that the client connects to.
#[derive(Debug, Clone, Copy)]
pub enum HostArgument {
    Node(HostEntry),
    Local { slots: Option<u32> },
}

impl FromStr for HostArgument {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, slots) = text.split_once(':').map_or((text, None), |it| (it.0, Some(it.1)));
        if !matches!(name, "localhost" | "127.0.0.1") {
            return text.parse().map(Self::Node);
        }
        let count = |word: &str| word.parse().map_err(|_| format!("invalid slot count `{word}`"));
        Ok(Self::Local { slots: slots.map(count).transpose()? })
    }
}

/// Replaces `localhost` with the result of `local_node`, which is called at most once.
pub fn entries(
    arguments: &[HostArgument],
    local_node: impl Fn() -> CliResult<NodeId>,
) -> CliResult<Vec<HostEntry>> {
    let (mut entries, mut local) = (Vec::new(), None);
    for argument in arguments {
        entries.push(match *argument {
            HostArgument::Node(entry) => entry,
            HostArgument::Local { slots } => {
                let node = local.map_or_else(&local_node, Ok)?;
                local = Some(node);
                HostEntry { node, slots }
            }
        });
    }
    Ok(entries)
}

/// Returns the nodes of a job with their slot counts. If both the command line and the file list
/// nodes, the file only supplies missing slot counts.
pub fn resolve(named: &[HostEntry], file: Option<&Path>) -> CliResult<Vec<HostSpec>> {
    let listed = match file {
        Some(path) => {
            let text = text::read(path, MAX_FILE).map_err(file_error(path))?;
            parse_hostfile(&text, path)?
        }
        None => Vec::new(),
    };
    let from_file = merge_entries(&listed);
    let all = if named.is_empty() { from_file.clone() } else { merge_entries(named) };
    let with_slots = |host: HostSpec| match host.slots {
        Some(_) => host,
        None => from_file.iter().find(|listed| listed.node == host.node).copied().unwrap_or(host),
    };
    let hosts: Vec<HostSpec> =
        all.iter().copied().map(with_slots).filter(|host| host.slots != Some(0)).collect();
    if hosts.is_empty() && !all.is_empty() {
        let list = all.iter().map(HostSpec::to_string).collect::<Vec<_>>().join(",");
        let message =
            format!("the host list {list} has no slots; specify a node with at least one");
        return Err(CliError::usage(message));
    }
    Ok(hosts)
}

/// Merges the entries of each node, in order of first appearance. A node that is listed once
/// without a count is limited only by its capacity.
fn merge_entries(named: &[HostEntry]) -> Vec<HostSpec> {
    let mut hosts: Vec<HostSpec> = Vec::new();
    for host in named {
        match hosts.iter_mut().find(|known| known.node == host.node) {
            None => hosts.push(HostSpec { node: host.node, slots: host.slots }),
            Some(known) => {
                let (before, more) = (known.slots.unwrap_or(1), host.slots.unwrap_or(1));
                known.slots = Some(before.saturating_add(more));
            }
        }
    }
    hosts
}

/// Parses a hostfile, whose lines have the form `n2`, `n2:4` or `n2 slots=4`. A file that lists no
/// faasm node was written for another cluster and is ignored.
fn parse_hostfile(text: &str, path: &Path) -> CliResult<Vec<HostEntry>> {
    let (mut hosts, mut unknown) = (Vec::new(), None);
    let path = path.display();
    for (line_number, line) in (1..).zip(text.lines()) {
        let entries = parse_line(line.split('#').next().unwrap_or_default())
            .map_err(|reason| CliError::usage(format!("{path}, line {line_number}: {reason}")))?;
        for (name, slots) in entries {
            match name.parse() {
                Ok(node) => hosts.push(HostEntry { node, slots }),
                Err(_) => unknown = unknown.or(Some((line_number, name))),
            }
        }
    }
    if hosts.is_empty() {
        out::note(format_args!(
            "faasm: {path} lists no faasm nodes (n1, n2, ...); placing ranks on any node with \
             capacity"
        ));
    } else if let Some((line_number, name)) = unknown {
        return Err(CliError::usage(format!(
            "{path}, line {line_number}: unknown node `{name}`; `faasm nodes` lists the nodes of \
             this cluster"
        )));
    }
    Ok(hosts)
}

/// Parses the names and slot counts on one line: `n1:4`, `n1 4`, `n1 slots=4` or `n1, n2`.
fn parse_line(line: &str) -> Result<Vec<(String, Option<u32>)>, String> {
    let line = line.to_lowercase().replace([',', ';', '"', '\''], " ");
    let line = line.replace('=', " = ").replace(':', " : ");
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut entries: Vec<(String, Option<u32>)> = Vec::new();
    let mut rest = &words[..];
    let is_number = |word: &str| word.parse::<i64>().is_ok();
    let count = |word: &str| word.parse().map_err(|_| format!("invalid slot count `{word}`"));
    loop {
        rest = match (rest, entries.last_mut()) {
            ([], _) => return Ok(entries),
            // Hostfiles of other clusters may have unknown columns.
            (_, Some((name, _))) if name.parse::<NodeId>().is_err() => return Ok(entries),
            (
                [":", "slots", "=", number, rest @ ..]
                | [":", number, rest @ ..]
                | ["slots" | "slot" | "cpu" | "count", "=" | ":", number, rest @ ..],
                Some((_, slots)),
            ) => {
                *slots = Some(count(number)?);
                rest
            }
            (["max_slots" | "max-slots", "=", number, rest @ ..], Some((_, slots))) => {
                slots.get_or_insert(count(number)?);
                rest
            }
            ([_, "=", _, rest @ ..], Some(_)) => rest,
            ([number, rest @ ..], Some((name, slots @ None)))
                if is_number(number) && !is_number(name) =>
            {
                *slots = Some(count(number)?);
                rest
            }
            ([name, rest @ ..], _) => {
                entries.push(((*name).to_owned(), None));
                rest
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn named(names: &[&str]) -> Result<String, String> {
        let named: Vec<HostEntry> = names.iter().map(|name| name.parse().unwrap()).collect();
        shown(resolve(&named, None))
    }

    fn shown(hosts: Result<Vec<HostSpec>, CliError>) -> Result<String, String> {
        let hosts = hosts.map_err(|error| error.message)?;
        Ok(hosts.iter().map(HostSpec::to_string).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn repeated_nodes_add_up_their_slots() {
        for (names, expected) in [
            (&["n3", "n3", "n1"][..], "n3:2,n1"),
            (&["n1:2", "n2", "n1:3"], "n1:5,n2"),
            (&["n1:0", "n2:4"], "n2:4"),
            (&[], ""),
        ] {
            assert_eq!(named(names).unwrap(), expected, "{names:?}");
        }
        assert!(named(&["n1:0"]).unwrap_err().contains("has no slots"));
        for invalid in ["", "x", "n0", "n1:", "n1:x", "n1:-1"] {
            assert!(invalid.parse::<HostEntry>().is_err(), "{invalid}");
        }
    }

    #[test]
    fn a_file_names_nodes_line_by_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str, names: &[&str]| {
            std::fs::write(file.path(), text).unwrap();
            let named: Vec<HostEntry> = names.iter().map(|name| name.parse().unwrap()).collect();
            shown(resolve(&named, Some(file.path())))
        };
        let text = "# ours\nn2 slots=4 max_slots=8\n\nn1:2 # two\nn3\nn2 slots = 1\n";
        assert_eq!(read(text, &[]).unwrap(), "n2:5,n1:2,n3");
        assert_eq!(read(text, &["n1", "n3:7"]).unwrap(), "n1:2,n3:7");
        assert_eq!(read("node01 slots=4\n", &[]).unwrap(), "", "another cluster's");
        assert!(read("n1\nnode01\n", &[]).unwrap_err().contains("line 2"));
        for saved in [
            "\u{feff}N1 SLOTS=4 # big\r\nN2\r\n",
            "n1 : 4, n2",
            "n1\t4\rn2",
            "\"n1\";\"4\"\nn2;",
            "n1, max-slots=4 port=22\nn2",
        ] {
            assert_eq!(read(saved, &[]).unwrap(), "n1:4,n2", "{saved:?}");
        }
        assert!(read("n1 slots=many\n", &[]).is_err());
    }
}
