//! Completes the commands that messages suggest, so that they reach the same cluster when pasted
//! into the same shell.

use std::ffi::OsStr;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};

/// Commands that do not contact a cluster.
const OFFLINE: [&str; 15] = [
    "node",
    "use",
    "settings",
    "help",
    "new",
    "build",
    "setup",
    "cc",
    "c++",
    "mpicc",
    "fc",
    "mpifort",
    "completion",
    "cert init",
    "cert issue",
];

static OPTIONS: OnceLock<String> = OnceLock::new();

static IS_TEMPORARY: AtomicBool = AtomicBool::new(false);

/// Records that the cluster stops with this command, so that `faasm status` is not suggested.
pub fn mark_cluster_temporary() {
    IS_TEMPORARY.store(true, Ordering::Relaxed);
}

/// Records the options that selected the cluster, each preceded by a space.
pub fn record_options(options: String) {
    OPTIONS.get_or_init(|| options);
}

/// Returns the command line `faasm WORDS` for the selected cluster.
pub fn command(words: &str) -> String {
    with_options(words, OPTIONS.get().map_or("", String::as_str))
}

/// Adds the cluster options to each `faasm …` command that a message quotes in backticks. This also
/// covers hints from nodes, which cannot know how the client addressed them.
pub fn complete_commands(message: &str) -> String {
    let message = match message.split_once(" see `faasm status ") {
        Some((before, _)) if IS_TEMPORARY.load(Ordering::Relaxed) => {
            before.trim_end_matches("\nfaasm:").trim_end_matches([';', ':'])
        }
        _ => message,
    };
    let mut parts = message.split("`faasm ");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        text += &match part.split_once('`') {
            Some((words, rest)) => format!("`{}`{rest}", command(words)),
            None => format!("`faasm {part}"),
        };
    }
    text
}

/// Quotes a word for the shell.
pub fn quote(word: impl AsRef<OsStr>) -> String {
    let word = word.as_ref().to_string_lossy();
    // Quoting fails only for a NUL byte, which an argument cannot contain.
    shlex::try_quote(&word).unwrap_or_default().into_owned()
}

fn with_options(words: &str, options: &str) -> String {
    let is_offline =
        OFFLINE.iter().any(|name| format!("{words} ").starts_with(&format!("{name} ")));
    let is_mention = ["cluster", "cert", "mpirun"].contains(&words);
    if is_offline || is_mention || words.contains(" --data-dir") || words.contains(" --cluster") {
        return format!("faasm {words}");
    }
    // Words after the program of `mpirun`, or after `--`, would be passed to the function.
    match words.starts_with("mpirun ") || words.contains(" -- ") {
        true => format!("faasm{options} {words}"),
        false => format!("faasm {words}{options}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_inserted_where_they_take_effect() {
        for (words, expected) in [
            ("nodes", "faasm nodes --cluster c"),
            ("node --join", "faasm node --join"),
            ("ps --data-dir d", "faasm ps --data-dir d"),
            ("invoke a/b -- x", "faasm --cluster c invoke a/b -- x"),
        ] {
            assert_eq!(with_options(words, " --cluster c"), expected);
        }
    }
}
