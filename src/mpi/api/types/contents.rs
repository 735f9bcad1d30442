//! `MPI_Type_get_envelope` and `MPI_Type_get_contents`, which decode how a datatype was
//! constructed.

use super::{TypeEntry, write_output};
use crate::api::context::CallContext;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{Result, error};
use crate::types::{Datatype, TypeRecipe};

pub fn envelope(cx: &mut CallContext<'_>, args: MPI_Type_get_envelope) -> Result<()> {
    let datatype = datatype_arg(cx, args.datatype, args.large)?;
    let numbers = datatype.recipe().contents(datatype.is_large());
    let outputs = [
        Some((args.num_integers, numbers.integers.len())),
        Some((args.num_addresses, numbers.addresses.len())),
        args.num_large_counts.map(|address| (address, numbers.counts.len())),
        Some((args.num_datatypes, datatype.components().len())),
    ];
    for (address, number) in outputs.into_iter().flatten() {
        write_output(cx, address, i64::try_from(number).unwrap_or(0), args.large)?;
    }
    write_output(cx, args.combiner, datatype.recipe().combiner().into(), false)
}

pub fn contents(cx: &mut CallContext<'_>, args: MPI_Type_get_contents) -> Result<()> {
    let datatype = datatype_arg(cx, args.datatype, args.large)?;
    if *datatype.recipe() == TypeRecipe::Named {
        return error(c::MPI_ERR_TYPE, "a predefined datatype has no contents");
    }
    let numbers = datatype.recipe().contents(datatype.is_large());
    let components = datatype.components();
    let capacities = [
        Some((args.max_integers, numbers.integers.len())),
        Some((args.max_addresses, numbers.addresses.len())),
        args.max_large_counts.map(|capacity| (capacity, numbers.counts.len())),
        Some((args.max_datatypes, components.len())),
    ];
    for (capacity, len) in capacities.into_iter().flatten() {
        if usize::try_from(capacity).map_or(true, |capacity| capacity < len) {
            let reason = format!("an output array has capacity {capacity}, but needs {len}");
            return error(c::MPI_ERR_ARG, reason);
        }
    }
    cx.memory().write_array(args.array_of_integers, &numbers.integers, false)?;
    cx.memory().write_array(args.array_of_addresses, &numbers.addresses, cx.is_lp64())?;
    if let Some(address) = args.array_of_large_counts {
        cx.memory().write_array(address, &numbers.counts, true)?;
    }
    let handles = create_handles(cx, components)?;
    cx.memory().write_array(args.array_of_datatypes, &handles, false)
}

/// Returns a handle for each datatype. Derived datatypes get new handles.
fn create_handles(cx: &mut CallContext<'_>, components: &[Datatype]) -> Result<Vec<i64>> {
    let types = &mut cx.rank().types;
    let permanent: Vec<(i32, Datatype)> = types
        .f90
        .values()
        .filter_map(|at| Some((*at, types.derived.get(*at)?.datatype.clone())))
        .collect();
    let mut handles = Vec::with_capacity(components.len());
    for component in components {
        let known = permanent.iter().find(|(_, datatype)| datatype == component);
        handles.push(i64::from(match (component.as_predefined(), known) {
            (Some(basic), _) => basic.handle(),
            (None, Some((handle, _))) => *handle,
            (None, None) => types.insert(TypeEntry::new(component.clone(), false))?,
        }));
    }
    Ok(handles)
}

/// Resolves the datatype argument. One that was created by a large-count (`_c`) function can only
/// be decoded by such a function, because its counts may not fit an `int`.
fn datatype_arg(cx: &mut CallContext<'_>, datatype: i32, large: bool) -> Result<Datatype> {
    let datatype = super::any_datatype(cx, datatype)?;
    if datatype.is_large() && !large {
        let reason = format!("the datatype has large counts; use {}_c", cx.function_name());
        return error(c::MPI_ERR_TYPE, reason);
    }
    Ok(datatype)
}
