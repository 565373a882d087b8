//! A sleep with sub-millisecond precision. Tokio's timers round up to the next millisecond, which
//! would double the short redial delays during crash detection.

use std::time::Duration;

/// Sleeps for at least `duration`. Cancel-safe.
pub(super) async fn precise_sleep(duration: Duration) {
    #[cfg(all(target_os = "linux", not(feature = "simulation")))]
    if timerfd_sleep(duration).await.is_ok() {
        return;
    }
    // Fall back to Tokio's coarser timer, for example if no file descriptor is free.
    tokio::time::sleep(duration).await;
}

/// Sleeps on a kernel timer with the resolution of the clock (timerfd_create(2)).
#[cfg(all(target_os = "linux", not(feature = "simulation")))]
async fn timerfd_sleep(duration: Duration) -> std::io::Result<()> {
    use rustix::time::{
        Itimerspec, TimerfdClockId, TimerfdFlags, TimerfdTimerFlags, Timespec, timerfd_create,
        timerfd_settime,
    };
    use tokio::io::Interest;
    use tokio::io::unix::AsyncFd;

    let flags = TimerfdFlags::NONBLOCK | TimerfdFlags::CLOEXEC;
    let timer = timerfd_create(TimerfdClockId::Monotonic, flags)?;
    let once = Itimerspec {
        it_interval: Timespec { tv_sec: 0, tv_nsec: 0 },
        // Zero would disarm the timer.
        it_value: Timespec::try_from(duration.max(Duration::from_nanos(1)))
            .map_err(std::io::Error::other)?,
    };
    timerfd_settime(&timer, TimerfdTimerFlags::empty(), &once)?;
    // The timer becomes readable once it has expired.
    #[expect(deprecated, reason = "an owned file descriptor stays the same until it is dropped")]
    let timer = AsyncFd::with_interest(timer, Interest::READABLE)?;
    timer.readable().await?.retain_ready();
    Ok(())
}

#[cfg(test)]
#[cfg(not(feature = "simulation"))]
mod tests {
    use super::*;

    #[tokio::test]
    async fn sleep_never_returns_early() {
        for micros in [1, 200, 1000, 2500] {
            let started = stegcluster_platform::clock::now();
            precise_sleep(Duration::from_micros(micros)).await;
            assert!(started.elapsed() >= Duration::from_micros(micros));
        }
    }
}
