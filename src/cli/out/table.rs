//! Formats text tables, durations and sizes.

use std::fmt;

use console::{Style, measure_text_width};
use faasm_terminal::colour;

/// A table in which each column is as wide as its widest cell.
#[derive(Debug, Clone, Default)]
pub struct TextTable {
    rows: Vec<Vec<String>>,
    has_headings: bool,
}

impl TextTable {
    pub fn new(headings: &[&str]) -> Self {
        let headings = headings.iter().map(|&heading| heading.to_owned()).collect();
        Self { rows: vec![headings], has_headings: true }
    }

    /// Creates a table of names and values, without headings.
    pub fn without_headings() -> Self {
        Self::default()
    }

    pub fn row(&mut self, cells: &[&dyn fmt::Display]) {
        self.row_from(cells);
    }

    /// Adds a row whose cells all have the same type.
    pub fn row_from(&mut self, cells: impl IntoIterator<Item = impl fmt::Display>) {
        // Control characters in a node's response must not reach the terminal.
        let cells = cells.into_iter().map(|cell| cell.to_string().replace(char::is_control, " "));
        self.rows.push(cells.collect());
    }

    fn style(&self, row: usize, column: usize) -> Style {
        let heading = match (self.has_headings, row, column) {
            (true, 0, _) | (false, _, 0) => return Style::new().bold(),
            (true, ..) => self.rows[0].get(column),
            (false, ..) => self.rows[row].first(),
        };
        colour::cell_style(heading.map_or("", String::as_str), &self.rows[row][column])
    }
}

impl fmt::Display for TextTable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let columns = self.rows.iter().map(Vec::len).max().unwrap_or(0);
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column));
            cells.map(|cell| measure_text_width(cell)).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..columns).map(width).collect();
        for (index, row) in self.rows.iter().enumerate() {
            let mut line = String::new();
            for (column, (cell, width)) in row.iter().zip(&widths).enumerate() {
                let style = self.style(index, column).force_styling(colour::is_on_stdout());
                let padding = " ".repeat(width - measure_text_width(cell) + 2);
                line.push_str(&format!("{}{padding}", style.apply_to(cell)));
            }
            let end = if index + 1 < self.rows.len() { "\n" } else { "" };
            write!(f, "{}{end}", line.trim_end())?;
        }
        Ok(())
    }
}

/// Formats microseconds in a suitable unit.
pub fn micros(us: u64) -> String {
    match us {
        0..1_000 => format!("{us}µs"),
        1_000..1_000_000 => format!("{:.1}ms", us as f64 / 1e3),
        1_000_000..120_000_000 => format!("{:.1}s", us as f64 / 1e6),
        120_000_000..3_600_000_000 => format!("{}m{:02}s", us / 60_000_000, us / 1_000_000 % 60),
        _ => format!("{}h{:02}m", us / 3_600_000_000, us / 60_000_000 % 60),
    }
}

/// Formats a number of bytes in a suitable unit.
pub fn size(bytes: u64) -> String {
    match bytes {
        0..1024 => format!("{bytes}B"),
        1024..1_048_576 => format!("{:.1}KiB", bytes as f64 / 1024.0),
        1_048_576..1_073_741_824 => format!("{:.1}MiB", bytes as f64 / 1_048_576.0),
        _ => format!("{:.1}GiB", bytes as f64 / 1_073_741_824.0),
    }
}

pub fn or_dash(cell: Option<impl fmt::Display>) -> String {
    cell.map_or_else(|| "-".to_owned(), |cell| cell.to_string())
}

pub fn yes_no(value: bool) -> String {
    if value { "yes" } else { "no" }.to_owned()
}

/// Formats milliseconds since 1970 as an RFC 3339 time, to the second.
pub fn utc_time(ms: u64) -> String {
    let time = i64::try_from(ms / 1000).ok().and_then(|s| jiff::Timestamp::from_second(s).ok());
    time.map_or_else(|| ms.to_string(), |time| time.to_string())
}

/// Appends `more` as a new paragraph, unless it is empty.
pub fn append_section(text: String, more: String) -> String {
    if more.is_empty() { text } else { format!("{text}\n\n{more}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_aligned_without_trailing_spaces() {
        let mut table = TextTable::new(&["NODE", "STATE"]);
        table.row(&[&"n1", &"up"]);
        table.row(&[&"n1000", &"ä\x1b[0m"]);
        assert_eq!(table.to_string(), "NODE   STATE\nn1     up\nn1000  ä [0m");
        assert_eq!(TextTable::without_headings().to_string(), "");
    }

    #[test]
    fn numbers_use_suitable_units() {
        let times: Vec<_> = [0, 999, 1_500, 2_000_000, 125_000_000].map(micros).into();
        assert_eq!(times, ["0µs", "999µs", "1.5ms", "2.0s", "2m05s"]);
        assert_eq!(micros(76_672_000_000), "21h17m");
        let sizes: Vec<_> = [5, 1536, 3 << 20, 5 << 30].map(size).into();
        assert_eq!(sizes, ["5B", "1.5KiB", "3.0MiB", "5.0GiB"]);
        assert_eq!(
            (or_dash(None::<u8>), or_dash(Some(1)), yes_no(true)),
            ("-".into(), "1".into(), "yes".into())
        );
    }
}
