//! The network state of one instance.

use std::collections::HashSet;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use faasm_types::id::FunctionKey;
use faasm_util::budget::ByteBudget;
use faasm_util::quota::MappingPermit;
use faasm_wire::function::FunctionEntry;
use parking_lot::Mutex;
use rustix::io::Errno;
use rustix::net::SocketType;

use super::access::{AccessDenied, NetworkAccess};
use super::http_client::{CallRequests, HttpConnector, TaskRuntimes};
use super::local::{effective_destination, is_local};
use super::rules::NetworkProtocol;
use super::socket::{GuestSocket, PAIR_MEMORY, SocketAccounting};
use super::usage::ByteRateLimiter;
use super::{NetworkPolicy, NodeNetwork, resolve};
use crate::memory::budget::MemoryAccount;

/// Limits the log lines about denials, because a program may retry forever.
const MAX_LOGGED_DENIALS: usize = 10;
/// The maximum size of the cache of allowed destinations.
const MAX_CACHED_DESTINATIONS: usize = 1024;

pub struct NetworkDenial {
    pub error: Errno,
    /// An explanation for the call's log.
    pub log_line: Option<String>,
}

impl From<Errno> for NetworkDenial {
    fn from(error: Errno) -> Self {
        Self { error, log_line: None }
    }
}

/// The next step of a name lookup.
pub enum NameLookup {
    /// The name is local, so no query is needed.
    Resolved(Vec<IpAddr>),
    /// Query the resolver while holding this permit.
    Query(MappingPermit),
}

/// The network state of an instance. It allocates nothing until the instance first uses the
/// network.
pub struct GuestNetwork {
    node: Arc<NodeNetwork>,
    entry: Arc<FunctionEntry>,
    key: FunctionKey,
    active: Option<Box<ActiveNetwork>>,
    /// The handles before this one belong to earlier activations of an actor.
    pub first_http_handle: i32,
}

struct ActiveNetwork {
    access: NetworkAccess,
    limiter: Arc<Mutex<ByteRateLimiter>>,
    allowed: HashSet<(SocketAddr, NetworkProtocol)>,
    denials: usize,
    /// One entry for each [`PAIR_MEMORY`] that was charged to the call. Both ends of a socket pair
    /// hold a clone, so an entry without clones can be reused.
    pair_charges: Vec<Arc<()>>,
    http: Option<CallRequests>,
}

impl GuestNetwork {
    pub fn new(node: Arc<NodeNetwork>, entry: Arc<FunctionEntry>, key: FunctionKey) -> Self {
        Self { node, entry, key, active: None, first_http_handle: 0 }
    }

    pub fn is_initialized(&self) -> bool {
        self.active.is_some()
    }

    /// Must be called before any other operation.
    pub fn initialize(&mut self, policy: NetworkPolicy) {
        let function = &self.entry.settings.network;
        let user_rules = self.node.user_rules(&policy);
        let access = NetworkAccess::new(self.key.clone(), function, user_rules, policy.nodes);
        self.active = Some(Box::new(ActiveNetwork {
            access,
            limiter: self.node.users.for_user(self.key.user.as_str()),
            allowed: HashSet::new(),
            denials: 0,
            pair_charges: Vec::new(),
            http: None,
        }));
    }

    /// Prepares for HTTP requests, whose memory is charged to `budget`.
    pub fn initialize_http(&mut self, runtimes: TaskRuntimes, budget: &Arc<ByteBudget>) {
        let active = self.active.as_mut().expect("the network is initialized first");
        let connector = HttpConnector::new(
            self.node.http.clone(),
            active.access.clone(),
            self.entry.settings.clone(),
            active.limiter.clone(),
            runtimes,
        );
        let requests = CallRequests::new(connector, budget, self.entry.limits.memory);
        active.http.insert(requests).next_handle = self.first_http_handle;
    }

    pub fn next_http_handle(&self) -> i32 {
        let requests = self.active.as_ref().and_then(|active| active.http.as_ref());
        requests.map_or(self.first_http_handle, |requests| requests.next_handle)
    }

