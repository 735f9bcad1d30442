//! Sessions and process sets.

use crate::abi::HandleKind;
use crate::api::context::CallContext;
use crate::api::env::info;
use crate::api::handler::{HandlerTable, handlers};
use crate::api::p2p::{self, BufferOwner};
use crate::api::rank::InitPhase;
use crate::arguments::*;
use crate::comm::Errhandler;
use crate::constants as c;
use crate::error::{Result, error};
use crate::group::ProcessGroup;
use crate::handles::HandleTable;
use crate::image::persist;

pub const TABLE: HandlerTable = handlers! {
    MPI_Session_init => Now(init),
    MPI_Session_finalize => Wait(finalize),
    MPI_Session_get_info => Now(get_info),
    MPI_Session_get_num_psets => Now(num_psets),
    MPI_Session_get_nth_pset => Now(nth_pset),
    MPI_Session_get_pset_info => Now(pset_info),
};

const PROCESS_SETS: [&str; 2] = ["mpi://WORLD", "mpi://SELF"];

#[derive(Debug)]
pub struct MpiSession {
    pub errhandler: Errhandler,
    hints: info::InfoHints,
}

/// The open sessions of a rank.
#[derive(Debug, Default)]
pub struct MpiSessions(HandleTable<MpiSession, 9>);

impl MpiSessions {
    pub fn has_any(&self) -> bool {
        self.0.count() > 0
    }

    pub fn first(&self) -> Option<i32> {
        self.0.iter().next().map(|(handle, _)| handle)
    }

    pub fn get(&mut self, handle: i32) -> Result<&mut MpiSession> {
        match self.0.get_mut(handle) {
            Some(session) => Ok(session),
            None => error(c::MPI_ERR_SESSION, format!("invalid session {handle:#x}")),
        }
    }
}

/// Returns the group of the process set with this name.
pub fn process_set_group(
    cx: &mut CallContext<'_>,
    session: i32,
    name: &[u8],
) -> Result<ProcessGroup> {
    cx.rank().env.sessions.get(session)?;
    let (rank, world) = (cx.rank().endpoint.rank(), cx.rank().world.clone());
    match PROCESS_SETS.iter().position(|set| set.as_bytes().eq_ignore_ascii_case(name)) {
        Some(0) => Ok(ProcessGroup::in_session(world.group.members().to_vec(), session)),
        Some(_) => Ok(ProcessGroup::in_session(vec![rank], session)),
        None => error(c::MPI_ERR_ARG, "unknown process set name"),
    }
}

fn init(cx: &mut CallContext<'_>, args: MPI_Session_init) -> Result<()> {
    let hints = info::hints(cx, args.info)?;
    let errhandler = super::handlers::resolve(cx.rank(), args.errhandler, HandleKind::Session)?;
    match cx.rank().env.sessions.0.insert(MpiSession { errhandler, hints }) {
        Some(handle) => cx.memory().write_i32(args.session, handle),
        None => error(c::MPI_ERR_NO_MEM, "too many sessions"),
    }
}

async fn finalize(cx: &mut CallContext<'_>, args: MPI_Session_finalize) -> Result<()> {
    let handle = cx.memory().read_i32(args.session)?;
    cx.rank().env.sessions.get(handle)?;
    cx.rank().env.sessions.0.remove(handle);
    cx.rank().p2p.release_buffer(BufferOwner::Session(handle));
    // The rank may now exit without another MPI call.
    if cx.rank().phase != InitPhase::Active && !cx.rank().env.sessions.has_any() {
        p2p::drain(cx).await;
    }
    cx.memory().write_i32(args.session, c::MPI_SESSION_NULL)
}

fn get_info(cx: &mut CallContext<'_>, args: MPI_Session_get_info) -> Result<()> {
    let mut hints = cx.rank().env.sessions.get(args.session)?.hints.clone();
    let level = if cx.thread().is_some() { "MPI_THREAD_MULTIPLE" } else { "MPI_THREAD_SINGLE" };
    hints.insert(b"thread_level".to_vec(), level.into());
    info::write_info(cx, args.info_used, hints)
}

fn num_psets(cx: &mut CallContext<'_>, args: MPI_Session_get_num_psets) -> Result<()> {
    cx.rank().env.sessions.get(args.session)?;
    let count = i32::try_from(PROCESS_SETS.len()).unwrap_or(0);
    cx.memory().write_i32(args.npset_names, count)
}

/// `*pset_len` includes the terminating NUL. If it is 0, only the required length is returned.
fn nth_pset(cx: &mut CallContext<'_>, args: MPI_Session_get_nth_pset) -> Result<()> {
    cx.rank().env.sessions.get(args.session)?;
    let name = usize::try_from(args.n).ok().and_then(|n| PROCESS_SETS.get(n));
    let Some(name) = name else {
        return error(c::MPI_ERR_ARG, format!("invalid process set index {}", args.n));
    };
    let capacity = usize::try_from(cx.memory().read_i32(args.pset_len)?).unwrap_or(0);
    if capacity > 0 {
        cx.memory().write_string(args.pset_name, name.as_bytes(), capacity)?;
    }
    cx.memory().write_i32(args.pset_len, i32::try_from(name.len() + 1).unwrap_or(0))
}

fn pset_info(cx: &mut CallContext<'_>, args: MPI_Session_get_pset_info) -> Result<()> {
    let max = c::MPI_MAX_PSET_NAME_LEN.cast_unsigned() as usize;
    let Some(name) = cx.memory().read_string(args.pset_name, max)? else {
        return error(c::MPI_ERR_ARG, "the process set name is too long");
    };
    let size = process_set_group(cx, args.session, &name)?.size().to_string();
    let hints = [(b"mpi_size".to_vec(), size.into_bytes())].into();
    info::write_info(cx, args.info, hints)
}

persist! { struct MpiSession { errhandler, hints } }
persist! { struct MpiSessions(_) }
