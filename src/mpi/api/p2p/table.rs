//! The point-to-point handlers, by function name.

use crate::dispatch::MpiHandler::{Now, Request, Wait};
use crate::dispatch::{HandlerTable, MpiHandler, waits};
use crate::engine::SendCompletion;

use super::send::{SendMode, finish_blocking, start_blocking};
use super::{
    buffer, free, generalized, get_status, partitioned, persistent, probe, receive, send, sendrecv,
    status, test, wait,
};

const STANDARD: SendMode = SendMode::Direct(SendCompletion::Standard);
const SYNCHRONOUS: SendMode = SendMode::Direct(SendCompletion::Synchronous);
const READY: SendMode = SendMode::Direct(SendCompletion::Ready);

const DETACH: MpiHandler = waits!(buffer::detach);
const FLUSH: MpiHandler = waits!(buffer::flush);

pub const TABLE: HandlerTable = &[
    ("MPI_Send", Request(|cx, args| start_blocking(cx, args, STANDARD), finish_blocking)),
    (
        "MPI_Bsend",
        Request(|cx, args| start_blocking(cx, args, SendMode::Buffered), finish_blocking),
    ),
    ("MPI_Ssend", Request(|cx, args| start_blocking(cx, args, SYNCHRONOUS), finish_blocking)),
    ("MPI_Rsend", Request(|cx, args| start_blocking(cx, args, READY), finish_blocking)),
    ("MPI_Isend", Now(|cx, args| send::nonblocking(cx, args, STANDARD))),
    ("MPI_Ibsend", Now(|cx, args| send::nonblocking(cx, args, SendMode::Buffered))),
    ("MPI_Issend", Now(|cx, args| send::nonblocking(cx, args, SYNCHRONOUS))),
    ("MPI_Irsend", Now(|cx, args| send::nonblocking(cx, args, READY))),
    ("MPI_Send_init", Now(|cx, args| persistent::send_init(cx, args, STANDARD))),
    ("MPI_Bsend_init", Now(|cx, args| persistent::send_init(cx, args, SendMode::Buffered))),
    ("MPI_Ssend_init", Now(|cx, args| persistent::send_init(cx, args, SYNCHRONOUS))),
    ("MPI_Rsend_init", Now(|cx, args| persistent::send_init(cx, args, READY))),
    ("MPI_Recv", Request(receive::start_blocking, receive::finish_blocking)),
    ("MPI_Irecv", Now(receive::nonblocking)),
    ("MPI_Recv_init", Now(persistent::receive_init)),
    ("MPI_Start", Now(persistent::start)),
    ("MPI_Startall", Now(persistent::start_all)),
    ("MPI_Sendrecv", Wait(|cx, args| Box::pin(sendrecv::blocking(cx, args, false)))),
    ("MPI_Sendrecv_replace", Wait(|cx, args| Box::pin(sendrecv::blocking(cx, args, true)))),
    ("MPI_Isendrecv", Now(|cx, args| sendrecv::nonblocking(cx, args, false))),
    ("MPI_Isendrecv_replace", Now(|cx, args| sendrecv::nonblocking(cx, args, true))),
    ("MPI_Wait", waits!(wait::one)),
    ("MPI_Waitany", waits!(wait::any)),
    ("MPI_Waitsome", waits!(wait::some)),
    ("MPI_Waitall", waits!(wait::all)),
    ("MPI_Test", waits!(test::one)),
    ("MPI_Testany", waits!(test::any)),
    ("MPI_Testsome", waits!(test::some)),
    ("MPI_Testall", waits!(test::all)),
    ("MPI_Request_get_status", waits!(get_status::one)),
    ("MPI_Request_get_status_any", waits!(get_status::any)),
    ("MPI_Request_get_status_some", waits!(get_status::some)),
    ("MPI_Request_get_status_all", waits!(get_status::all)),
    ("MPI_Request_free", waits!(free::free)),
    ("MPI_Cancel", waits!(free::cancel)),
    ("MPI_Test_cancelled", Now(status::test_cancelled)),
    ("MPI_Probe", waits!(probe::probe)),
    ("MPI_Iprobe", waits!(probe::iprobe)),
    ("MPI_Mprobe", waits!(probe::mprobe)),
    ("MPI_Improbe", waits!(probe::improbe)),
    ("MPI_Mrecv", waits!(probe::mrecv)),
    ("MPI_Imrecv", Now(probe::imrecv)),
    ("MPI_Get_count", Now(status::get_count)),
    ("MPI_Get_elements", Now(status::get_elements)),
    ("MPI_Get_elements_x", Now(status::get_elements)),
    ("MPI_Status_set_elements", Now(status::set_elements)),
    ("MPI_Status_set_elements_x", Now(status::set_elements)),
    ("MPI_Status_set_cancelled", Now(status::set_cancelled)),
    ("MPI_Status_get_source", Now(status::get_field)),
    ("MPI_Status_get_tag", Now(status::get_field)),
    ("MPI_Status_get_error", Now(status::get_field)),
    ("MPI_Status_set_source", Now(status::set_field)),
    ("MPI_Status_set_tag", Now(status::set_field)),
    ("MPI_Status_set_error", Now(status::set_field)),
    ("MPI_Buffer_attach", Now(buffer::attach)),
    ("MPI_Buffer_detach", DETACH),
    ("MPI_Buffer_flush", FLUSH),
    ("MPI_Buffer_iflush", Now(buffer::iflush)),
    ("MPI_Comm_attach_buffer", Now(buffer::attach)),
    ("MPI_Comm_detach_buffer", DETACH),
    ("MPI_Comm_flush_buffer", FLUSH),
    ("MPI_Comm_iflush_buffer", Now(buffer::iflush)),
    ("MPI_Session_attach_buffer", Now(buffer::attach)),
    ("MPI_Session_detach_buffer", DETACH),
    ("MPI_Session_flush_buffer", FLUSH),
    ("MPI_Session_iflush_buffer", Now(buffer::iflush)),
    ("MPI_Grequest_start", Now(generalized::start)),
    ("MPI_Grequest_complete", waits!(generalized::complete)),
    ("MPI_Psend_init", Now(partitioned::send_init)),
    ("MPI_Precv_init", Now(partitioned::receive_init)),
    ("MPI_Pready", Now(partitioned::ready)),
    ("MPI_Pready_range", Now(partitioned::ready_range)),
    ("MPI_Pready_list", Now(partitioned::ready_list)),
    ("MPI_Parrived", waits!(partitioned::arrived)),
];
