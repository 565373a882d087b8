//! Reads the method `spread`, which version 0.5.0 and older wrote: one bit in each of some keyed
//! positions across the whole image.
//!
//! Positions come from stratified sampling, with one stratum per payload bit. They therefore
//! ascend, need no permutation table, and take time proportional to the payload.

use crate::method::lsb::CarrierRegion;
use crate::payload::envelope::{HEAD_BYTES, Nonce};
use crate::payload::keys::{Key, Keystream, MasterKey};

const HEAD_BITS: u32 = HEAD_BYTES as u32 * 8;

/// The number of carriers for the payload's header: one per bit.
pub(crate) const HEAD_CARRIERS: usize = HEAD_BITS as usize;

/// Draws one carrier from each of `count` strata, in ascending order. Stratum `i` starts at
/// `floor(i * carriers / count)`. `count` must be at most `carriers`.
fn stratified(key: &Key, carriers: u32, count: u32) -> impl Iterator<Item = u32> + use<> {
    let mut keystream = Keystream::new(key);
    let quotient = carriers / count.max(1);
    let remainder = carriers % count.max(1);
    let mut end = 0;
    // The rounding error of `end`, in units of `1 / count`.
    let mut error = 0;
    (0..count).map(move |_| {
        let start = end;
        // Advance as in Bresenham's algorithm: a division per bit would double the run time.
        error += remainder;
        let carry = u32::from(error >= count);
        error -= count * carry;
        end += quotient + carry;
        let draw = u64::from(keystream.next());
        let offset = ((draw >> 1) * u64::from(end - start)) >> 31;
        start + offset as u32
    })
}

fn head_sites(master: &MasterKey, carriers: u32) -> Vec<u32> {
    stratified(&master.expand(b"spread head", b""), carriers, HEAD_BITS).collect()
}

/// Chooses a carrier for each bit of the payload's body, avoiding the carriers in `head`.
fn body_sites(
    master: &MasterKey,
    nonce: &Nonce,
    carriers: u32,
    head: &[u32],
    bits: u32,
) -> impl Iterator<Item = u32> {
    let key = master.expand(b"spread body", nonce);
    let mut skipped = 0_u32;
    stratified(&key, carriers - HEAD_BITS, bits).map(move |site| {
        // Skip the header's carriers: add 1 to the index for each one at or before this position.
        while head.get(skipped as usize).is_some_and(|h| *h <= site + skipped) {
            skipped += 1;
        }
        site + skipped
    })
}

/// The carriers that hold the payload's header, which [`read_body`] must skip.
pub(crate) struct HeadSites(Vec<u32>);

impl HeadSites {
    /// Returns the carrier indices in ascending order.
    pub fn carriers(&self) -> impl Iterator<Item = u32> {
        self.0.iter().copied()
    }
}

/// Reads the bytes where a payload's header would be, without authenticating them. Returns `None`
/// if `region` is too small for a header.
pub(crate) fn read_head(
    raster: &[u8],
    region: &CarrierRegion,
    master: &MasterKey,
) -> Option<([u8; HEAD_BYTES], HeadSites)> {
    if region.carriers < HEAD_BITS {
        return None;
    }
    let sites = head_sites(master, region.carriers);
    let mut head = [0; HEAD_BYTES];
    read_bits(raster, region, sites.iter().copied(), &mut head);
    Some((head, HeadSites(sites)))
}

/// Reads `bytes` bytes of encrypted body.
///
/// # Panics
/// If `region` has too few carriers. Callers check the capacity first.
pub(crate) fn read_body(
    raster: &[u8],
    region: &CarrierRegion,
    master: &MasterKey,
    nonce: &Nonce,
    head: &HeadSites,
    bytes: usize,
) -> Vec<u8> {
    let bits = u32::try_from(bytes * 8).expect("callers check capacity first");
    let mut body = vec![0; bytes];
    let sites = body_sites(master, nonce, region.carriers, &head.0, bits);
    read_bits(raster, region, sites, &mut body);
    body
}

fn read_bits(
    raster: &[u8],
    region: &CarrierRegion,
    mut sites: impl Iterator<Item = u32>,
    payload: &mut [u8],
) {
    for byte in payload {
        for (shift, site) in (0..8).rev().zip(sites.by_ref()) {
            *byte |= (raster[region.offset(site)] & 1) << shift;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(stegcluster_fixtures::proptest_config!())]

        #[test]
        fn sites_ascend_and_are_distinct(
            carriers in HEAD_BITS..5000_u32,
            fraction in 0.0..=1.0_f64,
            nonce: [u8; 24],
        ) {
            let master = MasterKey::well_known();
            let bits = (f64::from(carriers - HEAD_BITS) * fraction) as u32;
            let head = head_sites(&master, carriers);
            let body: Vec<_> = body_sites(&master, &nonce, carriers, &head, bits).collect();
            prop_assert!(head.is_sorted_by(|a, b| a < b));
            prop_assert!(body.is_sorted_by(|a, b| a < b));
            let all: BTreeSet<u32> = head.iter().chain(&body).copied().collect();
            prop_assert_eq!(all.len(), (HEAD_BITS + bits) as usize);
            prop_assert!(all.last().is_none_or(|last| *last < carriers));
        }
    }

    #[test]
    fn each_stratum_has_one_site() {
        let sites: Vec<_> =
            stratified(&MasterKey::well_known().expand(b"x", b""), 100_003, 1000).collect();
        for (index, site) in sites.iter().enumerate() {
            let start = index * 100_003 / 1000;
            assert!((start..start + 101).contains(&(*site as usize)), "{index}");
        }
    }
}
