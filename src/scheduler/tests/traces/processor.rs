//! The workers of one node, as weighted processor sharing. As on a real node, the long-running
//! calls together compete like one call per worker, and users share their part equally.

/// An uninterrupted computation.
pub struct CpuBurst {
    pub call: usize,
    pub user: usize,
    pub is_long: bool,
    /// CPU time, in microseconds.
    pub remaining: f64,
}

#[derive(Default)]
pub struct SharedProcessor {
    /// Each burst, with the fraction of a core that it gets.
    bursts: Vec<(CpuBurst, f64)>,
    updated_at: u64,
    /// When the next burst ends.
    pub due: Option<u64>,
}

impl SharedProcessor {
    pub fn add(&mut self, burst: CpuBurst) {
        self.bursts.push((burst, 0.0));
    }

    /// Accounts for the time since the last change.
    pub fn advance(&mut self, now: u64) {
        let elapsed = (now - std::mem::replace(&mut self.updated_at, now)) as f64;
        self.bursts.iter_mut().for_each(|(burst, rate)| burst.remaining -= elapsed * *rate);
    }

    pub fn take_finished(&mut self) -> Option<usize> {
        let at = self.bursts.iter().position(|(burst, _)| burst.remaining < 1e-3)?;
        Some(self.bursts.remove(at).0.call)
    }

    /// Divides the workers anew, and returns when the next burst ends.
    pub fn plan(&mut self, workers: usize) -> Option<u64> {
        let mut long = [0.0_f64; 2];
        self.bursts.iter().filter(|it| it.0.is_long).for_each(|it| long[it.0.user] += 1.0);
        let workers = workers as f64;
        let weights = [0, 1]
            .map(|user| ((workers - long[1 - user]).max(workers / 2.0) / long[user]).min(1.0));
        let weight = |burst: &CpuBurst| if burst.is_long { weights[burst.user] } else { 1.0 };
        let scale = (workers / self.bursts.iter().map(|it| weight(&it.0)).sum::<f64>()).min(1.0);
        let ends = self.bursts.iter_mut().map(|(burst, rate)| {
            *rate = weight(burst) * scale;
            self.updated_at + (burst.remaining / *rate).ceil() as u64
        });
        self.due = ends.min();
        self.due
    }
}
