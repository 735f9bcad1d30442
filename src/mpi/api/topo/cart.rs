//! Handlers for Cartesian topologies.

use std::sync::Arc;

use super::{
    checked_rank, clear_handle, create_with_topology, intracomm, missing_topology, read_ints,
    write_comm, write_ints,
};
use crate::api::comm::split_by_color;
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::comm::Communicator;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::topology::{CartesianGrid, MAX_DIMS, Topology, balanced_factors};

fn grid_of(cx: &mut CallContext<'_>, handle: i32) -> Result<(Arc<Communicator>, CartesianGrid)> {
    let comm = cx.rank().comm(handle)?;
    match comm.topology.as_deref() {
        Some(Topology::Cart(cart)) => {
            let cart = cart.clone();
            Ok((comm, cart))
        }
        _ => missing_topology("Cartesian"),
    }
}

/// Parses the grid arguments, and returns the grid and its size.
fn parse_grid(
    cx: &CallContext<'_>,
    ndims: i32,
    dims: u32,
    periods: u32,
    comm: &Communicator,
) -> Result<(CartesianGrid, u32)> {
    let len = checked_count(ndims.into(), MAX_DIMS, c::MPI_ERR_DIMS, "dimensions")?;
    let (dims, periods) = (read_ints(cx, dims, len)?, read_ints(cx, periods, len)?);
    let positive = |dim: &i64| u32::try_from(*dim).ok().filter(|dim| *dim > 0);
    let Some(dims) = dims.iter().map(positive).collect::<Option<Vec<u32>>>() else {
        return error(c::MPI_ERR_DIMS, "all grid dimensions must be positive");
    };
    let cart =
        CartesianGrid { dims, periods: periods.iter().map(|periodic| *periodic != 0).collect() };
    match cart.size().filter(|size| *size <= comm.group.size()) {
        Some(size) => Ok((cart, size)),
        None => error(
            c::MPI_ERR_DIMS,
            format!("the grid is larger than the communicator (size {})", comm.group.size()),
        ),
    }
}

pub async fn create(cx: &mut CallContext<'_>, args: MPI_Cart_create) -> Result<()> {
    let comm = intracomm(cx, args.comm_old)?;
    clear_handle(cx, args.comm_cart)?;
    let (cart, size) = parse_grid(cx, args.ndims, args.dims, args.periods, &comm)?;
    let new_comm = create_with_topology(cx, comm, size, Topology::Cart(cart)).await?;
    write_comm(cx, args.comm_cart, new_comm)
}

pub fn map(cx: &mut CallContext<'_>, args: MPI_Cart_map) -> Result<()> {
    let comm = intracomm(cx, args.comm)?;
    let (_, size) = parse_grid(cx, args.ndims, args.dims, args.periods, &comm)?;
    let rank = if comm.rank < size { comm.rank.cast_signed() } else { c::MPI_UNDEFINED };
    cx.memory().write_i32(non_null(args.newrank)?, rank)
}

pub async fn sub(cx: &mut CallContext<'_>, args: MPI_Cart_sub) -> Result<()> {
    let (comm, cart) = grid_of(cx, args.comm)?;
    let remain = read_ints(cx, args.remain_dims, cart.dims.len())?;
    clear_handle(cx, args.newcomm)?;
    let remain: Vec<bool> = remain.iter().map(|remains| *remains != 0).collect();
    let (sub, color, key) = cart.subgrid(&remain, comm.rank);
    let new_comm = split_by_color(cx, comm, color.cast_signed(), key.cast_signed()).await?;
    let new_comm = new_comm.map(|new_comm| new_comm.with_topology(Topology::Cart(sub)));
    write_comm(cx, args.newcomm, new_comm)
}

pub fn dim_get(cx: &mut CallContext<'_>, args: MPI_Cartdim_get) -> Result<()> {
    let (_, cart) = grid_of(cx, args.comm)?;
    let dims = i32::try_from(cart.dims.len()).unwrap_or(i32::MAX);
    cx.memory().write_i32(non_null(args.ndims)?, dims)
}

/// Checks that the program's output arrays have an element for each dimension.
fn check_maxdims(maxdims: i64, cart: &CartesianGrid) -> Result<()> {
    let needed = cart.dims.len();
    match usize::try_from(maxdims).is_ok_and(|maxdims| maxdims >= needed) {
        true => Ok(()),
        false => Err(MpiError::arg(format!("`maxdims` is {maxdims}, but the grid needs {needed}"))),
    }
}

