//! Sessions and handles of performance variables.
//!
//! The engine's counters only grow. A handle holds the difference between them and its own value,
//! so handles do not affect each other, and measuring adds nothing to the path of a message.

use super::catalog::{PERFORMANCE_VARIABLES, PerformanceVariable, Quantity};
use super::query::{checked_index, int};
use super::state;
use crate::api::context::CallContext;
use crate::api::handler::{HandlerTable, handlers};
use crate::arguments::*;
use crate::constants as c;
use crate::engine::{RankEndpoint, RankTraffic};
use crate::error::{MpiError, Result};
use crate::group::ProcessGroup;
use crate::handles::HandleTable;
use crate::image::persist;

pub const TABLE: HandlerTable = handlers! {
    MPI_T_pvar_session_create => Now(create_session),
    MPI_T_pvar_session_free => Now(free_session),
    MPI_T_pvar_handle_alloc => Now(allocate),
    MPI_T_pvar_handle_free => Now(free),
    MPI_T_pvar_start => Now(|cx, args| change(cx, args, Change::Start)),
    MPI_T_pvar_stop => Now(|cx, args| change(cx, args, Change::Stop)),
    MPI_T_pvar_reset => Now(|cx, args| change(cx, args, Change::Reset)),
    MPI_T_pvar_read => Now(|cx, args| read(cx, args, false)),
    MPI_T_pvar_readreset => Now(|cx, args| read(cx, args, true)),
    MPI_T_pvar_write => Now(write),
};

/// Bounds the host memory of a rank's handles, each of which has a value for every destination.
const MAX_MEASUREMENTS: usize = 1024;

#[derive(Debug, Default)]
pub struct PerformanceSessions {
    sessions: HandleTable<(), 13>,
    measurements: HandleTable<Measurement, 14>,
}

impl PerformanceSessions {
    fn check_session(&self, session: i32) -> Result<()> {
        self.sessions.get(session).copied().ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_SESSION))
    }

    fn measurement(&mut self, session: i32, handle: i32) -> Result<&mut Measurement> {
        self.check_session(session)?;
        let found = self.measurements.get_mut(handle).filter(|it| it.session == session);
        found.ok_or(MpiError::Code(c::MPI_T_ERR_INVALID_HANDLE))
    }

    fn handles_in(&self, session: i32) -> Result<Vec<i32>> {
        self.check_session(session)?;
        let all = self.measurements.iter();
        Ok(all.filter(|(_, it)| it.session == session).map(|(handle, _)| handle).collect())
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Change {
    Start,
    Stop,
    Reset,
}

/// The state of one handle.
#[derive(Debug)]
struct Measurement {
    session: i32,
    /// An index into the catalog.
    variable: usize,
    /// The ranks that have an element each, if the variable is bound to a communicator.
    destinations: Option<ProcessGroup>,
    /// The values when the handle was last updated.
    values: Vec<u64>,
    /// The engine's counters at that time, if the handle is running.
    baseline: Option<Vec<u64>>,
}

impl Measurement {
    fn variable(&self) -> &'static PerformanceVariable {
        &PERFORMANCE_VARIABLES[self.variable]
    }

    /// Reads the engine's current figures.
    fn sample(&self, endpoint: &RankEndpoint) -> Vec<u64> {
        let amount: fn(&RankTraffic) -> u64 = match self.variable().quantity {
            Quantity::PostedReceives => return vec![endpoint.queue_lengths().0 as u64],
            Quantity::UnexpectedMessages => return vec![endpoint.queue_lengths().1 as u64],
            Quantity::MessagesSent => |pair| pair.messages,
            Quantity::BytesSent => |pair| pair.bytes,
        };
        let mut sums = vec![0; self.values.len()];
        for pair in endpoint.sent_traffic() {
            let element = self.destinations.as_ref().map_or(Some(0), |it| it.rank_of(pair.to));
            if let Some(element) = element {
                sums[element as usize] += amount(&pair);
            }
        }
        sums
    }

    /// Brings the values up to date.
    fn update(&mut self, endpoint: &RankEndpoint) {
        if self.variable().is_level() {
            self.values = self.sample(endpoint);
        } else if let Some(baseline) = self.baseline.take() {
            let now = self.sample(endpoint);
            for ((value, now), before) in self.values.iter_mut().zip(&now).zip(baseline) {
                *value = value.wrapping_add(now.saturating_sub(before));
            }
            self.baseline = Some(now);
        }
    }

    fn apply(&mut self, change: Change, endpoint: &RankEndpoint) {
        self.update(endpoint);
        match change {
            Change::Start if self.baseline.is_some() => {}
            Change::Start => self.baseline = Some(self.sample(endpoint)),
            Change::Stop => self.baseline = None,
            Change::Reset => self.values.fill(0),
        }
    }
}

fn create_session(cx: &mut CallContext<'_>, args: MPI_T_pvar_session_create) -> Result<()> {
    state(cx)?;
    cx.memory().write_i32(args.session, c::MPI_T_PVAR_SESSION_NULL)?;
    let session = state(cx)?.performance.sessions.insert(());
    cx.memory()
        .write_i32(args.session, session.ok_or(MpiError::Code(c::MPI_T_ERR_OUT_OF_SESSIONS))?)
}

