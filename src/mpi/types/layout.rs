//! The memory layout of a datatype, as a tree like MPICH's dataloops. A node is a contiguous run, a
//! strided loop over one child, or a list of children. Adjacent runs are merged, so a contiguous
//! datatype is a single run however it was constructed, and the size of a loop node does not depend
//! on its count.

use std::sync::Arc;

use crate::mpi::error::Result;

/// A node of the layout tree.
#[derive(Debug, Clone)]
pub struct LayoutPiece {
    pub at: i64,
    pub form: LayoutForm,
}

#[derive(Debug, Clone)]
pub enum LayoutForm {
    /// A number of contiguous bytes.
    Run(u64),
    Loop(Arc<LayoutLoop>),
    List(Arc<LayoutList>),
}

/// `count` copies of a node, `stride` bytes apart.
#[derive(Debug)]
pub struct LayoutLoop {
    count: u64,
    stride: i64,
    each: LayoutPiece,
    size: u64,
}

impl LayoutLoop {
    fn form(count: u64, stride: i64, each: LayoutPiece) -> LayoutForm {
        let size = count * each.size();
        LayoutForm::Loop(Arc::new(Self { count, stride, each, size }))
    }
}

/// A sequence of nodes, with the offset in the packed data at which each one ends.
#[derive(Debug)]
pub struct LayoutList {
    pieces: Vec<LayoutPiece>,
    ends: Vec<u64>,
}

/// Receives the positions of data bytes, in packing order. Addresses are modulo 2^64.
pub trait LayoutVisitor {
    /// Visits `len` contiguous bytes.
    fn run(&mut self, at: i64, len: u64) -> Result<()>;

    /// Visits `count` runs of `len` bytes, `stride` apart.
    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()>;
}

impl LayoutPiece {
    pub const EMPTY: Self = Self { at: 0, form: LayoutForm::Run(0) };

    /// The number of data bytes.
    pub fn size(&self) -> u64 {
        match &self.form {
            LayoutForm::Run(len) => *len,
            LayoutForm::Loop(all) => all.size,
            LayoutForm::List(list) => list.ends.last().copied().unwrap_or(0),
        }
    }

    /// Returns the displacement and length if the node is a single run.
    pub fn as_run(&self) -> Option<(i64, u64)> {
        match self.form {
            LayoutForm::Run(len) => Some((self.at, len)),
            _ => None,
        }
    }

    pub fn shifted(&self, by: i64) -> Self {
        Self { at: self.at.wrapping_add(by), form: self.form.clone() }
    }

    /// Repeats the node at a stride. The caller must have checked that the total size does not
    /// overflow.
    pub fn repeated(&self, count: u64, stride: i64) -> Self {
        if count == 0 || self.size() == 0 {
            return Self::EMPTY;
        }
        if count == 1 {
            return self.clone();
        }
        let end = |n: u64, step: i64| step.checked_mul(n.try_into().ok()?);
        match &self.form {
            LayoutForm::Run(len) if u64::try_from(stride) == Ok(*len) => {
                Self { at: self.at, form: LayoutForm::Run(len * count) }
            }
            LayoutForm::Loop(inner) if end(inner.count, inner.stride) == Some(stride) => {
                let (count, stride) = (inner.count * count, inner.stride);
                Self { at: self.at, form: LayoutLoop::form(count, stride, inner.each.clone()) }
            }
            _ => {
                let each = Self { at: 0, form: self.form.clone() };
                Self { at: self.at, form: LayoutLoop::form(count, stride, each) }
            }
        }
    }

    /// Visits bytes `skip..skip + len` of the data, with displacement 0 at address `base`.
    pub fn visit<V: LayoutVisitor>(
        &self,
        base: i64,
        skip: u64,
        len: u64,
        to: &mut V,
    ) -> Result<()> {
        let base = base.wrapping_add(self.at);
        match &self.form {
            LayoutForm::Run(_) if len == 0 => Ok(()),
            LayoutForm::Run(_) => to.run(base.wrapping_add(skip.cast_signed()), len),
            LayoutForm::Loop(all) => visit_loop(&all.each, all.stride, base, skip, len, to),
            LayoutForm::List(list) => list.visit(base, skip, len, to),
        }
    }
}

