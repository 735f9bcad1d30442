//! Faults that destroy nothing that was durable. Any combination of them must lose no data.

use std::sync::Arc;

use rand::Rng;
use rustix::io::Errno;

use super::disk::{CrashKind, DiskFaults};
use super::network::FAST_RATE;
use super::node::SimNode;
use super::world::SimWorld;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultKind {
    Crash,
    /// Also during recovery.
    CrashInDiskCall,
    Stop,
    Pause,
    Partition,
    BadLinks,
    SlowNode,
    DiskErrors,
    FullDisk,
    FewDescriptors,
    FailedSync,
    RaftTrouble,
    Drain,
    /// Switches between three and five replicas.
    ReplicaCount,
}

impl FaultKind {
    pub const ALL: [Self; 14] = [
        Self::Crash,
        Self::CrashInDiskCall,
        Self::Stop,
        Self::Pause,
        Self::Partition,
        Self::BadLinks,
        Self::SlowNode,
        Self::DiskErrors,
        Self::FullDisk,
        Self::FewDescriptors,
        Self::FailedSync,
        Self::RaftTrouble,
        Self::Drain,
        Self::ReplicaCount,
    ];
}

impl SimWorld {
    pub fn random_crash(&mut self) -> CrashKind {
        self.pick(&[CrashKind::Kill, CrashKind::PowerFailure])
    }

    /// Injects a fault on one node, or on all at once.
    pub async fn inject(&mut self, kind: FaultKind) {
        let nodes =
            if self.rng.random_ratio(1, 4) { self.nodes.clone() } else { vec![self.random_node()] };
        for node in &nodes {
            tracing::info!(?kind, node = %node.id, "injecting a fault");
            self.write_back(node);
            self.inject_on(node, kind).await;
        }
        self.cluster.net.update_connections();
    }

    /// Writes some dirty pages, as the kernel does from time to time.
    fn write_back(&mut self, node: &SimNode) {
        node.disk.lock().tree.files.values_mut().for_each(|file| file.write_back(&mut self.rng));
    }

    async fn inject_on(&mut self, node: &Arc<SimNode>, kind: FaultKind) {
        match kind {
            FaultKind::Crash => {
                node.crash(self.random_crash());
                node.status.lock().should_run = self.rng.random();
            }
            FaultKind::CrashInDiskCall => {
                if self.rng.random_ratio(1, 3) {
                    node.crash(self.random_crash());
                    node.status.lock().should_run = true;
                }
                let calls = self.pick(&[10, 100, 500]);
                node.disk.lock().faults.crash =
                    Some((self.rng.random_range(0..calls), self.random_crash()));
            }
            FaultKind::Stop => {
                node.stop().await;
                node.status.lock().should_run = self.rng.random();
            }
            FaultKind::Pause => node.running().iter().for_each(|it| it.process.set_paused(true)),
            FaultKind::Partition => {
                let (inward, outward) = self.pick(&[(true, true), (true, false), (false, true)]);
                let mut others = self.ids();
                others.retain(|_| self.rng.random_ratio(3, 4));
                self.cluster.net.links.lock().faults.isolate(node.id, &others, inward, outward);
            }
            FaultKind::BadLinks => {
                let net = self.cluster.net.clone();
                let mut links = net.links.lock();
                links.faults.loss = self.pick(&[0, 10, 100]);
                links.faults.duplicated = self.pick(&[0, 50]);
                links.faults.delayed = self.pick(&[0, 20, 80]);
                links.rate = self.pick(&[FAST_RATE, 1 << 20, 100 << 10]);
            }
            FaultKind::SlowNode => {
                let mut status = node.status.lock();
                status.disk_latency = self.pick(&[5, 50, 400]);
                status.turn_latency = self.pick(&[0, 5, 150]);
            }
            FaultKind::RaftTrouble => {
                let indeterminate = self.pick(&[0.0, 0.1, 0.5]);
                let mut faults = self.cluster.raft.faults.lock();
                faults.indeterminate = indeterminate;
                faults.lagging.extend(self.rng.random::<bool>().then_some(node.id));
            }
            FaultKind::ReplicaCount => {
                if self.nodes.len() == 5 && self.repairs() {
                    let replicas = self.pick(&[3, 5]);
                    self.cluster.raft.append(|state| state.replicas = replicas);
                }
            }
            FaultKind::Drain => {
                let draining = &mut self.cluster.raft.faults.lock().draining;
                if !draining.remove(&node.id) && self.nodes.len() - draining.len() > 3 {
                    draining.insert(node.id);
                }
            }
            FaultKind::DiskErrors
            | FaultKind::FullDisk
            | FaultKind::FewDescriptors
            | FaultKind::FailedSync => {
                self.inject_disk_fault(node, kind);
            }
        }
    }

    fn inject_disk_fault(&mut self, node: &SimNode, kind: FaultKind) {
        let mut disk = node.disk.lock();
        match kind {
            FaultKind::DiskErrors => {
                let errno = self.pick(&[Errno::NOSPC, Errno::MFILE, Errno::IO, Errno::ACCESS]);
                disk.faults.error = Some((errno, self.pick(&[0.01, 0.2, 1.0])));
            }
            FaultKind::FullDisk if self.rng.random_ratio(1, 3) => {
                disk.faults.rejects_new_files = true;
            }
            FaultKind::FullDisk if self.rng.random_ratio(2, 3) => {
                disk.faults.page_limit =
                    Some(disk.tree.used_pages() + self.pick(&[0, 20, 40, 100]));
            }
            FaultKind::FullDisk => {
                disk.faults.inode_limit = Some(disk.tree.used_inodes() + self.pick(&[0, 3, 100]));
            }
            FaultKind::FewDescriptors => {
                disk.faults.descriptor_limit = Some(self.rng.random_range(4..20))
            }
            _ => disk.faults.fails_sync = true,
        }
    }

    /// Ends each lasting fault with this probability.
    pub fn heal(&mut self, probability: f64) {
        let mut heals = || self.rng.random_bool(probability);
        for node in &self.nodes {
            if heals() {
                tracing::info!(node = %node.id, "healing");
                node.running().iter().for_each(|running| running.process.set_paused(false));
                let mut status = node.status.lock();
                status.should_run = true;
                status.disk_latency = 1;
                status.turn_latency = 0;
                let faults = &mut node.disk.lock().faults;
                *faults =
                    DiskFaults { ignores_syncs: faults.ignores_syncs, ..DiskFaults::default() };
                self.cluster.raft.faults.lock().lagging.remove(&node.id);
            }
        }
        if heals() {
            tracing::info!("healing the network");
            let mut links = self.cluster.net.links.lock();
            links.faults.heal();
            links.rate = FAST_RATE;
            self.cluster.raft.faults.lock().indeterminate = 0.0;
        }
        self.cluster.net.update_connections();
    }
}
