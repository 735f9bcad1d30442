//! Ports, connections between groups, and service names. All are valid within one job.

use std::time::Duration;

use bytes::Bytes;
use faasm_instance::host::wasi::descriptors::OpenFileKind;
use faasm_wire::mpi::processes::{MAX_SERVICE_NAME, PortRequest, ProcessReply, ProcessRequest};

use super::{RootedCall, keys, request, unexpected_reply};
use crate::api::comm::CommPlan;
use crate::api::context::CallContext;
use crate::api::env::info::hints;
use crate::arguments::*;
use crate::constants as c;
use crate::error::{MpiError, Result, error};
use crate::group::ProcessGroup;

/// How long a client waits for the server by default, as in MPICH. A server waits until the job's
/// deadline, because the standard gives it no timeout.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(180);

/// Reads a port name or a service name. One that is too long is an error of the given class.
fn read_name(cx: &CallContext<'_>, address: u32, class: i32) -> Result<Vec<u8>> {
    let name = cx.memory().read_string(non_null(address)?, MAX_SERVICE_NAME)?;
    name.ok_or_else(|| MpiError::new(class, format!("the name exceeds {MAX_SERVICE_NAME} bytes")))
}

async fn ask(cx: &mut CallContext<'_>, port: PortRequest, class: i32) -> Result<ProcessReply> {
    request(cx, ProcessRequest::Port(port), None, class).await
}

fn write_port(cx: &CallContext<'_>, address: u32, reply: &ProcessReply) -> Result<()> {
    let ProcessReply::PortName(name) = reply else { return Err(unexpected_reply()) };
    cx.memory().write_string(address, name, c::MPI_MAX_PORT_NAME as usize)
}

pub async fn open(cx: &mut CallContext<'_>, args: MPI_Open_port) -> Result<()> {
    hints(cx, args.info)?;
    let output = non_null(args.port_name)?;
    let reply = ask(cx, PortRequest::Open, c::MPI_ERR_PORT).await?;
    write_port(cx, output, &reply)
}

pub async fn close(cx: &mut CallContext<'_>, args: MPI_Close_port) -> Result<()> {
    let port = read_name(cx, args.port_name, c::MPI_ERR_PORT)?;
    ask(cx, PortRequest::Close(port), c::MPI_ERR_PORT).await.map(drop)
}

pub async fn accept(cx: &mut CallContext<'_>, args: MPI_Comm_accept) -> Result<()> {
    establish(cx, args, true).await
}

pub async fn connect(cx: &mut CallContext<'_>, args: MPI_Comm_connect) -> Result<()> {
    establish(cx, args, false).await
}

async fn establish(cx: &mut CallContext<'_>, args: MPI_Comm_accept, is_server: bool) -> Result<()> {
    let call = RootedCall::begin(cx, args.root, args.comm, args.newcomm)?;
    let own = match call.is_root() {
        true => Some(meet(cx, args, &call, is_server).await),
        false => None,
    };
    let plan = CommPlan::decode(&call.share(cx, own).await?)?;
    call.finish(cx, plan)
}

/// Waits at the port for the other root. Returns a plan with the context and the remote group.
async fn meet(
    cx: &mut CallContext<'_>,
    args: MPI_Comm_accept,
    call: &RootedCall,
    is_server: bool,
) -> Result<Bytes> {
    let port = read_name(cx, args.port_name, c::MPI_ERR_PORT)?;
    let timeout = keys::timeout(&hints(cx, args.info)?)?;
    let offer = call.offer(cx);
    let context = offer.context;
    let (wait, timeout) = match is_server {
        true => (PortRequest::Accept(port, offer), timeout),
        false => (PortRequest::Connect(port, offer), timeout.or(Some(CONNECT_TIMEOUT))),
    };
    let reply = request(cx, ProcessRequest::Port(wait), timeout, c::MPI_ERR_PORT).await?;
    let ProcessReply::Connected(peer) = reply else { return Err(unexpected_reply()) };
    if !ProcessGroup::new(peer.members.clone()).is_disjoint_from(&call.comm.group) {
        return error(c::MPI_ERR_COMM, "the groups of the server and the client overlap");
    }
    let context = context.min(peer.context);
    Ok(CommPlan { context, group: peer.members, ..CommPlan::default() }.encode())
}

pub async fn publish(cx: &mut CallContext<'_>, args: MPI_Publish_name) -> Result<()> {
    let service = read_name(cx, args.service_name, c::MPI_ERR_SERVICE)?;
    hints(cx, args.info)?;
    let port = read_name(cx, args.port_name, c::MPI_ERR_PORT)?;
    ask(cx, PortRequest::Publish(service, port), c::MPI_ERR_SERVICE).await.map(drop)
}

/// A service name has one port, so the port argument is not needed to identify it.
pub async fn unpublish(cx: &mut CallContext<'_>, args: MPI_Unpublish_name) -> Result<()> {
    let service = read_name(cx, args.service_name, c::MPI_ERR_SERVICE)?;
    hints(cx, args.info)?;
    ask(cx, PortRequest::Unpublish(service), c::MPI_ERR_SERVICE).await.map(drop)
}

pub async fn lookup(cx: &mut CallContext<'_>, args: MPI_Lookup_name) -> Result<()> {
    let service = read_name(cx, args.service_name, c::MPI_ERR_NAME)?;
    hints(cx, args.info)?;
    let output = non_null(args.port_name)?;
    let reply = ask(cx, PortRequest::Lookup(service), c::MPI_ERR_NAME).await?;
    write_port(cx, output, &reply)
}

/// A rank cannot listen, so no socket connects two ranks. For that case the standard specifies
/// success with `MPI_COMM_NULL`, and an untouched socket.
pub fn join(cx: &mut CallContext<'_>, args: MPI_Comm_join) -> Result<()> {
    let file = cx.state().wasi.table.get(args.fd.cast_unsigned()).ok();
    if !file.is_some_and(|file| matches!(file.kind, OpenFileKind::Socket(_))) {
        return error(c::MPI_ERR_ARG, format!("descriptor {} is not a socket", args.fd));
    }
    cx.memory().write_i32(args.intercomm, c::MPI_COMM_NULL)
}