/// Visits bytes `skip..skip + len` of an unbounded repetition of a node at a stride.
pub fn visit_loop<V: LayoutVisitor>(
    each: &LayoutPiece,
    stride: i64,
    base: i64,
    skip: u64,
    len: u64,
    to: &mut V,
) -> Result<()> {
    let size = each.size();
    if size == 0 || len == 0 {
        return Ok(());
    }
    let place = |n: u64| base.wrapping_add(stride.wrapping_mul(n.cast_signed()));
    let (mut at, mut within, mut left) = (skip / size, skip % size, len);
    if let LayoutForm::Run(run) = each.form {
        let place = |n: u64| place(n).wrapping_add(each.at);
        if within > 0 || left < run {
            let part = left.min(run - within);
            to.run(place(at).wrapping_add(within.cast_signed()), part)?;
            (at, left) = (at + 1, left - part);
        }
        let whole = left / run;
        if whole > 0 {
            to.strided(place(at), stride, run, whole)?;
        }
        let part = left % run;
        return if part > 0 { to.run(place(at + whole), part) } else { Ok(()) };
    }
    while left > 0 {
        let part = left.min(size - within);
        each.visit(place(at), within, part, to)?;
        (at, within, left) = (at + 1, 0, left - part);
    }
    Ok(())
}

impl LayoutList {
    fn visit<V: LayoutVisitor>(&self, base: i64, skip: u64, len: u64, to: &mut V) -> Result<()> {
        let first = self.ends.partition_point(|end| *end <= skip);
        let begun = first.checked_sub(1).and_then(|before| self.ends.get(before)).copied();
        let (mut within, mut left) = (skip - begun.unwrap_or(0), len);
        for piece in self.pieces.get(first..).unwrap_or_default() {
            if left == 0 {
                break;
            }
            let part = left.min(piece.size() - within);
            match piece.form {
                LayoutForm::Run(_) => {
                    let at = base.wrapping_add(piece.at).wrapping_add(within.cast_signed());
                    to.run(at, part)?;
                }
                _ => piece.visit(base, within, part, to)?,
            }
            (within, left) = (0, left - part);
        }
        Ok(())
    }
}

/// Concatenates nodes into one.
#[derive(Debug, Default)]
pub struct LayoutLister {
    pieces: Vec<LayoutPiece>,
}

impl LayoutLister {
    /// Appends a node, and merges it with the previous one if both are adjacent runs.
    pub fn push(&mut self, piece: LayoutPiece) {
        if piece.size() == 0 {
            return;
        }
        if let (Some(last), LayoutForm::Run(more)) = (self.pieces.last_mut(), &piece.form)
            && let LayoutForm::Run(len) = &mut last.form
            && last.at.checked_add_unsigned(*len) == Some(piece.at)
        {
            *len += more;
            return;
        }
        self.pieces.push(piece);
    }

    /// The caller must have checked that the total size does not overflow.
    pub fn finish(mut self) -> LayoutPiece {
        if let Some(regular) = self.regular() {
            return regular;
        }
        if self.pieces.len() <= 1 {
            return self.pieces.pop().unwrap_or(LayoutPiece::EMPTY);
        }
        let mut end = 0;
        let ends = self.pieces.iter().map(|piece| {
            end += piece.size();
            end
        });
        let ends = ends.collect();
        self.pieces.shrink_to_fit();
        LayoutPiece {
            at: 0,
            form: LayoutForm::List(Arc::new(LayoutList { pieces: self.pieces, ends })),
        }
    }

    /// Returns a loop if the nodes are equal runs at a constant stride.
    fn regular(&self) -> Option<LayoutPiece> {
        let [first, second, ..] = self.pieces.as_slice() else { return None };
        let (at, len) = first.as_run()?;
        let stride = second.at.checked_sub(at)?;
        let mut expected = at;
        for piece in &self.pieces {
            if piece.as_run()? != (expected, len) {
                return None;
            }
            expected = expected.checked_add(stride)?;
        }
        Some(first.repeated(self.pieces.len() as u64, stride))
    }
}
