//! The nodes that `faasm mpirun` may use, as other MPIs have them named: a node that is named twice takes
//! two ranks, and a file may name them.

use std::path::Path;
use std::str::FromStr;

use super::exit::{CliError, ExitCodes};
use super::out;
use crate::config::text;
use crate::id::NodeId;
use crate::jobs::HostSpec;

/// Largest hosts file, in bytes: batch systems write a line for each rank.
const MAX_FILE: u64 = 4 << 20;

/// A node as it is named: `n2`, or `n2:4` for at most 4 ranks, or `n2:0` for none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct NamedHost {
    node: NodeId,
    slots: Option<u32>,
}

impl FromStr for NamedHost {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let wrong = || {
            format!("`{text}` is not a host: write nodes as n2 or, with a number of ranks, n2:4")
        };
        match &entries(text)?[..] {
            [(name, slots)] => Ok(Self { node: name.parse().map_err(|_| wrong())?, slots: *slots }),
            _ => Err(wrong()),
        }
    }
}

/// The nodes of a job, and how many ranks each takes at most: by their names on the command line and in a
/// file. Where both name some, the file only says how many ranks they take.
pub fn hosts(named: &[NamedHost], file: Option<&Path>) -> Result<Vec<HostSpec>, CliError> {
    let listed = match file {
        Some(path) => {
            let text = text::read(path, MAX_FILE).map_err(|error| CliError::file(path, &error))?;
            listed(&text, path)?
        }
        None => Vec::new(),
    };
    let all = if named.is_empty() { together(&listed) } else { together(named) };
    let of_file = together(&listed);
    let with_slots = |host: HostSpec| match host.slots {
        Some(_) => host,
        None => of_file.iter().find(|listed| listed.node == host.node).copied().unwrap_or(host),
    };
    let hosts: Vec<HostSpec> =
        all.iter().copied().map(with_slots).filter(|host| host.slots != Some(0)).collect();
    if hosts.is_empty() && !all.is_empty() {
        let all: Vec<_> = all.iter().map(HostSpec::to_string).collect();
        let message = format!("{} takes no ranks: name a node that does", all.join(","));
        return Err(CliError::new(ExitCodes::Usage, message));
    }
    Ok(hosts)
}

/// Each node once, in the order in which they are named first. One that is named once and without a number
/// takes as many ranks as it has room for.
fn together(named: &[NamedHost]) -> Vec<HostSpec> {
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

/// The nodes that a file names, a line each: `n2`, `n2:4` or `n2 slots=4`. A file of another cluster, which
/// names none, is passed over.
fn listed(text: &str, path: &Path) -> Result<Vec<NamedHost>, CliError> {
    let (mut hosts, mut unknown) = (Vec::new(), None);
    for (at, line) in (1..).zip(text.lines()) {
        let entries = entries(line.split('#').next().unwrap_or_default()).map_err(|why| {
            CliError::new(ExitCodes::Usage, format!("{}, line {at}: {why}", path.display()))
        })?;
        for (name, slots) in entries {
            match name.parse() {
                Ok(node) => hosts.push(NamedHost { node, slots }),
                Err(_) => unknown = unknown.or(Some((at, name))),
            }
        }
    }
    match unknown {
        Some((at, name)) if !hosts.is_empty() => {
            let message = format!(
                "{}, line {at}: `{name}` is not a node of this cluster: `faasm nodes` shows them",
                path.display()
            );
            Err(CliError::new(ExitCodes::Usage, message))
        }
        _ if hosts.is_empty() => {
            out::note(format_args!(
                "faasm: {} names no node as n1, n2 and so on: ranks go where the cluster has room",
                path.display()
            ));
            Ok(hosts)
        }
        _ => Ok(hosts),
    }
}

/// The names on a line, each with its slots: `n1:4`, `n1 4`, `n1 slots=4`, `n1, n2`.
fn entries(line: &str) -> Result<Vec<(String, Option<u32>)>, String> {
    let line = line.to_lowercase().replace([',', ';', '"', '\''], " ");
    let line = line.replace('=', " = ").replace(':', " : ");
    let words: Vec<&str> = line.split_whitespace().collect();
    let mut entries: Vec<(String, Option<u32>)> = Vec::new();
    let mut rest = &words[..];
    let is_number = |word: &str| word.parse::<i64>().is_ok();
    let count = |word: &str| word.parse().map_err(|_| format!("`{word}` is not a number of slots"));
    loop {
        rest = match (rest, entries.last_mut()) {
            ([], _) => return Ok(entries),
            // Files of other clusters have columns of their own.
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
        let named: Vec<NamedHost> = names.iter().map(|name| name.parse().unwrap()).collect();
        shown(hosts(&named, None))
    }

    fn shown(hosts: Result<Vec<HostSpec>, CliError>) -> Result<String, String> {
        let hosts = hosts.map_err(|error| error.message)?;
        Ok(hosts.iter().map(HostSpec::to_string).collect::<Vec<_>>().join(","))
    }

    #[test]
    fn a_node_takes_as_many_ranks_as_it_is_named() {
        for (names, due) in [
            (&["n3", "n3", "n1"][..], "n3:2,n1"),
            (&["n1:2", "n2", "n1:3"], "n1:5,n2"),
            (&["n1:0", "n2:4"], "n2:4"),
            (&[], ""),
        ] {
            assert_eq!(named(names).unwrap(), due, "{names:?}");
        }
        assert!(named(&["n1:0"]).unwrap_err().contains("takes no ranks"));
        for wrong in ["", "x", "n0", "n1:", "n1:x", "n1:-1"] {
            assert!(wrong.parse::<NamedHost>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn a_file_names_nodes_line_by_line() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let read = |text: &str, names: &[&str]| {
            std::fs::write(file.path(), text).unwrap();
            let named: Vec<NamedHost> = names.iter().map(|name| name.parse().unwrap()).collect();
            shown(hosts(&named, Some(file.path())))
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
