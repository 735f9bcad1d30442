//! Duplicates communicators.

use std::sync::{Arc, OnceLock};

use super::attributes::{self, AttributeHolder, PredefinedAttributes};
use super::hooks::{self, InfoHints};
use super::make::{self, CommPlan, CommPlans, begin, insert, round};
use crate::mpi::attributes::AttributeValues;
use crate::mpi::comm::Communicator;
use crate::mpi::context::{CallArguments, CallContext};
use crate::mpi::engine::{RankRequest, RequestStatus};
use crate::mpi::error::Result;
use crate::mpi::exchange::{self, ExchangeCircle};

pub async fn dup(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    copy(cx, args.i32(0), InfoHints::new(), args.ptr(1)).await
}

pub async fn dup_with_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let info = hooks::hints(cx, args.i32(1))?;
    copy(cx, args.i32(0), info, args.ptr(2)).await
}

async fn copy(cx: &mut CallContext<'_>, handle: i32, info: InfoHints, at: u32) -> Result<()> {
    let comm = cx.rank().comm(handle)?;
    begin(cx, at)?;
    let copied = attributes::copied(cx, &AttributeHolder::Comm(comm.clone(), handle)).await;
    // A rank whose copy callback failed still takes part, so that the call fails on all ranks
    // instead of hanging.
    let (values, plan) = match copied {
        Ok(values) => (values, Ok(CommPlan::draw(cx))),
        Err(error) => (PredefinedAttributes::new(), Err(error)),
    };
    let plans = round(cx, &comm, plan).await;
    let context = match plans.and_then(|plans| plans.context(&comm)) {
        Ok(context) => context,
        Err(error) => {
            attributes::drop_values(cx, &AttributeHolder::Comm(comm, handle), values).await?;
            return Err(error);
        }
    };
    let handle = insert(cx, heir(&comm, context, values, info))?;
    cx.memory().write_i32(at, handle)
}

/// Builds the duplicate, with the given context, attributes and hints.
fn heir(
    comm: &Communicator,
    context: u64,
    values: PredefinedAttributes,
    info: InfoHints,
) -> Communicator {
    let mut made = Communicator::new(context, comm.group.clone(), comm.rank, comm.remote.clone());
    made.topology = comm.topology.clone();
    made.session = comm.session;
    let mut attributes = AttributeValues::default();
    for (key, value) in values {
        attributes.set(key, value);
    }
    let mut state = made.state.lock();
    state.errhandler = comm.state.lock().errhandler;
    (state.attributes, state.info) = (attributes, info);
    drop(state);
    made
}

pub async fn idup(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    later(cx, args.i32(0), InfoHints::new(), args.ptr(1), args.ptr(2)).await
}

pub async fn idup_with_info(cx: &mut CallContext<'_>, args: &CallArguments) -> Result<()> {
    let info = hooks::hints(cx, args.i32(1))?;
    later(cx, args.i32(0), info, args.ptr(2), args.ptr(3)).await
}

/// Copies the attributes immediately. The new handle becomes usable when the request completes.
async fn later(
    cx: &mut CallContext<'_>,
    handle: i32,
    info: InfoHints,
    at: u32,
    request_at: u32,
) -> Result<()> {
    let comm = cx.rank().comm(handle)?;
    begin(cx, at)?;
    super::out(request_at)?;
    cx.rank().p2p.has_room()?;
    let copied = attributes::copied(cx, &AttributeHolder::Comm(comm.clone(), handle)).await;
    let (values, told, failed) = match copied {
        Ok(values) => (values, Ok(CommPlan::draw(cx).encode()), None),
        Err(error) => (PredefinedAttributes::new(), Err(exchange::class_of(&error)), Some(error)),
    };
    let becomes = Arc::new(OnceLock::new());
    let mut waiting = heir(&comm, comm.context, PredefinedAttributes::new(), InfoHints::new());
    waiting.becomes = Some(becomes.clone());
    let endpoint = cx.rank().endpoint.clone();
    let (circle, parent) = (ExchangeCircle::of(&endpoint, &comm), comm.clone());
    let request = RankRequest::pending();
    let completed = request.clone();
    cx.rank().endpoint.spawn(async move {
        let round = exchange::round(circle, comm.clone(), told).await;
        let context = round.and_then(|round| CommPlans::decode(&round)?.context(&comm));
        match context {
            Ok(context) => {
                make::announce(&endpoint, &comm, context);
                let _ = becomes.set(Arc::new(heir(&comm, context, values, info)));
                completed.complete(RequestStatus::EMPTY, None);
            }
            Err(error) => completed.fail(exchange::class_of(&error)),
        }
    });
    if let Some(error) = failed {
        return Err(error);
    }
    let made = make::keep(cx, waiting)?;
    let request = hooks::request(cx, &parent, request)?;
    cx.memory().write_i32(at, made)?;
    cx.memory().write_i32(request_at, request)
}
