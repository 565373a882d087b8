//! Classifies an image by its estimated embedding rates.
//!
//! The thresholds were calibrated on clean photos (see `docs/BENCHMARKS.md`). The weighted stego
//! (WS) estimate is the primary test, because it alone has a standard error. To confirm a
//! detection, the sample pair or RS estimate must reach half of the WS threshold.

use stegcluster_types::analysis::{RateEstimates, Verdict};

/// Minimum weighted stego (WS) estimate for a detection. Clean images stay below it.
const WS_MIN: f64 = 0.015;
/// A detection also needs a WS estimate of this many standard errors. This prevents false positives
/// on small and noisy images.
const WS_ERRORS_MIN: f64 = 5.0;
/// Sample pair and RS rate above which an image is `Doubtful`. One clean photo in thirty exceeds
/// it.
const SPA_RS_MIN: f64 = 0.05;
/// Maximum WS standard error. Above it, an embedding rate of 0.25 could go undetected.
const ERROR_MAX: f64 = 0.05;

/// Returns the verdict, and the embedding rate if a payload was detected.
pub(super) fn classify(estimates: &RateEstimates) -> (Verdict, Option<f64>) {
    let ws = estimates.ws.rate;
    let pairs = estimates.sample_pairs.rate;
    let rs = estimates.rs.rate;
    if estimates.ws_from_top > 0.0 {
        return (Verdict::Found, Some(estimates.ws_from_top));
    }
    let threshold = WS_MIN.max(WS_ERRORS_MIN * estimates.ws_error);
    if ws > threshold && pairs.max(rs) > threshold / 2.0 {
        return (Verdict::Found, Some(ws.min(1.0)));
    }
    if estimates.ws_error > ERROR_MAX {
        return (Verdict::Unreadable, None);
    }
    if ws > threshold || pairs.min(rs) > SPA_RS_MIN {
        return (Verdict::Doubtful, None);
    }
    (Verdict::Nothing, None)
}
