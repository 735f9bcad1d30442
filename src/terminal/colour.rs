//! Coloured output. It is enabled on a terminal or with `CLICOLOR_FORCE`, unless `NO_COLOR` is set.

use std::io::{self, IsTerminal};
use std::sync::OnceLock;

use console::Style;
use faasm_telemetry::wants_colour;

static ON_STDOUT: OnceLock<bool> = OnceLock::new();

/// Enables or disables colours for stdout and stderr. By default, `console` would let
/// `CLICOLOR_FORCE` override `NO_COLOR`, and would treat an empty `NO_COLOR` as set.
pub fn init() {
    let on_stdout = *ON_STDOUT.get_or_init(|| wants_colour(io::stdout().is_terminal()));
    console::set_colors_enabled(on_stdout);
    console::set_colors_enabled_stderr(wants_colour(io::stderr().is_terminal()));
}

/// Whether stdout uses colours. Always `false` before [`init`].
pub fn is_on_stdout() -> bool {
    ON_STDOUT.get() == Some(&true)
}

/// Colours the `faasm:` prefix of a message for stderr.
pub fn colour_prefix(message: &str) -> String {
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

/// Returns the style of a table cell, given its column heading or row name.
pub fn cell_style(heading: &str, cell: &str) -> Style {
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
