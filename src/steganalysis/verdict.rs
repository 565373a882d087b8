//! Turns the estimates into a verdict: is any of them higher than in a clean picture?
//!
//! The limits were chosen on clean photographs (`docs/BENCHMARKS.md` has the error rates). WS
//! decides, because only WS knows its own error. In addition, sample pairs or RS must reach half of
//! the same limit.

use crate::api::analysis::{Estimates, Verdict};

/// A clean picture of any size does not reach this WS rate by chance.
const WS_MIN: f64 = 0.015;
/// WS must also exceed this many of its standard errors. This matters for small and noisy pictures.
const WS_ERRORS_MIN: f64 = 5.0;
/// If sample pairs and RS both exceed this but WS does not, the verdict is only `Doubtful`: one
/// clean photograph in thirty has such values.
const OTHERS_MIN: f64 = 0.05;
/// With a larger standard error of WS, a payload in a quarter of the samples could go unnoticed.
const ERROR_MAX: f64 = 0.05;

/// Returns the verdict, and the fraction of samples that carry a bit if something was found.
pub(super) fn of(estimates: &Estimates) -> (Verdict, Option<f64>) {
    let ws = estimates.ws.rate;
    let [pairs, rs] = [estimates.sample_pairs.rate, estimates.rs.rate];
    if estimates.ws_from_top > 0.0 {
        return (Verdict::Found, Some(estimates.ws_from_top));
    }
    let least = WS_MIN.max(WS_ERRORS_MIN * estimates.ws_error);
    if ws > least && pairs.max(rs) > least / 2.0 {
        return (Verdict::Found, Some(ws.min(1.0)));
    }
    if estimates.ws_error > ERROR_MAX {
        return (Verdict::Unreadable, None);
    }
    if ws > least || pairs.min(rs) > OTHERS_MIN {
        return (Verdict::Doubtful, None);
    }
    (Verdict::Nothing, None)
}
