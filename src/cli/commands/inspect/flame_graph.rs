//! Draws folded stacks as an SVG file without scripts. Pure. The `inferno` crate has a licence that
//! the binary cannot use.

use std::collections::BTreeMap;

use super::profile_text::{FoldedStacks, RUNNING, WAITING};
use crate::out::table::micros;

/// In pixels.
const WIDTH: f64 = 1200.0;
const MARGIN: f64 = 10.0;
const ROW_HEIGHT: usize = 18;
const CHAR_WIDTH: f64 = 7.3;
/// Narrower frames are not drawn.
const MIN_FRAME_WIDTH: f64 = 0.5;

#[derive(Default)]
struct FlameNode<'a> {
    microseconds: u64,
    children: BTreeMap<&'a str, FlameNode<'a>>,
}

/// CPU time and waits get a graph each, because idle threads would dwarf the others.
pub fn render(stacks: &FoldedStacks) -> String {
    let mut root = FlameNode::default();
    for (names, microseconds) in stacks {
        let mut node = &mut root;
        for name in names {
            node = node.children.entry(name).or_default();
            node.microseconds += microseconds;
        }
    }
    let mut body = String::new();
    let mut rows = 0;
    for (kind, title, first_hue) in [(RUNNING, "CPU time", 10), (WAITING, "Waiting", 190)] {
        let Some(node) = root.children.get(kind) else { continue };
        let title = format!("{title}: {}", micros(node.microseconds));
        rows += 1;
        body += &format!(
            "<text x=\"{MARGIN}\" y=\"{}\" font-weight=\"bold\">{title}</text>\n",
            rows * ROW_HEIGHT + 12
        );
        let mut graph = FlameDrawing {
            body: &mut body,
            whole: node.microseconds.max(1),
            first_hue,
            last_row: rows,
        };
        graph.draw_children(node, MARGIN, rows + 1);
        rows = graph.last_row + 1;
    }
    let height = (rows + 1) * ROW_HEIGHT;
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         viewBox=\"0 0 {WIDTH} {height}\" font-family=\"monospace\" font-size=\"12\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n{body}</svg>\n"
    )
}

struct FlameDrawing<'a> {
    body: &'a mut String,
    whole: u64,
    first_hue: u32,
    last_row: usize,
}

impl FlameDrawing<'_> {
    /// Callees are drawn below their caller.
    fn draw_children(&mut self, node: &FlameNode<'_>, mut left: f64, row: usize) {
        for (name, child) in &node.children {
            let share = child.microseconds as f64 / self.whole as f64;
            let width = share * (WIDTH - 2.0 * MARGIN);
            if width >= MIN_FRAME_WIDTH {
                let tooltip =
                    format!("{name}: {}, {:.1}%", micros(child.microseconds), 100.0 * share);
                self.draw_frame(name, &tooltip, (left, width), row);
                self.draw_children(child, left, row + 1);
            }
            left += width;
        }
    }

    fn draw_frame(&mut self, name: &str, tooltip: &str, (left, width): (f64, f64), row: usize) {
        self.last_row = self.last_row.max(row);
        // A function has the same colour wherever it appears.
        let hue =
            self.first_hue + name.bytes().fold(0, |hash, byte| (hash * 31 + u32::from(byte)) % 41);
        let fitting = ((width - 6.0) / CHAR_WIDTH) as usize;
        let label: String = name.chars().take(if fitting < 3 { 0 } else { fitting }).collect();
        let top = row * ROW_HEIGHT;
        *self.body += &format!(
            "<g><title>{}</title><rect x=\"{left:.1}\" y=\"{top}\" width=\"{width:.1}\" height=\"{ROW_HEIGHT}\" \
             rx=\"2\" fill=\"hsl({hue},85%,72%)\" stroke=\"white\"/><text x=\"{:.1}\" y=\"{}\">{}</text></g>\n",
            escaped(tooltip),
            left + 4.0,
            top + 13,
            escaped(&label),
        );
    }
}

/// XML has no escapes for its two non-characters.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace(['\u{fffe}', '\u{ffff}'], "?")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_are_as_wide_as_their_share_and_names_stay_text() {
        let stack =
            |names: [&str; 3], microseconds| (names.map(str::to_owned).to_vec(), microseconds);
        let svg = render(&FoldedStacks::from([
            stack([RUNNING, "main", "<script>&"], 750),
            stack([RUNNING, "main", "b"], 250),
            stack([WAITING, "main", "sleep"], 1_000_000),
        ]));
        assert!(svg.contains("width=\"885.0\"") && svg.contains("width=\"295.0\""), "{svg}");
        assert!(svg.contains(">&lt;script&gt;&amp;</text>") && !svg.contains("<script"), "{svg}");
    }
}
