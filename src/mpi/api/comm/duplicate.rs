//! Duplicates communicators.

use std::sync::{Arc, OnceLock};

use super::construct::{self, CommPlan, CommPlans, clear_handle, exchange_plans, insert};
use crate::api::attributes::{self, AttributeHolder, CopiedAttributes};
use crate::api::context::CallContext;
use crate::api::env::info::{self, InfoHints};
use crate::api::p2p::RequestEntry;
use crate::arguments::*;
use crate::attributes::AttributeValues;
use crate::comm::Communicator;
use crate::engine::{RankRequest, RequestStatus};
use crate::error::Result;
use crate::exchange::{self, ExchangeGroup};

pub async fn dup(cx: &mut CallContext<'_>, args: MPI_Comm_dup) -> Result<()> {
    duplicate(cx, args.comm, InfoHints::new(), args.newcomm).await
}

pub async fn dup_with_info(cx: &mut CallContext<'_>, args: MPI_Comm_dup_with_info) -> Result<()> {
    let info = info::hints(cx, args.info)?;
    duplicate(cx, args.comm, info, args.newcomm).await
}

async fn duplicate(
    cx: &mut CallContext<'_>,
    handle: i32,
    info: InfoHints,
    address: u32,
) -> Result<()> {
    let comm = cx.rank().comm(handle)?;
    clear_handle(cx, address)?;
    let copied = attributes::copy_all(cx, &AttributeHolder::Comm(comm.clone(), handle)).await;
    // A rank whose copy callback failed still takes part, so that the call fails on all ranks
    // instead of hanging.
    let (values, plan) = match copied {
        Ok(values) => (values, Ok(CommPlan::with_new_context(cx))),
        Err(error) => (CopiedAttributes::new(), Err(error)),
    };
    let plans = exchange_plans(cx, &comm, plan).await;
    let context = match plans.and_then(|plans| plans.duplicate_context(&comm)) {
        Ok(context) => context,
        Err(error) => {
            attributes::discard_copies(cx, &AttributeHolder::Comm(comm, handle), values).await?;
            return Err(error);
        }
    };
    let handle = insert(cx, build_duplicate(&comm, context, values, info))?;
    cx.memory().write_i32(address, handle)
}

/// Builds the duplicate, with the given context, attributes and hints.
fn build_duplicate(
    comm: &Communicator,
    context: u64,
    values: CopiedAttributes,
    info: InfoHints,
) -> Communicator {
    let mut new_comm =
        Communicator::new(context, comm.group.clone(), comm.rank, comm.remote.clone());
    new_comm.topology = comm.topology.clone();
    new_comm.session = comm.session;
    let mut attributes = AttributeValues::default();
    for (key, value) in values {
        attributes.set(key, value);
    }
    let mut state = new_comm.state.lock();
    state.errhandler = comm.state.lock().errhandler;
    (state.attributes, state.info) = (attributes, info);
    drop(state);
    new_comm
}

pub async fn idup(cx: &mut CallContext<'_>, args: MPI_Comm_idup) -> Result<()> {
    start_duplicate(cx, args.comm, InfoHints::new(), args.newcomm, args.request).await
}

pub async fn idup_with_info(cx: &mut CallContext<'_>, args: MPI_Comm_idup_with_info) -> Result<()> {
    let info = info::hints(cx, args.info)?;
    start_duplicate(cx, args.comm, info, args.newcomm, args.request).await
}

/// Copies the attributes immediately. The new handle becomes usable when the request completes.
async fn start_duplicate(
    cx: &mut CallContext<'_>,
    handle: i32,
    info: InfoHints,
    address: u32,
    request_address: u32,
) -> Result<()> {
    let comm = cx.rank().comm(handle)?;
    clear_handle(cx, address)?;
    non_null(request_address)?;
    cx.rank().p2p.check_capacity()?;
    let copied = attributes::copy_all(cx, &AttributeHolder::Comm(comm.clone(), handle)).await;
    let (values, contribution, failed) = match copied {
        Ok(values) => (values, Ok(CommPlan::with_new_context(cx).encode()), None),
        Err(error) => (CopiedAttributes::new(), Err(exchange::class_of(&error)), Some(error)),
    };
    let resolved = Arc::new(OnceLock::new());
    let mut placeholder =
        build_duplicate(&comm, comm.context, CopiedAttributes::new(), InfoHints::new());
    placeholder.resolved = Some(resolved.clone());
    let endpoint = cx.rank().endpoint.clone();
    let (exchange_group, parent) = (ExchangeGroup::for_comm(&endpoint, &comm), comm.clone());
    let request = RankRequest::pending();
    let completed = request.clone();
    cx.rank().endpoint.spawn_operation(async move {
        let round = exchange::allgather_comm(exchange_group, comm.clone(), contribution).await;
        let context = round.and_then(|round| CommPlans::decode(&round)?.duplicate_context(&comm));
        match context {
            Ok(context) => {
                construct::register_members(&endpoint, &comm, context);
                let _ = resolved.set(Arc::new(build_duplicate(&comm, context, values, info)));
                completed.complete(RequestStatus::EMPTY, None);
            }
            Err(error) => completed.fail(exchange::class_of(&error)),
        }
    });
    if let Some(error) = failed {
        return Err(error);
    }
    let new_comm = construct::insert_unregistered(cx, placeholder)?;
    let request = cx.rank().p2p.insert_on(&parent, RequestEntry::Once(request))?;
    cx.memory().write_i32(address, new_comm)?;
    cx.memory().write_i32(request_address, request)
}
