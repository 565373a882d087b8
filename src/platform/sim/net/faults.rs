//! Simulated network faults: partitions, packet loss, delays and power failures.

use std::net::IpAddr;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use parking_lot::Mutex;

use super::super::random;
use super::{LinkQuality, Pipe, Segment, send, send_reset, with};
use crate::clock;

/// Maximum retransmission delay after a partition heals.
const RETRANSMIT_MS_MAX: u64 = 3000;

/// Schedules the delivery of stalled segments.
fn retransmit(pipe: &Arc<Mutex<Pipe>>, outage: Duration) {
    // TCP backs off exponentially, so a longer outage means a later retransmission.
    let max = (outage.as_millis() as u64).clamp(1, RETRANSMIT_MS_MAX);
    let wait = random::draw(|rng| rng.range(1..=max));
    let mut pipe = pipe.lock();
    let at = clock::now() + Duration::from_millis(wait);
    let mut stalled = false;
    for (arrival, _) in &mut pipe.queue {
        if arrival.is_none() {
            *arrival = Some(at);
            stalled = true;
        }
    }
    if stalled {
        pipe.last = Some(at);
        if let Some(reader) = pipe.reader.take() {
            reader.wake();
        }
    }
}

/// Stalls all segments in flight.
fn stall(pipe: &Arc<Mutex<Pipe>>) {
    let now = clock::now();
    for (arrival, _) in &mut pipe.lock().queue {
        if arrival.is_some_and(|at| at > now) {
            *arrival = None;
        }
    }
}

/// Sets the quality of links created after this call.
pub fn set_default_quality(quality: LinkQuality) {
    with(|net| net.quality = quality);
}

/// Sets the number of connection resets per 1,000 data segments. A reset truncates the segment at a
/// random offset, and both ends see it.
pub fn set_reset_rate(per_thousand: u64) {
    with(|net| net.resets = per_thousand);
}

/// Sets the quality of a link, in one direction.
pub fn set_quality(from: IpAddr, to: IpAddr, quality: LinkQuality) {
    with(|net| net.link(from, to).quality = quality);
}

/// Blocks a link in one direction.
pub fn partition(from: IpAddr, to: IpAddr) {
    let pipes = with(|net| {
        net.link(from, to).down_since.get_or_insert_with(clock::now);
        net.live_pipes()
    });
    pipes.iter().filter(|pipe| connects(pipe, from, to)).for_each(stall);
}

/// Unblocks a link in one direction, and retransmits its stalled segments.
pub fn heal(from: IpAddr, to: IpAddr) {
    let (since, pipes, connecting) = with(|net| {
        let since = net.link(from, to).down_since.take();
        (since, net.live_pipes(), std::mem::take(&mut net.connecting))
    });
    if let Some(since) = since {
        for pipe in pipes.iter().filter(|pipe| connects(pipe, from, to)) {
            retransmit(pipe, since.elapsed());
        }
    }
    connecting.into_iter().for_each(Waker::wake);
}

/// Toggles an MTU black hole in one direction. A dropped segment stalls its connection.
pub fn drop_large(from: IpAddr, to: IpAddr, drops: bool) {
    with(|net| net.link(from, to).drops_large = drops);
    if !drops && is_reachable(from, to) {
        for pipe in with(|net| net.live_pipes()).iter().filter(|pipe| connects(pipe, from, to)) {
            retransmit(pipe, Duration::from_millis(RETRANSMIT_MS_MAX));
        }
    }
}

/// Silently drops all further segments of the open connections of `host`, as a firewall does that
/// has forgotten them. New connections work.
pub fn forget_connections(host: IpAddr) {
    for pipe in with(|net| net.live_pipes()) {
        let mut pipe = pipe.lock();
        pipe.broken |= pipe.from.0 == host || pipe.to.0 == host;
    }
}

/// Resets the open connections of `host`, as its kernel does in a crash. Each reset arrives after
/// the data that `host` has already sent.
pub fn reset_connections(host: IpAddr) {
    for pipe in with(|net| net.live_pipes()) {
        if pipe.lock().from.0 == host {
            send(&pipe, Segment::Reset);
        }
    }
}

/// Gives `host` the address `ip`, as DHCP would. Its open connections fall silent.
pub fn set_address(host: IpAddr, ip: IpAddr) {
    forget_connections(host);
    let connecting = with(|net| {
        net.addresses.insert(host, ip);
        std::mem::take(&mut net.connecting)
    });
    connecting.into_iter().for_each(Waker::wake);
}

/// Returns true if a segment that is sent now would arrive.
pub fn is_reachable(from: IpAddr, to: IpAddr) -> bool {
    with(|net| net.is_reachable(from, to))
}

fn connects(pipe: &Arc<Mutex<Pipe>>, from: IpAddr, to: IpAddr) -> bool {
    let pipe = pipe.lock();
    pipe.from.0 == from && pipe.to.0 == to
}

/// Disconnects the host without notifying its peers. The caller must then kill its process.
pub fn power_off(host: IpAddr) {
    let pipes = with(|net| {
        let kernel = net.kernel(host);
        kernel.off = true;
        kernel.listeners.clear();
        net.live_pipes()
    });
    for pipe in &pipes {
        if pipe.lock().to.0 == host || pipe.lock().from.0 == host {
            stall(pipe);
        }
    }
}

/// Reboots the host. Its kernel has no state for earlier connections.
pub fn power_on(host: IpAddr) {
    let (pipes, connecting) = with(|net| {
        let kernel = net.kernel(host);
        if !kernel.off {
            return (Vec::new(), Vec::new());
        }
        kernel.off = false;
        kernel.boot += 1;
        (net.live_pipes(), std::mem::take(&mut net.connecting))
    });
    for pipe in pipes {
        let (to, back) = {
            let pipe = pipe.lock();
            let back = if pipe.queue.is_empty() { None } else { pipe.back.upgrade() };
            (pipe.to.0, back)
        };
        // Reset old connections on which a peer is still retransmitting.
        if to == host
            && let Some(back) = back
        {
            send_reset(&back);
        }
    }
    connecting.into_iter().for_each(Waker::wake);
}
