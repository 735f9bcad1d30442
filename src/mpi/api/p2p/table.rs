//! The point-to-point handlers, by function name.

use crate::api::handler::{HandlerTable, handlers};
use crate::engine::SendCompletion;

use super::buffer::OwnerHandle::{Comm, Process, Session};
use super::send::{SendMode, finish_blocking, start_blocking};
use super::status::StatusField::{Error, Source, Tag};
use super::{
    buffer, free, generalized, get_status, partitioned, persistent, probe, receive, send, sendrecv,
    status, test, wait,
};

const STANDARD: SendMode = SendMode::Direct(SendCompletion::Standard);
const SYNCHRONOUS: SendMode = SendMode::Direct(SendCompletion::Synchronous);
const READY: SendMode = SendMode::Direct(SendCompletion::Ready);

/// Selects the arguments that all variants of `MPI_Sendrecv` have.
macro_rules! pair {
    ($args:ident, $send:ident, $receive:ident) => {
        sendrecv::SendrecvArguments {
            send: $args.$send(),
            dest: $args.dest,
            sendtag: $args.sendtag,
            receive: $args.$receive(),
            source: $args.source,
            recvtag: $args.recvtag,
            comm: $args.comm,
        }
    };
}

pub const TABLE: HandlerTable = handlers! {
    MPI_Send => Request(|cx, args| start_blocking(cx, args, STANDARD), finish_blocking),
    MPI_Bsend => Request(|cx, args| start_blocking(cx, args, SendMode::Buffered), finish_blocking),
    MPI_Ssend => Request(|cx, args| start_blocking(cx, args, SYNCHRONOUS), finish_blocking),
    MPI_Rsend => Request(|cx, args| start_blocking(cx, args, READY), finish_blocking),
    MPI_Isend => Now(|cx, args| send::nonblocking(cx, args, STANDARD)),
    MPI_Ibsend => Now(|cx, args| send::nonblocking(cx, args, SendMode::Buffered)),
    MPI_Issend => Now(|cx, args| send::nonblocking(cx, args, SYNCHRONOUS)),
    MPI_Irsend => Now(|cx, args| send::nonblocking(cx, args, READY)),
    MPI_Send_init => Now(|cx, args| persistent::send_init(cx, args, STANDARD)),
    MPI_Bsend_init => Now(|cx, args| persistent::send_init(cx, args, SendMode::Buffered)),
    MPI_Ssend_init => Now(|cx, args| persistent::send_init(cx, args, SYNCHRONOUS)),
    MPI_Rsend_init => Now(|cx, args| persistent::send_init(cx, args, READY)),
    MPI_Recv => Request(receive::start_blocking, receive::finish_blocking),
    MPI_Irecv => Now(receive::nonblocking),
    MPI_Recv_init => Now(persistent::receive_init),
    MPI_Start => Now(persistent::start),
    MPI_Startall => Now(persistent::start_all),
    MPI_Sendrecv => Wait(|cx, args| {
        sendrecv::blocking(cx, pair!(args, typed_sendbuf, typed_recvbuf), false, args.status)
    }),
    MPI_Sendrecv_replace => Wait(|cx, args| {
        sendrecv::blocking(cx, pair!(args, typed_buf, typed_buf), true, args.status)
    }),
    MPI_Isendrecv => Now(|cx, args| {
        sendrecv::nonblocking(cx, pair!(args, typed_sendbuf, typed_recvbuf), false, args.request)
    }),
    MPI_Isendrecv_replace => Now(|cx, args| {
        sendrecv::nonblocking(cx, pair!(args, typed_buf, typed_buf), true, args.request)
    }),
    MPI_Wait => Wait(wait::one),
    MPI_Waitany => Wait(wait::any),
    MPI_Waitsome => Wait(wait::some),
    MPI_Waitall => Wait(wait::all),
    MPI_Test => Wait(test::one),
    MPI_Testany => Wait(test::any),
    MPI_Testsome => Wait(test::some),
    MPI_Testall => Wait(test::all),
    MPI_Request_get_status => Wait(get_status::one),
    MPI_Request_get_status_any => Wait(get_status::any),
    MPI_Request_get_status_some => Wait(get_status::some),
    MPI_Request_get_status_all => Wait(get_status::all),
    MPI_Request_free => Wait(free::free),
    MPI_Cancel => Wait(free::cancel),
    MPI_Test_cancelled => Now(status::test_cancelled),
    MPI_Probe => Wait(probe::probe),
    MPI_Iprobe => Wait(probe::iprobe),
    MPI_Mprobe => Wait(probe::mprobe),
    MPI_Improbe => Wait(probe::improbe),
    MPI_Mrecv => Wait(probe::mrecv),
    MPI_Imrecv => Now(probe::imrecv),
    MPI_Get_count => Now(status::get_count),
    MPI_Get_elements => Now(status::get_elements),
    MPI_Status_set_elements => Now(status::set_elements),
    MPI_Status_set_cancelled => Now(status::set_cancelled),
    MPI_Status_get_source
        => Now(|cx, args| status::get_field(cx, args.status, args.source, Source)),
    MPI_Status_get_tag => Now(|cx, args| status::get_field(cx, args.status, args.tag, Tag)),
    MPI_Status_get_error => Now(|cx, args| status::get_field(cx, args.status, args.error, Error)),
    MPI_Status_set_source
        => Now(|cx, args| status::set_field(cx, args.status, args.source, Source)),
    MPI_Status_set_tag => Now(|cx, args| status::set_field(cx, args.status, args.tag, Tag)),
    MPI_Status_set_error => Now(|cx, args| status::set_field(cx, args.status, args.error, Error)),
    MPI_Buffer_attach => Now(|cx, args| buffer::attach(cx, Process, args.buffer, args.size)),
    MPI_Buffer_detach
        => Wait(|cx, args| buffer::detach(cx, Process, args.buffer_addr, args.size, args.large)),
    MPI_Buffer_flush => Wait(|cx, _| buffer::flush(cx, Process)),
    MPI_Buffer_iflush => Now(|cx, args| buffer::iflush(cx, Process, args.request)),
    MPI_Comm_attach_buffer
        => Now(|cx, args| buffer::attach(cx, Comm(args.comm), args.buffer, args.size)),
    MPI_Comm_detach_buffer => Wait(|cx, args| {
        buffer::detach(cx, Comm(args.comm), args.buffer_addr, args.size, args.large)
    }),
    MPI_Comm_flush_buffer => Wait(|cx, args| buffer::flush(cx, Comm(args.comm))),
    MPI_Comm_iflush_buffer => Now(|cx, args| buffer::iflush(cx, Comm(args.comm), args.request)),
    MPI_Session_attach_buffer
        => Now(|cx, args| buffer::attach(cx, Session(args.session), args.buffer, args.size)),
    MPI_Session_detach_buffer => Wait(|cx, args| {
        buffer::detach(cx, Session(args.session), args.buffer_addr, args.size, args.large)
    }),
    MPI_Session_flush_buffer => Wait(|cx, args| buffer::flush(cx, Session(args.session))),
    MPI_Session_iflush_buffer
        => Now(|cx, args| buffer::iflush(cx, Session(args.session), args.request)),
    MPI_Grequest_start => Now(generalized::start),
    MPI_Grequest_complete => Wait(generalized::complete),
    MPI_Psend_init => Now(partitioned::send_init),
    MPI_Precv_init => Now(partitioned::receive_init),
    MPI_Pready => Now(partitioned::ready),
    MPI_Pready_range => Now(partitioned::ready_range),
    MPI_Pready_list => Now(partitioned::ready_list),
    MPI_Parrived => Wait(partitioned::arrived),
};
