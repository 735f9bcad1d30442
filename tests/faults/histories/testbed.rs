//! The clusters on which histories are recorded: processes on loopback, or hosts in namespaces.

use std::fmt::Write as _;
use std::time::Duration;

use faasm_testkit::client::{Gateways, HttpRequest, Response, agent};
use faasm_testkit::guests::guest_bytes;
use faasm_testkit::netns::Hosts;
use faasm_testkit::processes::Processes;
use faasm_testkit::wait::{WAIT_TIMEOUT, wait_for};
use rustix::process::{Pid, Signal};

use super::plan::{Fault, Kind, NODES};
use super::power::Power;
use crate::injection::HostFault;

/// A cluster of [`NODES`] nodes.
pub trait Testbed: Gateways {
    /// Injects a fault, and returns a note for the log.
    fn begin(&self, fault: &Fault) -> String;
    /// Heals a fault.
    fn end(&self, fault: &Fault);
    /// The kinds of fault that this testbed supports.
    fn kinds(&self) -> Vec<Kind>;
}

/// Local processes.
pub struct Loopback {
    cluster: Processes,
    power: Power,
    agent: ureq::Agent,
}

impl Loopback {
    /// Starts nodes with these settings, in TOML.
    pub fn with_options(options: &str) -> Self {
        let power = Power::new();
        let cluster = Processes::with_environment(NODES, options, power.environment());
        Self { cluster, power, agent: agent() }
    }

    /// Kills all nodes, and waits until they have exited.
    fn kill_all(&self) {
        let all: Vec<Pid> = (1..=NODES).map(|node| self.cluster.pid(node)).collect();
        (1..=NODES).for_each(|node| self.cluster.kill(node));
        wait_for("all nodes have exited", WAIT_TIMEOUT, || {
            all.iter().all(|pid| gone(*pid)).then_some(())
        });
    }
}

/// A zombie counts as exited.
fn gone(pid: Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero()));
    stat.map_or(true, |stat| stat.contains(") Z "))
}

impl Gateways for Loopback {
    fn node_numbers(&self) -> Vec<usize> {
        (1..=NODES).collect()
    }

    fn send(&self, node: usize, request: &HttpRequest<'_>) -> Result<Response, ureq::Error> {
        request.send(&self.agent, self.cluster.base(node))
    }
}

impl Testbed for Loopback {
    fn begin(&self, fault: &Fault) -> String {
        match fault.kind {
            Kind::Kill => self.cluster.kill(fault.node),
            Kind::Pause | Kind::Usurp => self.cluster.signal(fault.node, Signal::STOP),
            Kind::KillAll => self.kill_all(),
            Kind::PowerCut => {
                self.kill_all();
                let lost = self.power.fails(self.cluster.dir());
                assert!(lost.writes > 0 && lost.syncs > 0, "nothing was recorded: {lost:?}");
                return format!("{lost:?}");
            }
            Kind::Isolate | Kind::OneWay | Kind::TwoWay => panic!("there are no links to cut"),
        }
        String::new()
    }

    fn end(&self, fault: &Fault) {
        // A restart would also revive a node that has crashed.
        if !matches!(fault.kind, Kind::KillAll | Kind::PowerCut) {
            for node in (1..=NODES).filter(|node| *node != fault.node) {
                assert!(!gone(self.cluster.pid(node)), "n{node} has crashed");
            }
        }
        match fault.kind {
            Kind::Pause | Kind::Usurp => self.cluster.signal(fault.node, Signal::CONT),
            _ => self.cluster.restart(),
        }
    }

    fn kinds(&self) -> Vec<Kind> {
        vec![Kind::Kill, Kind::Pause, Kind::Usurp, Kind::Kill, Kind::KillAll, Kind::PowerCut]
    }
}

impl Testbed for Hosts {
    fn begin(&self, fault: &Fault) -> String {
        host_fault(fault.kind).inject(self, &[fault.node, fault.other])
    }

    fn end(&self, fault: &Fault) {
        host_fault(fault.kind).heal(self, &[fault.node, fault.other]);
    }

    fn kinds(&self) -> Vec<Kind> {
        vec![Kind::Isolate, Kind::OneWay, Kind::Usurp, Kind::TwoWay, Kind::Isolate, Kind::Kill]
    }
}

fn host_fault(kind: Kind) -> HostFault {
    match kind {
        Kind::Kill => HostFault::Kill,
        Kind::Pause | Kind::Usurp => HostFault::Pause,
        Kind::Isolate => HostFault::Isolate,
        Kind::OneWay => HostFault::OneWay,
        Kind::TwoWay => HostFault::TwoWay,
        Kind::KillAll | Kind::PowerCut => panic!("this is for processes on loopback"),
    }
}

/// Uploads the guest, and waits until it runs on every node.
pub fn prepare(testbed: &dyn Testbed) {
    let wasm = guest_bytes("history");
    let (headers, timeout) = (&[][..], WAIT_TIMEOUT);
    let line = "PUT /v1/functions/alice/history";
    let upload =
        testbed.send(1, &HttpRequest { line, body: &wasm, headers, timeout }).expect("n1 responds");
    assert_eq!(upload.status, 200, "{}", upload.text());
    for node in 1..=NODES {
        let line = invocation(node, &["look", "none"], Duration::from_secs(5));
        wait_for("the function runs", WAIT_TIMEOUT, || {
            let request = HttpRequest { line: &line, body: b"", headers, timeout };
            testbed.send(node, &request).ok().filter(|response| response.status == 200)
        });
    }
}

/// The request that runs the guest on a node.
pub fn invocation(node: usize, args: &[&str], limit: Duration) -> String {
    let seconds = limit.as_secs();
    let mut line =
        format!("POST /v1/functions/alice/history/invoke?node={node}&timeout={seconds}s");
    for arg in args {
        write!(line, "&arg={arg}").expect("memory");
    }
    line
}