fn free_session(cx: &mut CallContext<'_>, args: MPI_T_pvar_session_free) -> Result<()> {
    state(cx)?;
    let session = cx.memory().read_i32(args.session)?;
    let performance = &mut state(cx)?.performance;
    for handle in performance.handles_in(session)? {
        performance.measurements.remove(handle);
    }
    performance.sessions.remove(session);
    cx.memory().write_i32(args.session, c::MPI_T_PVAR_SESSION_NULL)
}

fn allocate(cx: &mut CallContext<'_>, args: MPI_T_pvar_handle_alloc) -> Result<()> {
    let session = args.session;
    state(cx)?.performance.check_session(session)?;
    let variable = checked_index(cx, PERFORMANCE_VARIABLES, args.pvar_index)?;
    let mut destinations = None;
    if PERFORMANCE_VARIABLES[variable].by_destination {
        let comm = cx.memory().read_i32(args.obj_handle)?;
        destinations = Some(cx.rank().comm(comm)?.peers().clone());
    }
    let count = destinations.as_ref().map_or(1, |group| group.members().len());
    cx.memory().write_i32(args.handle, c::MPI_T_PVAR_HANDLE_NULL)?;
    cx.memory().write_i32(args.count, int(count))?;
    let measurements = &mut state(cx)?.performance.measurements;
    let new =
        Measurement { session, variable, destinations, values: vec![0; count], baseline: None };
    let has_capacity = measurements.count() < MAX_MEASUREMENTS;
    let handle = has_capacity.then(|| measurements.insert(new)).flatten();
    cx.memory().write_i32(args.handle, handle.ok_or(MpiError::Code(c::MPI_T_ERR_OUT_OF_HANDLES))?)
}

fn free(cx: &mut CallContext<'_>, args: MPI_T_pvar_handle_free) -> Result<()> {
    state(cx)?;
    let handle = cx.memory().read_i32(args.handle)?;
    let performance = &mut state(cx)?.performance;
    performance.measurement(args.session, handle)?;
    performance.measurements.remove(handle);
    cx.memory().write_i32(args.handle, c::MPI_T_PVAR_HANDLE_NULL)
}

/// With `MPI_T_PVAR_ALL_HANDLES`, the handles that cannot be changed are skipped.
fn change(cx: &mut CallContext<'_>, args: MPI_T_pvar_stop, change: Change) -> Result<()> {
    let endpoint = cx.rank().endpoint.clone();
    let performance = &mut state(cx)?.performance;
    let (session, is_all) = (args.session, args.handle == c::MPI_T_PVAR_ALL_HANDLES);
    for handle in if is_all { performance.handles_in(session)? } else { vec![args.handle] } {
        let measurement = performance.measurement(session, handle)?;
        match (measurement.variable().is_level(), change) {
            (false, _) => measurement.apply(change, &endpoint),
            (true, _) if is_all => {}
            (true, Change::Reset) => return Err(MpiError::Code(c::MPI_T_ERR_PVAR_NO_WRITE)),
            (true, _) => return Err(MpiError::Code(c::MPI_T_ERR_PVAR_NO_STARTSTOP)),
        }
    }
    Ok(())
}

/// Returns the up-to-date handle of a call that reads or writes a buffer.
fn updated<'a>(
    cx: &'a mut CallContext<'_>,
    args: MPI_T_pvar_read,
    writes: bool,
) -> Result<&'a mut Measurement> {
    let endpoint = cx.rank().endpoint.clone();
    let measurement = state(cx)?.performance.measurement(args.session, args.handle)?;
    if writes && measurement.variable().is_level() {
        return Err(MpiError::Code(c::MPI_T_ERR_PVAR_NO_WRITE));
    }
    if args.buf == 0 {
        return Err(MpiError::Code(c::MPI_T_ERR_INVALID));
    }
    measurement.update(&endpoint);
    Ok(measurement)
}

fn read(cx: &mut CallContext<'_>, args: MPI_T_pvar_read, resets: bool) -> Result<()> {
    let measurement = updated(cx, args, resets)?;
    let wide = !measurement.variable().is_level();
    let values: Vec<i64> = measurement.values.iter().map(|value| value.cast_signed()).collect();
    cx.memory().write_array(args.buf, &values, wide)?;
    if resets {
        state(cx)?.performance.measurement(args.session, args.handle)?.values.fill(0);
    }
    Ok(())
}

fn write(cx: &mut CallContext<'_>, args: MPI_T_pvar_write) -> Result<()> {
    let count = updated(cx, args, true)?.values.len();
    let values = cx.memory().read_array(args.buf, count, true)?;
    let measurement = state(cx)?.performance.measurement(args.session, args.handle)?;
    measurement.values = values.into_iter().map(i64::cast_unsigned).collect();
    Ok(())
}

persist! { struct PerformanceSessions { sessions, measurements } }
persist! {
    struct Measurement { session, variable, destinations, values, baseline }
    if |it| it.variable < PERFORMANCE_VARIABLES.len()
}
