//! The parameters of a simulation run.

#[derive(Debug, Clone, Copy)]
pub struct ConsensusSimSetup {
    /// Disks report syncs that did not happen.
    pub disks_lie: bool,
    /// Maximum clock drift in either direction. Sessions tolerate the default of 4.
    pub clock_drift_percent: u64,
    /// Nodes join, drain and are removed, and one may lose its disk.
    pub operators: bool,
    /// Minimum and maximum duration of a sync, in microseconds.
    pub sync: (u64, u64),
    /// A write may complete whenever the disk is polled, even in the middle of a step.
    pub eager: bool,
}

impl Default for ConsensusSimSetup {
    fn default() -> Self {
        Self {
            disks_lie: false,
            clock_drift_percent: 4,
            operators: false,
            sync: (0, 0),
            eager: false,
        }
    }
}

impl ConsensusSimSetup {
    /// The parameters for a seed. Three of four seeds have operators, and disks are fast, eager,
    /// slow or very slow.
    pub fn for_seed(seed: u64) -> Self {
        let sync = (0, [0, 20_000, 800_000][(seed % 3) as usize]);
        let eager = seed.is_multiple_of(6);
        Self { operators: !seed.is_multiple_of(4), sync, eager, ..Self::default() }
    }
}
