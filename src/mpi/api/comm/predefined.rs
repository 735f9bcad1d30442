//! The predefined attributes of communicators. As the standard requires, the program receives a
//! pointer to each value.

use crate::api::attributes::{self, AttributeHolder};
use crate::api::context::CallContext;
use crate::api::p2p::TAG_UB;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result};

/// The predefined keys, in the order in which their values are stored in guest memory.
const KEYS: [i32; 7] = [
    c::MPI_TAG_UB,
    c::MPI_IO,
    c::MPI_HOST,
    c::MPI_WTIME_IS_GLOBAL,
    c::MPI_APPNUM,
    c::MPI_LASTUSEDCODE,
    c::MPI_UNIVERSE_SIZE,
];

/// Returns the value of a predefined attribute, or `None` for any other key.
fn value(cx: &mut CallContext<'_>, key: i32) -> Option<i32> {
    Some(match key {
        c::MPI_TAG_UB => TAG_UB,
        // Every rank can do I/O.
        c::MPI_IO => c::MPI_ANY_SOURCE,
        c::MPI_HOST => c::MPI_PROC_NULL,
        // The clocks of different nodes are not synchronised.
        c::MPI_WTIME_IS_GLOBAL => 0,
        c::MPI_APPNUM => cx.rank().dynamic.spawned.as_ref().map_or(0, |it| it.app.cast_signed()),
        c::MPI_LASTUSEDCODE => cx.rank().env.classes.last_used(),
        c::MPI_UNIVERSE_SIZE => {
            let rank = cx.rank();
            let size = rank.world.group.size().max(rank.dynamic.universe.unwrap_or(0));
            i32::try_from(size).unwrap_or(i32::MAX)
        }
        _ => return None,
    })
}

/// Stores the value in guest memory, and writes its address to the output argument.
async fn get(cx: &mut CallContext<'_>, args: MPI_Comm_get_attr, value: i32) -> Result<()> {
    let (output, flag) = (non_null(args.attribute_val)?, non_null(args.flag)?);
    let block = match cx.rank().comm.predefined {
        Some(block) => block,
        None => {
            let len = u32::try_from(KEYS.len() * 4).unwrap_or(0);
            let block = cx.malloc(len).await?.ok_or_else(|| {
                MpiError::new(c::MPI_ERR_NO_MEM, "failed to allocate program memory for attributes")
            })?;
            cx.rank().comm.predefined = Some(block);
            block
        }
    };
    let index = KEYS.iter().position(|key| *key == args.keyval);
    let index = index.expect("only predefined keys have a predefined value");
    let value_address = block + u32::try_from(index * 4).unwrap_or(0);
    cx.memory().write_i32(value_address, value)?;
    cx.write_pointer(output, value_address)?;
    cx.memory().write_i32(flag, 1)
}

pub async fn get_attribute(cx: &mut CallContext<'_>, args: MPI_Comm_get_attr) -> Result<()> {
    let object = AttributeHolder::comm(cx, args.comm)?;
    match value(cx, args.keyval) {
        Some(value) => get(cx, args, value).await,
        None => attributes::get(cx, &object, args.keyval, args.attribute_val, args.flag),
    }
}
