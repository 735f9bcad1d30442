//! Injects and heals the faults that `scripts/netns` supports. Each suite plans its own faults.

use faasm_testkit::netns::Hosts;

/// A fault of one host, or of the link between two.
///
/// The methods take a list of nodes, of which the first [`host_count`](Self::host_count) are
/// affected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HostFault {
    /// SIGKILL, and a restart later.
    Kill,
    /// SIGSTOP, and SIGCONT later.
    Pause,
    /// Drops packets from the first host to the second.
    OneWay,
    /// Drops all packets between two hosts.
    TwoWay,
    /// Disconnects a host from all others.
    Isolate,
}

impl HostFault {
    pub fn host_count(self) -> usize {
        match self {
            Self::Kill | Self::Pause | Self::Isolate => 1,
            Self::OneWay | Self::TwoWay => 2,
        }
    }

    /// Injects the fault, and returns the command for a log.
    pub fn inject(self, hosts: &Hosts, nodes: &[usize]) -> String {
        match self {
            Self::Kill => self.run(hosts, "kill", nodes, &[]),
            Self::Pause => self.run(hosts, "pause", nodes, &[]),
            Self::OneWay => self.run(hosts, "cut", nodes, &["--one-way"]),
            Self::TwoWay | Self::Isolate => self.run(hosts, "cut", nodes, &[]),
        }
    }

    /// Heals the fault, and returns the command for a log.
    pub fn heal(self, hosts: &Hosts, nodes: &[usize]) -> String {
        let action = match self {
            Self::Kill => "start",
            Self::Pause => "resume",
            Self::OneWay | Self::TwoWay | Self::Isolate => "heal",
        };
        self.run(hosts, action, nodes, &[])
    }

    fn run(self, hosts: &Hosts, action: &str, nodes: &[usize], options: &[&str]) -> String {
        let nodes: Vec<String> = nodes[..self.host_count()].iter().map(usize::to_string).collect();
        let mut arguments = vec![action];
        arguments.extend(nodes.iter().map(String::as_str));
        arguments.extend(options);
        hosts.must(&arguments);
        arguments.join(" ")
    }
}
