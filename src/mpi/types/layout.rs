//! The memory layout of a datatype, as a tree like MPICH's dataloops. A node is a contiguous run, a
//! strided loop over one child, or a list of children. Adjacent runs are merged, so a contiguous
//! datatype is a single run however it was constructed, and the size of a loop node does not depend
//! on its count.

use std::sync::Arc;

use super::Datatype;
use crate::error::{MpiError, Result};

/// A node of the layout tree.
#[derive(Debug, Clone)]
pub struct LayoutNode {
    pub displacement: i64,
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
    body: LayoutNode,
    size: u64,
}

impl LayoutLoop {
    fn form(count: u64, stride: i64, body: LayoutNode) -> LayoutForm {
        let size = count * body.size();
        LayoutForm::Loop(Arc::new(Self { count, stride, body, size }))
    }
}

/// A sequence of nodes, with the offset in the packed data at which each one ends.
#[derive(Debug)]
pub struct LayoutList {
    nodes: Vec<LayoutNode>,
    ends: Vec<u64>,
}

/// Receives the positions of data bytes, in packing order. Addresses are modulo 2^64.
pub trait LayoutVisitor {
    /// Visits `len` contiguous bytes.
    fn run(&mut self, at: i64, len: u64) -> Result<()>;

    /// Visits `count` runs of `len` bytes, `stride` apart.
    fn strided(&mut self, at: i64, stride: i64, len: u64, count: u64) -> Result<()>;
}

impl LayoutNode {
    pub const EMPTY: Self = Self { displacement: 0, form: LayoutForm::Run(0) };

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
            LayoutForm::Run(len) => Some((self.displacement, len)),
            _ => None,
        }
    }

    pub fn shifted(&self, by: i64) -> Self {
        Self { displacement: self.displacement.wrapping_add(by), form: self.form.clone() }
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
                Self { displacement: self.displacement, form: LayoutForm::Run(len * count) }
            }
            LayoutForm::Loop(inner) if end(inner.count, inner.stride) == Some(stride) => {
                let (count, stride) = (inner.count * count, inner.stride);
                Self {
                    displacement: self.displacement,
                    form: LayoutLoop::form(count, stride, inner.body.clone()),
                }
            }
            _ => {
                let body = Self { displacement: 0, form: self.form.clone() };
                Self {
                    displacement: self.displacement,
                    form: LayoutLoop::form(count, stride, body),
                }
            }
        }
    }

    /// Visits bytes `skip..skip + len` of the data, with displacement 0 at address `base`.
    pub fn visit<V: LayoutVisitor>(
        &self,
        base: i64,
        skip: u64,
        len: u64,
        visitor: &mut V,
    ) -> Result<()> {
        let base = base.wrapping_add(self.displacement);
        match &self.form {
            LayoutForm::Run(_) if len == 0 => Ok(()),
            LayoutForm::Run(_) => visitor.run(base.wrapping_add(skip.cast_signed()), len),
            LayoutForm::Loop(all) => visit_loop(&all.body, all.stride, base, skip, len, visitor),
            LayoutForm::List(list) => list.visit(base, skip, len, visitor),
        }
    }
}

/// Visits bytes `skip..skip + len` of an unbounded repetition of a node at a stride.
pub fn visit_loop<V: LayoutVisitor>(
    body: &LayoutNode,
    stride: i64,
    base: i64,
    skip: u64,
    len: u64,
    visitor: &mut V,
) -> Result<()> {
    let size = body.size();
    if size == 0 || len == 0 {
        return Ok(());
    }
    let address_of = |n: u64| base.wrapping_add(stride.wrapping_mul(n.cast_signed()));
    let (mut index, mut offset, mut remaining) = (skip / size, skip % size, len);
    if let LayoutForm::Run(run) = body.form {
        let address_of = |n: u64| address_of(n).wrapping_add(body.displacement);
        if offset > 0 || remaining < run {
            let part = remaining.min(run - offset);
            visitor.run(address_of(index).wrapping_add(offset.cast_signed()), part)?;
            (index, remaining) = (index + 1, remaining - part);
        }
        let whole = remaining / run;
        if whole > 0 {
            visitor.strided(address_of(index), stride, run, whole)?;
        }
        let part = remaining % run;
        return if part > 0 { visitor.run(address_of(index + whole), part) } else { Ok(()) };
    }
    while remaining > 0 {
        let part = remaining.min(size - offset);
        body.visit(address_of(index), offset, part, visitor)?;
        (index, offset, remaining) = (index + 1, 0, remaining - part);
    }
    Ok(())
}

