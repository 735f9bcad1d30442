//! Merges the lines of the code with the ranges of inlined calls.

use std::collections::HashMap;
use std::ops::Range;

use rangemap::RangeMap;

use crate::line_table::{self, LineLocation, LineRow, MAX_STRING_BYTES, NO_LOCATION, NO_STRING};

/// The function to which some code belongs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct InlineScope {
    function: u32,
    /// The location of the call.
    caller: u32,
}

impl InlineScope {
    pub const NOT_INLINED: Self = Self { function: NO_STRING, caller: NO_LOCATION };
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FileLine {
    pub file: u32,
    pub line: u32,
}

pub struct LineTableBuilder {
    strings: Vec<u8>,
    string_offsets: HashMap<String, u32>,
    locations: Vec<LineLocation>,
    location_numbers: HashMap<LineLocation, u32>,
    /// Where each line starts. `None` ends a sequence.
    lines: Vec<(u32, Option<FileLine>)>,
    scopes: RangeMap<u32, InlineScope>,
}

impl LineTableBuilder {
    pub fn new() -> Self {
        let mut builder = Self {
            strings: Vec::new(),
            string_offsets: HashMap::new(),
            locations: Vec::new(),
            location_numbers: HashMap::new(),
            lines: Vec::new(),
            scopes: RangeMap::new(),
        };
        builder.add_string("");
        builder
    }

    pub fn add_string(&mut self, text: &str) -> u32 {
        let text = &text[..text.floor_char_boundary(MAX_STRING_BYTES)];
        if let Some(offset) = self.string_offsets.get(text) {
            return *offset;
        }
        let offset = self.strings.len() as u32;
        self.strings.extend((text.len() as u32).to_le_bytes());
        self.strings.extend(text.bytes());
        self.string_offsets.insert(text.to_owned(), offset);
        offset
    }

    /// Starts a line at an offset in the code, or ends a sequence of lines.
    pub fn add_line(&mut self, offset: u32, line: Option<FileLine>) {
        self.lines.push((offset, line));
    }

    /// Returns the scope of a call to `function`, which `outer` makes at `site`.
    pub fn add_call(&mut self, outer: InlineScope, site: FileLine, function: u32) -> InlineScope {
        InlineScope { function, caller: self.add_location(outer, site) }
    }

    /// The ranges of a call must be added before those of the calls within it.
    pub fn add_range(&mut self, code: Range<u32>, scope: InlineScope) {
        if !code.is_empty() {
            self.scopes.insert(code, scope);
        }
    }

    pub fn finish(mut self) -> Vec<u8> {
        // One sequence may start where another ends.
        self.lines.sort_by_key(|(offset, line)| (*offset, line.is_some()));
        let mut boundaries: Vec<u32> = self.lines.iter().map(|(offset, _)| *offset).collect();
        boundaries.extend(self.scopes.iter().flat_map(|(code, _)| [code.start, code.end]));
        boundaries.sort_unstable();
        boundaries.dedup();
        let mut lines = std::mem::take(&mut self.lines).into_iter().peekable();
        let mut line = None;
        let mut rows: Vec<LineRow> = Vec::new();
        for offset in boundaries {
            while let Some((_, next)) = lines.next_if(|(start, _)| *start <= offset) {
                line = next;
            }
            let scope = self.scopes.get(&offset).copied().unwrap_or(InlineScope::NOT_INLINED);
            let location = line.map_or(NO_LOCATION, |line| self.add_location(scope, line));
            if rows.last().is_none_or(|last| last.location != location) {
                rows.push(LineRow { offset, location });
            }
        }
        line_table::encode(&rows, &self.locations, &self.strings)
    }

    fn add_location(&mut self, scope: InlineScope, FileLine { file, line }: FileLine) -> u32 {
        let location = LineLocation { function: scope.function, file, line, caller: scope.caller };
        *self.location_numbers.entry(location).or_insert_with(|| {
            self.locations.push(location);
            self.locations.len() as u32
        })
    }
}
