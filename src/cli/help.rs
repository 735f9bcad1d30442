//! Groups the commands in the top-level help under headings, which clap cannot do itself.
//!
//! Scripts parse the list. After `Commands:`, every line is empty or starts with two spaces. A heading
//! follows an empty line, is capitalised and ends with a colon.

use clap::Command;

/// Each heading with its commands, in the order in which a new user needs them. clap always puts
/// `help` last.
const GROUPS: &[(&str, &[&str])] = &[
    ("Projects", &["setup", "new", "build", "run", "dev"]),
    ("Clusters", &["cluster", "use", "nodes", "top", "audit"]),
    ("Functions", &["upload", "invoke", "mpirun", "schedule", "actors", "functions", "delete"]),
    ("Versions", &["config", "versions", "rollback", "download"]),
    ("Calls", &["ps", "status", "output", "logs", "cancel", "retry", "suspend", "resume"]),
    ("Debugging", &["stack", "profile"]),
    ("State and files", &["state", "files", "secret", "locks", "shards"]),
    ("Administration", &["node", "recover", "upgrade", "settings", "gc", "user", "cert"]),
    ("Backups", &["backup", "restore"]),
    ("Compilers", &["cc", "c++", "fc", "mpicc", "mpic++", "mpifort", "sdk"]),
    ("Compatibility", &["faasmctl-proxy"]),
    ("Help", &["completion", "man", "help"]),
];

/// Returns `root` with grouped help. clap still aligns, wraps and styles the text; this only orders
/// the commands and inserts a heading before the first of each group.
pub fn grouped(root: Command) -> Command {
    let mut root = root.mut_subcommands(|command| {
        let mut names = GROUPS.iter().flat_map(|(_, names)| names.iter());
        let position = names.position(|name| *name == command.get_name());
        command.display_order(position.unwrap_or(usize::MAX))
    });
    let mut help = root.render_help().ansi().to_string();
    let (header, literal) = (*root.get_styles().get_header(), *root.get_styles().get_literal());
    for (title, names) in GROUPS {
        let first = format!("\n  {literal}{}{literal:#}", names[0]);
        help = help.replacen(&first, &format!("\n\n  {header}{title}:{header:#}{first}"), 1);
    }
    root.override_help(help)
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn every_visible_command_is_in_exactly_one_group() {
        let mut root = Cli::command();
        root.build();
        let visible = root.get_subcommands().filter(|command| !command.is_hide_set());
        let mut visible: Vec<&str> = visible.map(Command::get_name).collect();
        let mut listed: Vec<&str> =
            GROUPS.iter().flat_map(|(_, names)| names.iter().copied()).collect();
        visible.sort_unstable();
        listed.sort_unstable();
        assert_eq!(listed, visible);
    }

    #[test]
    fn every_form_of_help_lists_the_commands_under_their_headings() {
        for line in [&["faasm"][..], &["faasm", "-h"], &["faasm", "--help"], &["faasm", "help"]] {
            let root = grouped(Cli::command().term_width(80));
            let help = root.try_get_matches_from(line).unwrap_err().to_string();
            let mut blocks = help.split_once("\nCommands:\n\n").unwrap().1.split("\n\n");
            for (title, names) in GROUPS {
                let mut lines = blocks.next().unwrap().lines();
                assert_eq!(lines.next().unwrap(), format!("  {title}:"));
                // A wrapped summary continues with a deeper indent, which yields an empty name.
                let found =
                    lines.map(|line| line.strip_prefix("  ").unwrap().split_once(' ').unwrap().0);
                let found: Vec<&str> = found.filter(|name| !name.is_empty()).collect();
                assert_eq!(found, names.to_vec(), "{help}");
            }
            assert!(blocks.next().unwrap().starts_with("Options:"), "{help}");
        }
    }
}