impl LayoutList {
    fn visit<V: LayoutVisitor>(
        &self,
        base: i64,
        skip: u64,
        len: u64,
        visitor: &mut V,
    ) -> Result<()> {
        let first = self.ends.partition_point(|end| *end <= skip);
        let previous_end = first.checked_sub(1).and_then(|before| self.ends.get(before)).copied();
        let (mut offset, mut remaining) = (skip - previous_end.unwrap_or(0), len);
        for node in self.nodes.get(first..).unwrap_or_default() {
            if remaining == 0 {
                break;
            }
            let part = remaining.min(node.size() - offset);
            match node.form {
                LayoutForm::Run(_) => {
                    let at =
                        base.wrapping_add(node.displacement).wrapping_add(offset.cast_signed());
                    visitor.run(at, part)?;
                }
                _ => node.visit(base, offset, part, visitor)?,
            }
            (offset, remaining) = (0, remaining - part);
        }
        Ok(())
    }
}

/// Concatenates nodes into one.
#[derive(Debug, Default)]
pub struct LayoutBuilder {
    nodes: Vec<LayoutNode>,
}

impl LayoutBuilder {
    /// Appends a node, and merges it with the previous one if both are adjacent runs.
    pub fn push(&mut self, node: LayoutNode) {
        if node.size() == 0 {
            return;
        }
        if let (Some(last), LayoutForm::Run(more)) = (self.nodes.last_mut(), &node.form)
            && let LayoutForm::Run(len) = &mut last.form
            && last.displacement.checked_add_unsigned(*len) == Some(node.displacement)
        {
            *len += more;
            return;
        }
        self.nodes.push(node);
    }

    /// The caller must have checked that the total size does not overflow.
    pub fn finish(mut self) -> LayoutNode {
        if let Some(regular) = self.as_loop() {
            return regular;
        }
        if self.nodes.len() <= 1 {
            return self.nodes.pop().unwrap_or(LayoutNode::EMPTY);
        }
        let mut end = 0;
        let ends = self.nodes.iter().map(|node| {
            end += node.size();
            end
        });
        let ends = ends.collect();
        self.nodes.shrink_to_fit();
        LayoutNode {
            displacement: 0,
            form: LayoutForm::List(Arc::new(LayoutList { nodes: self.nodes, ends })),
        }
    }

    /// Returns a loop if the nodes are equal runs at a constant stride.
    fn as_loop(&self) -> Option<LayoutNode> {
        let [first, second, ..] = self.nodes.as_slice() else { return None };
        let (at, len) = first.as_run()?;
        let stride = second.displacement.checked_sub(at)?;
        let mut expected = at;
        for node in &self.nodes {
            if node.as_run()? != (expected, len) {
                return None;
            }
            expected = expected.checked_add(stride)?;
        }
        Some(first.repeated(self.nodes.len() as u64, stride))
    }
}

/// `count` runs of `len` bytes, `stride` apart. Addresses are modulo 2^64.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StridedRuns {
    pub address: i64,
    pub len: u64,
    pub stride: i64,
    pub count: u64,
}

impl Datatype {
    /// Passes the positions of data bytes `skip..skip + len` of a buffer at address `at` to `each`,
    /// in packing order. Stops and returns `false` as soon as `each` does.
    pub fn all_runs(
        &self,
        at: u64,
        skip: u64,
        len: u64,
        each: impl FnMut(StridedRuns) -> bool,
    ) -> bool {
        self.visit(at, skip, len, &mut RunCallback(each)).is_ok()
    }
}

struct RunCallback<F>(F);

impl<F: FnMut(StridedRuns) -> bool> LayoutVisitor for RunCallback<F> {
    fn run(&mut self, address: i64, len: u64) -> Result<()> {
        self.strided(address, 0, len, 1)
    }

    fn strided(&mut self, address: i64, stride: i64, len: u64, count: u64) -> Result<()> {
        let runs = match count == 1 || u64::try_from(stride) == Ok(len) {
            true => StridedRuns { address, len: len * count, stride: 0, count: 1 },
            false => StridedRuns { address, len, stride, count },
        };
        // The error only ends the traversal.
        if (self.0)(runs) { Ok(()) } else { Err(MpiError::Code(0)) }
    }
}
