//! The time since the machine booted. Unlike the system clock it cannot be set, and unlike
//! [`std::time::Instant`] it advances during a suspension and can be compared between processes.

use std::mem::MaybeUninit;

/// Reads `CLOCK_BOOTTIME`, in milliseconds.
pub fn now_ms() -> i64 {
    let mut time = MaybeUninit::<libc::timespec>::uninit();
    // SAFETY: The pointer is valid for writing one `timespec`.
    let status = unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, time.as_mut_ptr()) };
    assert_eq!(status, 0, "Linux supports CLOCK_BOOTTIME");
    // SAFETY: The call succeeded, so it has initialized the value.
    let time = unsafe { time.assume_init() };
    time.tv_sec * 1_000 + time.tv_nsec / 1_000_000
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn it_advances_with_real_time() {
        let before = now_ms();
        std::thread::sleep(Duration::from_millis(20));
        assert!((20..60_000).contains(&(now_ms() - before)));
    }
}
