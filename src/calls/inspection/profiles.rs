//! The profiles that take samples on this node. Each is leased, so that one whose client has gone
//! stops by itself.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use faasm_instance::ProfileSamples;
use faasm_wire::inspection::{InspectionSubject, ProfileRequest};
use parking_lot::RwLock;

use super::selects;
use crate::live::LiveCall;

const LEASE: Duration = Duration::from_secs(30);
/// Each profile may hold 16 MiB of samples, and is compared with every call that starts.
const MAX_PROFILES: usize = 32;
const MAX_PROFILES_PER_USER: usize = 8;

#[derive(Debug, thiserror::Error)]
pub enum ProfileStartError {
    #[error(
        "too many profiles are running ({MAX_PROFILES_PER_USER} for each user, and {MAX_PROFILES} in all); \
         an abandoned one ends after {} s",
        LEASE.as_secs()
    )]
    TooMany,
    #[error(
        "failed to create a timer for sampling: {0}; check `ulimit -i` and the system call filter"
    )]
    Timer(#[from] std::io::Error),
}

struct ActiveProfile {
    id: u128,
    subject: InspectionSubject,
    owner: String,
    renewed: Instant,
    samples: Arc<ProfileSamples>,
}

impl ActiveProfile {
    /// The subject is compared too, because the permission to read a profile is that for its subject.
    fn is_for(&self, request: &ProfileRequest) -> bool {
        self.id == request.id && self.subject == request.subject && self.owner == request.owner
    }
}

#[derive(Default)]
pub struct ActiveProfiles {
    /// Spares a starting call the lock.
    has_any: AtomicBool,
    all: RwLock<Vec<ActiveProfile>>,
}

impl ActiveProfiles {
    /// Starts a profile, or extends its lease.
    pub fn renew(
        &self,
        request: &ProfileRequest,
        now: Instant,
    ) -> Result<Arc<ProfileSamples>, ProfileStartError> {
        let mut all = self.all.write();
        if let Some(profile) = all.iter_mut().find(|it| it.is_for(request)) {
            profile.renewed = now;
            return Ok(profile.samples.clone());
        }
        let own = all.iter().filter(|it| it.owner == request.owner).count();
        if own >= MAX_PROFILES_PER_USER || all.len() >= MAX_PROFILES {
            return Err(ProfileStartError::TooMany);
        }
        let samples = Arc::new(ProfileSamples::start()?);
        let ProfileRequest { id, subject, owner, .. } = request.clone();
        all.push(ActiveProfile { id, subject, owner, renewed: now, samples: samples.clone() });
        self.has_any.store(true, Ordering::SeqCst);
        Ok(samples)
    }

    pub fn remove(&self, request: &ProfileRequest) {
        self.retain(|profile| !profile.is_for(request));
    }

    pub fn expire(&self, now: Instant) {
        if self.has_any.load(Ordering::Relaxed) {
            self.retain(|profile| now.saturating_duration_since(profile.renewed) < LEASE);
        }
    }

    /// Attaches the profiles that select a call which is about to start.
    pub fn attach(&self, live: &LiveCall) {
        if self.has_any.load(Ordering::SeqCst) {
            for profile in self.all.read().iter().filter(|it| selects(&it.subject, &live.spec)) {
                live.control.attach_profile(&profile.samples);
            }
        }
    }

    fn retain(&self, keeps: impl Fn(&ActiveProfile) -> bool) {
        let mut all = self.all.write();
        all.retain(keeps);
        self.has_any.store(!all.is_empty(), Ordering::SeqCst);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn abandoned_profiles_count_towards_their_users_limit_until_they_expire() {
        let profiles = ActiveProfiles::default();
        let start = Instant::now();
        let renew = |owner: &str, id: usize, now: Instant| {
            let subject = InspectionSubject::Function("a/f".to_owned());
            let request =
                ProfileRequest { id: id as u128, subject, owner: owner.to_owned(), is_last: false };
            profiles.renew(&request, now).is_ok()
        };
        assert!((0..MAX_PROFILES_PER_USER).all(|id| renew("alice", id, start)));
        assert!(!renew("alice", 99, start));
        assert!(renew("bob", 99, start));
        assert!(renew("alice", 0, start + LEASE / 2));
        profiles.expire(start + LEASE);
        assert_eq!(profiles.all.read().len(), 1);
        assert!(renew("alice", 99, start + LEASE));
    }
}
