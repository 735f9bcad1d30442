//! Validates and computes one tile of a matrix product.

/// The largest tile takes about one time slice. With smaller ones, packing the operands would
/// take a noticeable share of the time. `sdk/c/blas/product.h` has the same limit.
const MAX_EXTENT: u32 = 256;
/// One of a matrix's strides is at most that of the real parts of complex numbers. This bounds the
/// pages that a tile can fault in.
const MAX_INNER_STRIDE: u32 = 2;

/// `c += alpha * a * b`, where `a` has `rows` × `depth` elements and `b` has `depth` × `columns`.
#[derive(Debug, Clone, Copy)]
pub struct GemmTile {
    /// 4 for `f32`, or 8 for `f64`.
    pub element_size: u32,
    pub rows: u32,
    pub columns: u32,
    pub depth: u32,
    pub alpha: f64,
    pub a: GuestMatrix,
    pub b: GuestMatrix,
    pub c: GuestMatrix,
}

#[derive(Debug, Clone, Copy)]
pub struct GuestMatrix {
    pub address: u32,
    /// The distance to the next row and to the next column, in elements.
    pub strides: [u32; 2],
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TileError {
    /// The tile is empty or too large, or a matrix is misaligned, sparse or overlaps itself.
    Unsupported,
    OutOfBounds,
}

impl GemmTile {
    /// The operands may overlap each other, because LAPACK passes interleaved blocks of one array.
    fn check(&self, memory_size: usize) -> Result<(), TileError> {
        let Self { element_size, rows, columns, depth, .. } = *self;
        let fits = [rows, columns, depth].iter().all(|extent| (1..=MAX_EXTENT).contains(extent));
        if !matches!(element_size, 4 | 8) || !fits {
            return Err(TileError::Unsupported);
        }
        self.a.check([rows, depth], element_size, memory_size)?;
        self.b.check([depth, columns], element_size, memory_size)?;
        self.c.check([rows, columns], element_size, memory_size)
    }

    /// Computes the tile, or fails without having changed the memory.
    ///
    /// # Safety
    /// `base` must be aligned for `f64`, and valid for reads and writes of `size` bytes.
    pub unsafe fn multiply(&self, base: *mut u8, size: usize) -> Result<(), TileError> {
        self.check(size)?;
        let [m, k, n] = [self.rows, self.depth, self.columns].map(|extent| extent as usize);
        let operands = [self.a, self.b, self.c];
        let [a, b, c] = operands.map(|matrix| base.wrapping_add(matrix.address as usize));
        let [[ar, ac], [br, bc], [cr, cc]] = operands.map(|it| it.strides.map(|n| n as isize));
        // SAFETY: `check` has shown that all elements are aligned and inside the memory, and that
        // those of `c` are distinct. The library copies `a` and `b` through raw pointers before it
        // computes with them, and no address depends on an element's value. Operands that overlap,
        // or that another thread writes, can therefore change only the numbers in `c`.
        // Test: `random_tiles_are_rejected_or_change_only_their_result`.
        unsafe {
            if self.element_size == 4 {
                let (alpha, a, b, c) = (self.alpha as f32, a.cast(), b.cast(), c.cast());
                matrixmultiply::sgemm(m, k, n, alpha, a, ar, ac, b, br, bc, 1.0, c, cr, cc);
            } else {
                let (alpha, a, b, c) = (self.alpha, a.cast(), b.cast(), c.cast());
                matrixmultiply::dgemm(m, k, n, alpha, a, ar, ac, b, br, bc, 1.0, c, cr, cc);
            }
        }
        Ok(())
    }
}

impl GuestMatrix {
    /// The extents are from 1 to [`MAX_EXTENT`], so nothing here overflows 64 bits.
    fn check(self, extents: [u32; 2], element_size: u32, size: usize) -> Result<(), TileError> {
        let span = |axis: usize| u64::from(extents[axis] - 1) * u64::from(self.strides[axis]);
        let is_inner = |axis: usize| {
            (1..=MAX_INNER_STRIDE).contains(&self.strides[axis])
                && span(axis) < u64::from(self.strides[1 - axis])
        };
        if !(self.address.is_multiple_of(element_size) && (is_inner(0) || is_inner(1))) {
            return Err(TileError::Unsupported);
        }
        let end = u64::from(self.address) + (span(0) + span(1) + 1) * u64::from(element_size);
        if end <= size as u64 { Ok(()) } else { Err(TileError::OutOfBounds) }
    }
}
