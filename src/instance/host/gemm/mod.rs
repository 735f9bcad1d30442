//! The import `faasm::gemm`, which multiplies matrices with the processor's widest vectors.
//!
//! One call computes one tile of a bounded size, and keeps no state. The guest loops over the tiles
//! (`sdk/c/blas/product.h`), so its safepoints preempt and cancel a product of any size.

#[cfg(test)]
mod tests;
mod tile;

use faasm_types::errno::Errno;
use wasmtime::{Linker, Result, Trap};

use super::{guest, imports};
use crate::{Guest, InstanceState};
use tile::{GemmTile, GuestMatrix, TileError};

pub fn add(linker: &mut Linker<InstanceState>) -> Result<()> {
    imports!(linker, "faasm", |caller| {
        sync "gemm"(
            element_size: u32, rows: u32, columns: u32, depth: u32, alpha: f64,
            a: u32, a_row_stride: u32, a_column_stride: u32,
            b: u32, b_row_stride: u32, b_column_stride: u32,
            c: u32, c_row_stride: u32, c_column_stride: u32,
        ) -> i32 => {
            let a = GuestMatrix { address: a, strides: [a_row_stride, a_column_stride] };
            let b = GuestMatrix { address: b, strides: [b_row_stride, b_column_stride] };
            let c = GuestMatrix { address: c, strides: [c_row_stride, c_column_stride] };
            gemm(&mut caller, &GemmTile { element_size, rows, columns, depth, alpha, a, b, c })
        };
    });
    Ok(())
}

fn gemm(caller: &mut Guest<'_>, tile: &GemmTile) -> Result<i32> {
    let memory = guest::memory(caller)?;
    // SAFETY: the memory starts at a page, never moves or shrinks, and stays mapped during this
    // host call. Test: `a_matrix_outside_the_memory_traps`.
    match unsafe { tile.multiply(memory.base(), memory.size) } {
        Ok(()) => Ok(0),
        Err(TileError::Unsupported) => Ok(Errno::Inval.code()),
        Err(TileError::OutOfBounds) => Err(Trap::MemoryOutOfBounds.into()),
    }
}