    /// Names something that a checkpoint cannot hold, apart from sockets, which are descriptors.
    /// There is no `..`, so that nothing is forgotten.
    pub fn checkpoint_obstacle(&self) -> Option<&'static str> {
        let Self { active, node: _, entry: _, key: _, first_http_handle: _ } = self;
        let ActiveNetwork { http, access: _, limiter: _, allowed: _, denials: _, pair_charges: _ } =
            active.as_deref()?;
        http.as_ref()?.has_open().then_some("an HTTP request")
    }

    /// The call's HTTP requests, once [`Self::initialize_http`] has been called.
    pub fn http_requests(&mut self) -> Option<&mut CallRequests> {
        self.active.as_mut()?.http.as_mut()
    }

    /// Creates a socket, within the user's socket quota.
    pub fn open(&mut self, protocol: NetworkProtocol, is_v6: bool) -> Result<GuestSocket, Errno> {
        GuestSocket::open(protocol, is_v6, self.admit_socket(None)?)
    }

    /// Creates a socket pair, which counts as two sockets. Its buffers are charged to the node's
    /// memory budget. Like guest memory, the charge is reused, and released when the call completes.
    pub fn open_pair(
        &mut self,
        kind: SocketType,
        memory: &mut MemoryAccount,
    ) -> Result<[GuestSocket; 2], Errno> {
        let charges = &mut self.active.as_mut().ok_or(Errno::IO)?.pair_charges;
        let charge = match charges.iter().find(|charge| Arc::strong_count(charge) == 1).cloned() {
            Some(unused) => unused,
            None if memory.charge(PAIR_MEMORY) => {
                let charge = Arc::new(());
                charges.push(charge.clone());
                charge
            }
            None => return Err(Errno::NOBUFS),
        };
        let ends = [self.admit_socket(Some(charge.clone()))?, self.admit_socket(Some(charge))?];
        GuestSocket::open_pair(kind, ends)
    }

    /// Creates an `eventfd`, which counts as a socket.
    pub fn open_event_counter(
        &mut self,
        initial: u32,
        is_semaphore: bool,
    ) -> Result<GuestSocket, Errno> {
        GuestSocket::open_event_counter(initial, is_semaphore, self.admit_socket(None)?)
    }

    fn admit_socket(&self, pair_charge: Option<Arc<()>>) -> Result<SocketAccounting, Errno> {
        let active = self.active.as_ref().ok_or(Errno::IO)?;
        let permit = self.node.http.admit_socket(&self.key.user).ok_or(Errno::MFILE)?;
        let (limiter, metrics) = (active.limiter.clone(), self.node.metrics.clone());
        Ok(SocketAccounting { permit, limiter, metrics, pair_charge })
    }

    /// Checks a destination against the rules, and returns the address to connect to.
    pub fn check(
        &mut self,
        address: SocketAddr,
        protocol: NetworkProtocol,
    ) -> Result<SocketAddr, NetworkDenial> {
        let address = effective_destination(address);
        let active = self.active.as_mut().ok_or(Errno::IO)?;
        if active.allowed.contains(&(address, protocol)) {
            return Ok(address);
        }
        if let Err(reason) = active.access.check(address, protocol, is_local(address.ip())) {
            return Err(self.deny(reason));
        }
        if active.allowed.len() >= MAX_CACHED_DESTINATIONS {
            active.allowed.clear();
        }
        active.allowed.insert((address, protocol));
        Ok(address)
    }

    /// Whether to accept a datagram. The sender must be an allowed destination.
    pub fn may_receive_from(&mut self, from: SocketAddr) -> bool {
        let Some(active) = self.active.as_mut() else { return false };
        let protocol = NetworkProtocol::Udp;
        active.allowed.contains(&(from, protocol))
            || active.access.check(from, protocol, is_local(from.ip())).is_ok()
    }

    /// Checks that a name may be resolved, and returns how to resolve it.
    pub fn begin_lookup(&mut self, name: &str) -> Result<NameLookup, NetworkDenial> {
        if let Some(addresses) = resolve::resolve_localhost(name) {
            return Ok(NameLookup::Resolved(addresses));
        }
        let active = self.active.as_ref().ok_or(Errno::IO)?;
        if let Err(reason) = active.access.check_name(name) {
            return Err(self.deny(reason));
        }
        let permit = self.node.lookups.try_acquire(self.key.user.as_str());
        Ok(NameLookup::Query(permit.ok_or(Errno::AGAIN)?))
    }

    /// Records the addresses to which a name resolved.
    pub fn record_lookup(&mut self, name: &str, addresses: &[IpAddr]) {
        if let Some(active) = &mut self.active {
            active.access.record_lookup(name, addresses);
        }
    }

    /// Counts a denial, and returns whether the call's log should still explain it.
    pub fn should_log_denial(&mut self) -> bool {
        self.active.as_mut().is_none_or(|active| {
            active.denials += 1;
            active.denials <= MAX_LOGGED_DENIALS
        })
    }

    fn deny(&mut self, reason: AccessDenied) -> NetworkDenial {
        self.node.metrics.denied.increment(1);
        let log_line = self.should_log_denial().then(|| format!("faasm: {reason}\n"));
        NetworkDenial { error: Errno::ACCESS, log_line }
    }
}
