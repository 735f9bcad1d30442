//! Tracks where the instructions of a function move when a pass rewrites it.

/// Bytes that were copied unchanged.
#[derive(Debug, Clone, Copy)]
struct CopiedRun {
    from: usize,
    to: usize,
    len: usize,
}

/// Maps offsets in the input of a pass to offsets in its output.
#[derive(Debug, Default)]
pub struct OffsetMap {
    runs: Vec<CopiedRun>,
}

impl OffsetMap {
    /// Records that `len` bytes moved. Runs must be added in ascending order.
    pub fn add_run(&mut self, from: usize, to: usize, len: usize) {
        self.runs.push(CopiedRun { from, to, len });
    }

    /// Code that was inserted before an instruction counts as part of it. An offset inside a
    /// replaced range maps to the end of the replacement.
    pub fn get(&self, offset: usize) -> Option<usize> {
        let run = self.runs.get(self.runs.partition_point(|it| it.from + it.len < offset))?;
        Some(run.to + offset.saturating_sub(run.from))
    }
}

/// The new body of a function.
#[derive(Debug, Default)]
pub struct RewrittenBody {
    pub bytes: Vec<u8>,
    /// From offsets in the original module to offsets in `bytes`.
    pub offsets: OffsetMap,
}

/// A generated body, which has no source lines.
impl From<wasm_encoder::Function> for RewrittenBody {
    fn from(function: wasm_encoder::Function) -> Self {
        Self { bytes: function.into_raw_body(), offsets: OffsetMap::default() }
    }
}
