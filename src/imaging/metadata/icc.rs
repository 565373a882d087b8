//! Checks an ICC profile (ICC.1), and finds its tags. A profile is copied byte for byte, because
//! programs recognise profiles by their checksum.

use super::bytes::be32;

const HEADER_BYTES: usize = 128;
const ENTRY_BYTES: usize = 12;

/// Returns `profile` up to its declared size, or `None` if it is truncated or is no profile.
pub(super) fn checked(profile: &[u8]) -> Option<&[u8]> {
    let profile = profile.get(..be32(profile, 0)?)?;
    (profile.len() > HEADER_BYTES && profile[36..40] == *b"acsp").then_some(profile)
}

/// Returns true if the profile's colour space (section 7.2.6) matches the decoded samples. A CMYK
/// profile never matches, because CMYK is decoded to RGB.
pub(super) fn matches_colour_space(profile: &[u8], is_grey: bool) -> bool {
    let space = if is_grey { b"GRAY" } else { b"RGB " };
    profile.get(16..20) == Some(space)
}

/// Returns the data of the tag with this signature.
pub(super) fn tag_data<'a>(profile: &'a [u8], signature: &[u8; 4]) -> Option<&'a [u8]> {
    let table = profile.get(HEADER_BYTES + 4..)?.chunks_exact(ENTRY_BYTES);
    let mut entries = table.take(be32(profile, HEADER_BYTES)?);
    let entry = entries.find(|entry| entry.starts_with(signature))?;
    profile.get(be32(entry, 4)?..)?.get(..be32(entry, 8)?)
}
