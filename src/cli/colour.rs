//! Colours: on a terminal, unless `NO_COLOR` is set; elsewhere only with `CLICOLOR_FORCE`.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use console::Style;

use crate::telemetry::wants_colour;

static ON_STDOUT: OnceLock<bool> = OnceLock::new();

/// Decides for stdout and stderr. Left to itself, `console` lets `CLICOLOR_FORCE` overrule `NO_COLOR`,
/// and takes an empty `NO_COLOR` for a set one.
pub fn init() {
    console::set_colors_enabled(
        *ON_STDOUT.get_or_init(|| wants_colour(io::stdout().is_terminal())),
    );
    console::set_colors_enabled_stderr(wants_colour(io::stderr().is_terminal()));
}

/// Whether stdout has colours; never before [`init`].
pub fn is_on_stdout() -> bool {
    ON_STDOUT.get() == Some(&true)
}

/// A message for stderr with its label in colour.
pub fn labelled(message: &str) -> String {
    let plain = Style::new().for_stderr();
    let labels = [
        ("faasm: error:", plain.clone().red().bold()),
        ("faasm: warning:", plain.clone().yellow().bold()),
        ("faasm:", plain.cyan()),
    ];
    let coloured = labels.iter().find_map(|(label, style)| {
        Some(format!("{}{}", style.apply_to(label), message.strip_prefix(label)?))
    });
    coloured.unwrap_or_else(|| message.to_owned())
}

/// How a cell of a table looks, by the heading of its column or the name of its row.
pub fn of_cell(heading: &str, cell: &str) -> Style {
    let plain = Style::new();
    match (heading.to_ascii_lowercase().as_str(), cell) {
        (_, "-") => plain,
        ("state", "up") | ("ready" | "live" | "up", "yes") | ("result", "0") => plain.green(),
        ("state", "down") | ("ready" | "live" | "up", "no") | ("result" | "error", _) => {
            plain.red()
        }
        ("phase", "running") => plain.cyan(),
        ("phase", "queued") | ("state", _) => plain.yellow(),
        _ => plain,
    }
}
