//! The faults of the simulated network: cuts, losses, delays, and machines without power.

use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::task::Waker;
use std::time::Duration;

use super::super::random;
use super::{Pipe, Quality, answer_with_reset, lock, with};
use crate::clock;

/// The longest time until a kernel resends after a cut.
const RESEND_MS_MAX: u64 = 3000;

/// Resends what a cut held up.
fn resend(pipe: &Arc<Mutex<Pipe>>, cut_for: Duration) {
    // A kernel doubles its wait with each attempt, so after a long cut the data may arrive late.
    let longest = (cut_for.as_millis() as u64).clamp(1, RESEND_MS_MAX);
    let wait = random::draw(|random| random.within(1..=longest));
    let mut pipe = lock(pipe);
    let at = clock::now() + Duration::from_millis(wait);
    let mut held_up = false;
    for (arrival, _) in &mut pipe.queue {
        if arrival.is_none() {
            *arrival = Some(at);
            held_up = true;
        }
    }
    if held_up {
        pipe.last = Some(at);
        if let Some(reader) = pipe.reader.take() {
            reader.wake();
        }
    }
}

/// Holds up all segments that have not arrived yet.
fn hold_up(pipe: &Arc<Mutex<Pipe>>) {
    let now = clock::now();
    for (arrival, _) in &mut lock(pipe).queue {
        if arrival.is_some_and(|at| at > now) {
            *arrival = None;
        }
    }
}

/// Sets the quality of every link that has none of its own.
pub fn set_default_quality(quality: Quality) {
    with(|net| net.quality = quality);
}

/// Breaks connections at random from now on: at this many of 1,000 data segments, anywhere within
/// the segment. Both ends are told.
pub fn break_connections(per_thousand: u64) {
    with(|net| net.breaks = per_thousand);
}

/// Sets the quality of one direction.
pub fn set_quality(from: IpAddr, to: IpAddr, quality: Quality) {
    with(|net| net.link(from, to).quality = quality);
}

/// Cuts one direction.
pub fn cut(from: IpAddr, to: IpAddr) {
    let pipes = with(|net| {
        net.link(from, to).cut.get_or_insert_with(clock::now);
        net.live_pipes()
    });
    pipes.iter().filter(|pipe| runs(pipe, from, to)).for_each(hold_up);
}

/// Mends one direction.
pub fn mend(from: IpAddr, to: IpAddr) {
    let (since, pipes, dialling) = with(|net| {
        let since = net.link(from, to).cut.take();
        (since, net.live_pipes(), std::mem::take(&mut net.dialling))
    });
    if let Some(since) = since {
        for pipe in pipes.iter().filter(|pipe| runs(pipe, from, to)) {
            resend(pipe, since.elapsed());
        }
    }
    dialling.into_iter().for_each(Waker::wake);
}

/// Sets whether one direction drops large segments. Each one blocks the rest of its connection.
pub fn drop_large(from: IpAddr, to: IpAddr, drops: bool) {
    with(|net| net.link(from, to).drops_large = drops);
    if !drops && passes(from, to) {
        for pipe in with(|net| net.live_pipes()).iter().filter(|pipe| runs(pipe, from, to)) {
            resend(pipe, Duration::from_millis(RESEND_MS_MAX));
        }
    }
}

/// Returns true if a segment that is sent now would arrive.
pub fn passes(from: IpAddr, to: IpAddr) -> bool {
    with(|net| net.passes(from, to))
}

fn runs(pipe: &Arc<Mutex<Pipe>>, from: IpAddr, to: IpAddr) -> bool {
    let pipe = lock(pipe);
    pipe.from.0 == from && pipe.to.0 == to
}

/// Turns the host off: its kernel and sockets fall silent. Kill its process after this.
pub fn power_off(host: IpAddr) {
    let pipes = with(|net| {
        let kernel = net.kernel(host);
        kernel.off = true;
        kernel.listeners.clear();
        net.live_pipes()
    });
    for pipe in &pipes {
        if lock(pipe).to.0 == host || lock(pipe).from.0 == host {
            hold_up(pipe);
        }
    }
}

/// Turns the host on again. Its kernel answers, but has forgotten all earlier connections.
pub fn power_on(host: IpAddr) {
    let (pipes, dialling) = with(|net| {
        let kernel = net.kernel(host);
        if !kernel.off {
            return (Vec::new(), Vec::new());
        }
        kernel.off = false;
        kernel.boot += 1;
        (net.live_pipes(), std::mem::take(&mut net.dialling))
    });
    for pipe in pipes {
        let (to, back) = {
            let pipe = lock(&pipe);
            (pipe.to.0, pipe.back.upgrade().filter(|_| !pipe.queue.is_empty()))
        };
        // A peer still sends on a connection from before the restart.
        if let Some(back) = back.filter(|_| to == host) {
            answer_with_reset(&back);
        }
    }
    dialling.into_iter().for_each(Waker::wake);
}
