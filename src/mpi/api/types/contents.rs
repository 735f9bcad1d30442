//! `MPI_Type_get_envelope` and `MPI_Type_get_contents`, which decode how a datatype was
//! constructed.

use super::{TypeEntry, write_output};
use crate::constants as c;
use crate::context::{CallArguments, CallContext};
use crate::error::{Result, error};
use crate::types::{Datatype, TypeRecipe};

pub(super) fn envelope(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = datatype_arg(cx, args)?;
    let numbers = datatype.recipe().contents(datatype.is_large());
    let components = datatype.components().len();
    let mut all = vec![numbers.integers.len(), numbers.addresses.len(), components];
    if args.large {
        all.insert(2, numbers.counts.len());
    }
    for (index, number) in all.iter().enumerate() {
        write_output(cx, args.ptr(1 + index), i64::try_from(*number).unwrap_or(0), args.large)?;
    }
    let combiner = i64::from(datatype.recipe().combiner());
    write_output(cx, args.ptr(1 + all.len()), combiner, false)
}

pub(super) fn contents(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let datatype = datatype_arg(cx, args)?;
    if *datatype.recipe() == TypeRecipe::Named {
        return error(c::MPI_ERR_TYPE, "a predefined datatype has no contents");
    }
    let numbers = datatype.recipe().contents(datatype.is_large());
    // The arguments are the capacities of the arrays, followed by the arrays in the same order.
    let arrays = if args.large { 4 } else { 3 };
    let components = datatype.components();
    let mut all = vec![
        (numbers.integers.len(), Some((&numbers.integers, false))),
        (numbers.addresses.len(), Some((&numbers.addresses, false))),
        (components.len(), None),
    ];
    if args.large {
        all.insert(2, (numbers.counts.len(), Some((&numbers.counts, true))));
    }
    for (index, (len, _)) in all.iter().enumerate() {
        let capacity = args.int(1 + index);
        if usize::try_from(capacity).map_or(true, |capacity| capacity < *len) {
            let reason = format!("an output array has capacity {capacity}, but needs {len}");
            return error(c::MPI_ERR_ARG, reason);
        }
    }
    for (index, (_, values)) in all.iter().enumerate() {
        if let Some((values, wide)) = values {
            cx.memory().write_array(args.ptr(1 + arrays + index), values, *wide)?;
        }
    }
    let handles = create_handles(cx, components)?;
    cx.memory().write_array(args.ptr(2 * arrays), &handles, false)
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
fn datatype_arg(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<Datatype> {
    let datatype = super::any_datatype(cx, args.i32(0))?;
    if datatype.is_large() && !args.large {
        let reason = format!("the datatype has large counts; use {}_c", args.name);
        return error(c::MPI_ERR_TYPE, reason);
    }
    Ok(datatype)
}
