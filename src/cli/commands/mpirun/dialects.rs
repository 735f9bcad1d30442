//! Translates the options of other MPI launchers (Open MPI, MPICH and Intel MPI) into those of
//! `faasm mpirun`. Like those launchers, it accepts a long option with one dash or two.

use std::ffi::OsString;

/// What an option of another launcher means here.
#[derive(Clone, Copy)]
enum Meaning {
    /// It is another name for this option.
    Alias(&'static str),
    /// It has no value, and stands for this word.
    Flag(&'static str),
    /// It has one value, and stands for a word with this prefix and suffix around the value.
    Wrap(&'static str, &'static str),
    /// It defines a variable as `NAME VALUE` or `NAME=VALUE`, and stands for this option.
    Variable(&'static str),
    /// It lists variables to forward.
    VariableList,
    /// It is a time limit, in seconds unless it has a unit.
    Timeout,
    /// It sets a parameter of Open MPI's components.
    Mca,
    /// It has this many values, and affects placement in a way that faasm does not support.
    Unsupported(usize),
    /// It has this many values, and concerns only the other launcher's own operation.
    Irrelevant(usize),
}

/// The names of each option, without dashes.
const OPTIONS: &[(&[&str], Meaning)] = &[
    (&["np"], Meaning::Alias("--np")),
    (&["host", "hosts"], Meaning::Alias("--hosts")),
    (&["f", "hostfile", "machinefile", "default-hostfile"], Meaning::Alias("--hostfile")),
    (&["map-by"], Meaning::Alias("--map-by")),
    (&["rank-by"], Meaning::Alias("--rank-by")),
    (&["bind-to"], Meaning::Alias("--bind-to")),
    (&["npernode"], Meaning::Alias("--npernode")),
    (&["ppn", "perhost", "grr"], Meaning::Alias("--ppn")),
    (&["cpus-per-proc", "cpus-per-rank"], Meaning::Alias("--cpus-per-proc")),
    (&["oversubscribe"], Meaning::Alias("--oversubscribe")),
    (&["nooversubscribe"], Meaning::Alias("--nooversubscribe")),
    (&["l", "prepend-rank", "tag-output"], Meaning::Alias("--tag-output")),
    (&["get-stack-traces", "report-state-on-timeout"], Meaning::Flag("--get-stack-traces")),
    (&["wd", "wdir"], Meaning::Alias("--wdir")),
    (&["genvall", "envall"], Meaning::Alias("--genvall")),
    (&["genvnone", "envnone"], Meaning::Alias("--genvnone")),
    (&["pernode"], Meaning::Flag("--npernode=1")),
    (&["bynode", "rr"], Meaning::Flag("--map-by=node")),
    (&["byslot", "bycore"], Meaning::Flag("--map-by=slot")),
    (&["bysocket"], Meaning::Flag("--map-by=socket")),
    (&["n"], Meaning::Wrap("--np=", "")),
    (&["npersocket"], Meaning::Wrap("--map-by=ppr:", ":socket")),
    (&["ppr"], Meaning::Wrap("--map-by=ppr:", "")),
    (&["genv"], Meaning::Variable("--genv")),
    (&["env"], Meaning::Variable("-x")),
    (&["genvlist", "envlist"], Meaning::VariableList),
    (&["timeout"], Meaning::Timeout),
    (&["mca", "gmca", "prtemca", "pmixmca"], Meaning::Mca),
    (&["bind-to-core", "bind-to-socket", "nolocal", "skip-launch-node"], Meaning::Unsupported(0)),
    (&["report-bindings", "display-map", "display-allocation"], Meaning::Unsupported(0)),
    (&["rf", "rankfile", "rankmap", "order-nodes", "gpus-per-proc"], Meaning::Unsupported(1)),
    (&["cpu-set", "cpu-list", "slot-list", "binding", "membind"], Meaning::Unsupported(1)),
    (&["q", "quiet", "v", "verbose", "allow-run-as-root"], Meaning::Irrelevant(0)),
    // A node's cores are its hardware threads, and it binds no rank.
    (&["use-hwthread-cpus", "bind-to-none"], Meaning::Irrelevant(0)),
    (&["iface", "launcher", "launcher-exec", "rmk", "prefix"], Meaning::Irrelevant(1)),
];

/// The result of [`translate`].
#[derive(Debug, PartialEq, Eq)]
pub enum OptionRewrite {
    /// The first word becomes this one. A separate value, if the option has one, stays in place.
    Rename(String),
    /// The first `consumed` words become these, which include all values.
    Replace { consumed: usize, words: Vec<String> },
}

/// Translates the option at the start of `words`. Returns `None` if it is not another launcher's or
/// lacks a value, so that the parser handles or reports it.
pub fn translate(words: &[OsString]) -> Option<OptionRewrite> {
    let (word, rest) = words.split_first()?;
    let word = word.to_str()?;
    let option = word.strip_prefix("--").or_else(|| word.strip_prefix('-'))?;
    let (name, attached) = option.split_once('=').map_or((option, None), |(n, v)| (n, Some(v)));
    let Some((_, meaning)) = OPTIONS.iter().find(|(names, _)| names.contains(&name)) else {
        return split_count(word);
    };
    let following = rest.iter().map_while(|word| word.to_str());
    let values: Vec<&str> = attached.into_iter().chain(following).take(2).collect();
    let ignored = |values: &[&str]| {
        let spelling = word.split('=').take(1).chain(values.iter().copied());
        format!("--unsupported={}", spelling.collect::<Vec<_>>().join(" "))
    };
    let (count, words) = match (*meaning, &values[..]) {
        (Meaning::Alias(canonical), _) => {
            let value = attached.map_or_else(String::new, |value| format!("={value}"));
            return Some(OptionRewrite::Rename(format!("{canonical}{value}")));
        }
        (Meaning::Flag(flag), _) => (0, vec![flag.to_owned()]),
        (Meaning::Wrap(prefix, suffix), [value, ..]) => {
            (1, vec![format!("{prefix}{value}{suffix}")])
        }
        (Meaning::Variable(option), [pair, ..]) if pair.contains('=') => {
            (1, vec![option.to_owned(), (*pair).to_owned()])
        }
        (Meaning::Variable(option), [name, value]) => {
            (2, vec![option.to_owned(), format!("{name}={value}")])
        }
        (Meaning::VariableList, [list, ..]) => (1, variables(list, ',')),
        (Meaning::Timeout, [time, ..]) => {
            let unit = if time.parse::<u64>().is_ok() { "s" } else { "" };
            (1, vec![format!("--timeout={time}{unit}")])
        }
        (Meaning::Mca, ["mca_base_env_list", list]) => (2, variables(list, ';')),
        (Meaning::Mca, ["rmaps_base_mapping_policy", policy]) => {
            (2, vec![format!("--map-by={policy}")])
        }
        (Meaning::Mca, ["rmaps_base_oversubscribe", "1" | "true" | "yes"]) => {
            (2, vec!["--oversubscribe".to_owned()])
        }
        (Meaning::Mca, [key, _]) if affects_placement(key) => (2, vec![ignored(&values)]),
        (Meaning::Mca, [_, _]) => (2, Vec::new()),
        (Meaning::Unsupported(count), _) => (count, vec![ignored(values.get(..count)?)]),
        (Meaning::Irrelevant(count), _) if count <= values.len() => (count, Vec::new()),
        _ => return None,
    };
    // A flag with an attached value is invalid.
    let consumed = 1 + count.checked_sub(usize::from(attached.is_some()))?;
    Some(OptionRewrite::Replace { consumed, words })
}

/// Splits a word such as `-n4`, which the parser would take for the program.
fn split_count(word: &str) -> Option<OptionRewrite> {
    let (option, count) = word.split_at_checked(2)?;
    let is_count = matches!(option, "-n" | "-N" | "-c") && count.parse::<u32>().is_ok();
    let words = vec![option.to_owned(), count.to_owned()];
    is_count.then_some(OptionRewrite::Replace { consumed: 1, words })
}

fn variables(list: &str, separator: char) -> Vec<String> {
    let entries = list.split(separator).filter(|entry| !entry.is_empty());
    entries.map(|entry| format!("--genv={entry}")).collect()
}

fn affects_placement(mca_parameter: &str) -> bool {
    ["rmaps", "hwloc", "hostfile", "paffinity"].iter().any(|part| mca_parameter.contains(part))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn translated(line: &str) -> Option<OptionRewrite> {
        translate(&line.split(' ').map(OsString::from).collect::<Vec<_>>())
    }

    #[test]
    fn aliases_are_renamed_with_one_dash_or_two() {
        for (line, word) in
            [("-perhost 2", "--ppn"), ("--perhost=2", "--ppn=2"), ("-l p", "--tag-output")]
        {
            assert_eq!(translated(line), Some(OptionRewrite::Rename(word.to_owned())), "{line}");
        }
    }

    #[test]
    fn options_are_replaced_together_with_their_values() {
        for (line, consumed, words) in [
            ("-pernode p", 1, &["--npernode=1"][..]),
            ("-npersocket 2 p", 2, &["--map-by=ppr:2:socket"]),
            ("-n=2 p", 1, &["--np=2"]),
            ("-genv A -1 p", 3, &["--genv", "A=-1"]),
            ("-env A=1 p", 2, &["-x", "A=1"]),
            ("-n2 p", 1, &["-n", "2"]),
            ("-genvlist A,B p", 2, &["--genv=A", "--genv=B"]),
            ("-timeout 30 p", 2, &["--timeout=30s"]),
            ("--timeout=2m p", 1, &["--timeout=2m"]),
            ("--mca btl self p", 3, &[]),
            ("--mca mca_base_env_list A=1;B p", 3, &["--genv=A=1", "--genv=B"]),
            ("--mca rmaps_seq 1 p", 3, &["--unsupported=--mca rmaps_seq 1"]),
            ("--cpu-set=0,1 p", 1, &["--unsupported=--cpu-set 0,1"]),
            ("-q p", 1, &[]),
        ] {
            let words = words.iter().map(|word| (*word).to_owned()).collect();
            assert_eq!(
                translated(line),
                Some(OptionRewrite::Replace { consumed, words }),
                "{line}"
            );
        }
    }

    #[test]
    fn unknown_and_incomplete_options_are_left_to_the_parser() {
        for line in ["--bogus", "-N", "-genv A", "--mca btl", "-rf", "-pernode=2", "p", "--"] {
            assert_eq!(translated(line), None, "{line}");
        }
    }
}