pub fn get(cx: &mut CallContext<'_>, args: MPI_Cart_get) -> Result<()> {
    let (comm, cart) = grid_of(cx, args.comm)?;
    check_maxdims(args.maxdims.into(), &cart)?;
    let coords = cart.coords(comm.rank);
    write_ints(cx, args.dims, cart.dims.iter().map(|dim| dim.cast_signed()))?;
    write_ints(cx, args.periods, cart.periods.iter().map(|periodic| i32::from(*periodic)))?;
    write_ints(cx, args.coords, coords.iter().map(|coord| coord.cast_signed()))
}

pub fn rank(cx: &mut CallContext<'_>, args: MPI_Cart_rank) -> Result<()> {
    let (_, cart) = grid_of(cx, args.comm)?;
    let coords = read_ints(cx, args.coords, cart.dims.len())?;
    match cart.rank(&coords) {
        Some(rank) => cx.memory().write_i32(non_null(args.rank)?, rank.cast_signed()),
        None => {
            let reason = format!("coordinates {coords:?} are outside the grid {:?}", cart.dims);
            Err(MpiError::arg(reason))
        }
    }
}

pub fn coords(cx: &mut CallContext<'_>, args: MPI_Cart_coords) -> Result<()> {
    let (comm, cart) = grid_of(cx, args.comm)?;
    let rank = checked_rank(&comm, args.rank.into())?;
    check_maxdims(args.maxdims.into(), &cart)?;
    let coords = cart.coords(rank);
    write_ints(cx, args.coords, coords.iter().map(|coord| coord.cast_signed()))
}

pub fn shift(cx: &mut CallContext<'_>, args: MPI_Cart_shift) -> Result<()> {
    let (comm, cart) = grid_of(cx, args.comm)?;
    let direction = usize::try_from(args.direction).ok().filter(|at| *at < cart.dims.len());
    let Some(direction) = direction else {
        let reason = format!(
            "invalid direction {} for a {}-dimensional grid",
            args.direction,
            cart.dims.len()
        );
        return error(c::MPI_ERR_DIMS, reason);
    };
    let step = |steps| cart.shift(comm.rank, direction, steps);
    let (source, destination) = (step(-i64::from(args.disp)), step(i64::from(args.disp)));
    cx.memory().write_i32(non_null(args.rank_source)?, source)?;
    cx.memory().write_i32(non_null(args.rank_dest)?, destination)
}

/// Fills in the dimensions that are 0, and keeps the others.
pub fn dims_create(cx: &mut CallContext<'_>, args: MPI_Dims_create) -> Result<()> {
    let len = checked_count(args.ndims.into(), MAX_DIMS, c::MPI_ERR_DIMS, "dimensions")?;
    let nodes = u32::try_from(args.nnodes).ok().filter(|nodes| *nodes > 0);
    let Some(nodes) = nodes else {
        return error(c::MPI_ERR_DIMS, format!("invalid number of ranks: {}", args.nnodes));
    };
    let mut dims = read_ints(cx, args.dims, len)?;
    if dims.iter().any(|dim| *dim < 0) {
        return error(c::MPI_ERR_DIMS, "a dimension is negative");
    }
    let mut fixed = dims.iter().filter(|dim| **dim != 0);
    let fixed = fixed.try_fold(1_i64, |product, dim| product.checked_mul(*dim));
    let rest =
        fixed.filter(|fixed| i64::from(nodes) % fixed == 0).map(|fixed| i64::from(nodes) / fixed);
    let free = dims.iter().filter(|dim| **dim == 0).count();
    let rest = rest.and_then(|rest| u32::try_from(rest).ok());
    let Some(rest) = rest.filter(|rest| free > 0 || *rest == 1 || len == 0) else {
        let reason = format!("dimensions {dims:?} are incompatible with a grid of size {nodes}");
        return error(c::MPI_ERR_DIMS, reason);
    };
    if free == 0 {
        return Ok(());
    }
    let mut found = balanced_factors(rest, free).into_iter();
    for dim in dims.iter_mut().filter(|dim| **dim == 0) {
        *dim = found.next().map_or(1, i64::from);
    }
    cx.memory().write_array(args.dims, &dims, false)
}
