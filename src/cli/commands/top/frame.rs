//! The rendered contents of a view, as lines without control characters.

use faasm_api::monitor::SpanView;
use faasm_types::id::CallId;

use crate::out::table::TextTable;

/// The highlighting of a line.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LineStyle {
    Plain,
    Heading,
    Active,
    Failed,
}

pub struct FrameLine {
    pub text: String,
    pub style: LineStyle,
    /// The call that Enter opens.
    pub call: Option<CallId>,
}

/// A table row: its cells, its style, and the id of its call (empty if there is none).
pub type FrameRow<'a, const N: usize> = ([String; N], LineStyle, &'a str);

/// All lines of a view.
#[derive(Default)]
pub struct TopFrame {
    pub lines: Vec<FrameLine>,
}

impl TopFrame {
    /// Adds a line. Control characters are replaced, so that user-provided text cannot control the
    /// terminal.
    pub fn line(&mut self, style: LineStyle, text: &str) {
        self.lines.push(FrameLine { text: text.replace(char::is_control, " "), style, call: None });
    }

    /// Adds a table and a blank line. `empty` is shown instead of a table without rows.
    pub fn table<'a, const N: usize>(
        &mut self,
        headings: [&str; N],
        rows: impl IntoIterator<Item = FrameRow<'a, N>>,
        empty: &str,
    ) {
        let mut table = TextTable::without_headings();
        table.row_from(headings);
        let mut marks = vec![(LineStyle::Heading, None)];
        for (cells, style, call) in rows {
            table.row_from(cells);
            marks.push((style, call.parse().ok()));
        }
        if marks.len() == 1 {
            self.line(LineStyle::Plain, empty);
        } else {
            for (text, (style, call)) in table.to_string().lines().zip(marks) {
                let text = console::strip_ansi_codes(text).into_owned();
                self.lines.push(FrameLine { text, style, call });
            }
        }
        self.line(LineStyle::Plain, "");
    }
}

/// The status text and style of a call.
pub fn status(phase: &str, result: Option<u8>, error: Option<&str>) -> (String, LineStyle) {
    match (result, error) {
        (_, Some(error)) => (error.to_owned(), LineStyle::Failed),
        (Some(0), _) => ("ok".to_owned(), LineStyle::Plain),
        (Some(result), _) => (format!("returned {result}"), LineStyle::Failed),
        (None, None) => (phase.to_owned(), LineStyle::Active),
    }
}

pub fn span_status(span: &SpanView) -> (String, LineStyle) {
    let error = span.error.as_ref().map(|error| error.code.as_str());
    status(span.waits_in.as_deref().unwrap_or(&span.phase), span.result, error)
}

/// The end time of a span, or `now_us` if it is still running; never earlier than its start.
pub fn span_end(span: &SpanView, now_us: u64) -> u64 {
    let end = if span.times.ended_us == 0 { now_us } else { span.times.ended_us };
    end.max(span.times.accepted_us)
}
