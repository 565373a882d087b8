//! LSB matching (Sharp 2001) at keyed positions across the whole image. A sample with the wrong LSB
//! is randomly incremented or decremented. Unlike LSB replacement, this does not equalise the
//! histogram pairs 2k and 2k + 1, which classical detectors exploit.
//!
//! Positions come from stratified sampling, with one stratum per payload bit. They therefore
//! ascend, need no permutation table, and take time proportional to the payload.

use super::lsb::{CarrierRegion, match_lsb};
use crate::payload::envelope::{HEAD_BYTES, Nonce};
use crate::payload::keys::{Key, Keystream, MasterKey};

const HEAD_BITS: u32 = HEAD_BYTES as u32 * 8;

/// The number of carriers for the payload's header: one per bit.
pub(crate) const HEAD_CARRIERS: usize = HEAD_BITS as usize;

/// The carrier chosen for one payload bit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct EmbedSite {
    carrier: u32,
    /// True to increment the sample if its LSB is wrong, false to decrement it.
    up: bool,
}

/// Draws one carrier from each of `count` strata, in ascending order. Stratum `i` starts at
/// `floor(i * carriers / count)`. `count` must be at most `carriers`.
fn stratified(key: &Key, carriers: u32, count: u32) -> impl Iterator<Item = EmbedSite> + use<> {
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
        EmbedSite { carrier: start + offset as u32, up: draw & 1 == 1 }
    })
}

fn head_sites(master: &MasterKey, carriers: u32) -> Vec<EmbedSite> {
    stratified(&master.expand(b"spread head", b""), carriers, HEAD_BITS).collect()
}

/// Chooses a carrier for each bit of the payload's body, avoiding the carriers in `head`.
fn body_sites(
    master: &MasterKey,
    nonce: &Nonce,
    carriers: u32,
    head: &[EmbedSite],
    bits: u32,
) -> impl Iterator<Item = EmbedSite> {
    let key = master.expand(b"spread body", nonce);
    let mut skipped = 0_u32;
    stratified(&key, carriers - HEAD_BITS, bits).map(move |site| {
        // Skip the header's carriers: add 1 to the index for each one at or before this position.
        while head.get(skipped as usize).is_some_and(|h| h.carrier <= site.carrier + skipped) {
            skipped += 1;
        }
        EmbedSite { carrier: site.carrier + skipped, ..site }
    })
}

/// Writes the encrypted payload into the image.
///
/// # Panics
/// If `region` has too few carriers. Callers check the capacity first.
pub(crate) fn write(
    raster: &mut [u8],
    region: &CarrierRegion,
    master: &MasterKey,
    nonce: &Nonce,
    head: &[u8; HEAD_BYTES],
    body: &[u8],
) {
    let head_sites = head_sites(master, region.carriers);
    write_bits(raster, region, head_sites.iter().copied(), head);
    let bits = u32::try_from(body.len() * 8).expect("callers check capacity first");
    let sites = body_sites(master, nonce, region.carriers, &head_sites, bits);
    write_bits(raster, region, sites, body);
}

fn write_bits(
    raster: &mut [u8],
    region: &CarrierRegion,
    sites: impl Iterator<Item = EmbedSite>,
    payload: &[u8],
) {
    if let Some(dense) = region.dense_range() {
        let carriers = &mut raster[dense];
        for_each_bit(sites, payload, |EmbedSite { carrier, up }, bit| {
            let sample = &mut carriers[carrier as usize];
            *sample = match_lsb(*sample, bit, up);
        });
    } else {
        for_each_bit(sites, payload, |site, bit| region.set(raster, site.carrier, bit, site.up));
    }
}

/// Calls `put` with each bit of `payload` and the carrier chosen for that bit.
#[inline]
fn for_each_bit(
    mut sites: impl Iterator<Item = EmbedSite>,
    payload: &[u8],
    mut put: impl FnMut(EmbedSite, u8),
) {
    for &byte in payload {
        for shift in (0..8).rev() {
            let Some(site) = sites.next() else { return };
            put(site, byte >> shift & 1);
        }
    }
}

/// The carriers that hold the payload's header, which [`read_body`] must skip.
pub(crate) struct HeadSites(Vec<EmbedSite>);

impl HeadSites {
    /// Returns the carrier indices in ascending order.
    pub fn carriers(&self) -> impl Iterator<Item = u32> {
        self.0.iter().map(|site| site.carrier)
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
    mut sites: impl Iterator<Item = EmbedSite>,
    payload: &mut [u8],
) {
    for byte in payload {
        for (shift, site) in (0..8).rev().zip(sites.by_ref()) {
            *byte |= (raster[region.offset(site.carrier)] & 1) << shift;
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;
    use crate::method::lsb::PixelLayout;

    fn region(carriers: u32) -> CarrierRegion {
        let layout = PixelLayout { pixel_bytes: 1, colours: 1, sample_bytes: 1 };
        CarrierRegion { layout, first: 0, carriers }
    }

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
            prop_assert!(head.is_sorted_by(|a, b| a.carrier < b.carrier));
            prop_assert!(body.is_sorted_by(|a, b| a.carrier < b.carrier));
            let all: BTreeSet<u32> = head.iter().chain(&body).map(|site| site.carrier).collect();
            prop_assert_eq!(all.len(), (HEAD_BITS + bits) as usize);
            prop_assert!(all.last().is_none_or(|last| *last < carriers));
        }
    }

    #[test]
    fn each_stratum_has_one_site_and_signs_are_balanced() {
        let sites: Vec<_> =
            stratified(&MasterKey::well_known().expand(b"x", b""), 100_003, 1000).collect();
        for (index, site) in sites.iter().enumerate() {
            let start = index * 100_003 / 1000;
            assert!((start..start + 101).contains(&(site.carrier as usize)), "{index}");
        }
        let ups = sites.iter().filter(|site| site.up).count();
        assert!((420..580).contains(&ups), "{ups}");
    }

    #[test]
    fn payload_that_uses_every_carrier_is_read_back() {
        let master = MasterKey::well_known();
        let carriers = HEAD_BITS + 800;
        let mut raster: Vec<u8> = (0..carriers).map(|i| (i * 7) as u8).collect();
        let (head, nonce) = ([0xa5; HEAD_BYTES], [9; 24]);
        let body: Vec<u8> = (0..100).collect();
        write(&mut raster, &region(carriers), &master, &nonce, &head, &body);
        let (read, sites) = read_head(&raster, &region(carriers), &master).unwrap();
        assert_eq!(read, head);
        let read = read_body(&raster, &region(carriers), &master, &nonce, &sites, 100);
        assert_eq!(read, body);
        assert!(read_head(&raster, &region(HEAD_BITS - 1), &master).is_none());
    }
}
