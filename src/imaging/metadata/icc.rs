//! Checks an ICC profile (ICC.1), and finds its tags. A profile is copied byte for byte, because
//! programs recognise profiles by their checksum. Only [`anonymous`] and [`with_curves`] change
//! one.

use itertools::Itertools as _;

use super::bytes::be32;

const HEADER_BYTES: usize = 128;
const ENTRY_BYTES: usize = 12;
/// The date, the device's maker and model, and the creator and checksum (section 7.2).
const PERSONAL_HEADER_FIELDS: [std::ops::Range<usize>; 3] = [24..36, 48..56, 80..HEADER_BYTES];
/// The beginnings of the signatures of the tags that decide the colours (section 9.2).
const COLOUR_TAGS: [&[u8]; 17] = [
    b"wtpt", b"bkpt", b"rXYZ", b"gXYZ", b"bXYZ", b"rTRC", b"gTRC", b"bTRC", b"kTRC", b"chad",
    b"chrm", b"lumi", b"cicp", b"A2B", b"B2A", b"D2B", b"B2D",
];
/// The names that cameras, phones and editors give to their profiles and to their `iCCP` chunks.
/// Millions of images have them, so changing one would make a stego image stand out.
const COMMON_NAMES: [&str; 21] = [
    "_",
    "icc",
    "ICC profile",
    "Photoshop ICC profile",
    "c2",
    "uRGB",
    "sRGB",
    "sRGB2014",
    "sRGB built-in",
    "GIMP built-in sRGB",
    "sRGB IEC61966-2.1",
    "sRGB IEC61966-2-1 black scaled",
    "sRGB Gamut with sRGB Transfer",
    "Display P3",
    "Display P3 Gamut with sRGB Transfer",
    "DCI-P3 D65 Gamut with sRGB Transfer",
    "Adobe RGB (1998)",
    "ProPhoto RGB",
    "Generic RGB Profile",
    "Generic Gray Gamma 2.2 Profile",
    "Dot Gain 20%",
];
/// The tag `desc` with the name that macOS gives to a screen's profile, for versions 2 and 4.
const NAME_V2: &[u8] = b"desc\0\0\0\0\0\0\0\x08Display\0";
const NAME_V4: &[u8] =
    b"mluc\0\0\0\0\0\0\0\x01\0\0\0\x0cenUS\0\0\0\x0e\0\0\0\x1c\0D\0i\0s\0p\0l\0a\0y";
/// Leaves room for the empty translations that follow [`NAME_V2`].
const NAME_TAG_BYTES: usize = 100;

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
    let table = profile.get(HEADER_BYTES + 4..)?.as_chunks::<ENTRY_BYTES>().0.iter();
    let mut entries = table.take(be32(profile, HEADER_BYTES)?);
    let entry = entries.find(|entry| entry.starts_with(signature))?;
    profile.get(be32(entry, 4)?..)?.get(..be32(entry, 8)?)
}

pub(super) fn is_common_name(name: &[u8]) -> bool {
    COMMON_NAMES.iter().any(|common| name.eq_ignore_ascii_case(common.as_bytes()))
}

/// Returns the profile's name, without the zero bytes of UTF-16.
fn name(profile: &[u8]) -> Option<Vec<u8>> {
    let tag = tag_data(profile, b"desc")?;
    let text = if tag.starts_with(b"mluc") {
        tag.get(be32(tag, 24)?..)?.get(..be32(tag, 20)?)?
    } else {
        tag.get(12..)?.get(..be32(tag, 8)?)?
    };
    Some(text.iter().copied().filter(|byte| *byte != 0).collect())
}

/// Returns a [`checked`] profile with only its colours, or `None` if it is a common one. The profile
/// of a screen may name its owner, its serial number and the day of its calibration.
pub(super) fn anonymous(profile: &[u8]) -> Option<Vec<u8>> {
    if name(profile).is_some_and(|name| is_common_name(&name)) {
        return None;
    }
    let table =
        profile.get(HEADER_BYTES + 4..).unwrap_or_default().as_chunks::<ENTRY_BYTES>().0.iter();
    let entries = table.take(be32(profile, HEADER_BYTES).unwrap_or(0));
    let kept = entries.filter(|entry| COLOUR_TAGS.iter().any(|tag| entry.starts_with(tag)));
    // Tags may share their data, so each keeps its place, shifted by the entry of the new name.
    let mut out = vec![0; (profile.len() + ENTRY_BYTES).next_multiple_of(4)];
    let mut table = Vec::new();
    let mut add_entry = |signature: &[u8], offset: usize, bytes: usize| {
        table.extend([signature, &to_be32(offset), &to_be32(bytes)].concat());
    };
    for entry in kept.unique_by(|entry| &entry[..4]).take(COLOUR_TAGS.len() * 2) {
        let Some((offset, bytes)) = be32(entry, 4).zip(be32(entry, 8)) else { continue };
        let Some(data) = profile.get(offset..).and_then(|rest| rest.get(..bytes)) else { continue };
        out[offset + ENTRY_BYTES..][..bytes].copy_from_slice(data);
        add_entry(&entry[..4], offset + ENTRY_BYTES, bytes);
    }
    let name_offset = out.len();
    add_entry(b"desc", name_offset, NAME_TAG_BYTES);
    out.extend(if profile[8] < 4 { NAME_V2 } else { NAME_V4 });
    out.resize(name_offset + NAME_TAG_BYTES, 0);
    let count = to_be32(table.len() / ENTRY_BYTES);
    let head = [&to_be32(out.len()), &profile[4..HEADER_BYTES], &count, &table].concat();
    out[..head.len()].copy_from_slice(&head);
    PERSONAL_HEADER_FIELDS.into_iter().for_each(|field| out[field].fill(0));
    Some(out)
}

/// Returns a [`checked`] profile in which each tone curve is `curve`. It gets a neutral name,
/// because its own may speak of the earlier curves.
pub(super) fn with_curves(profile: &[u8], curve: &[u8]) -> Vec<u8> {
    const CHECKSUM: std::ops::Range<usize> = 84..100;
    let mut out = profile.to_vec();
    let mut append = |data: &[u8], bytes: usize| {
        let offset = out.len().next_multiple_of(4);
        out.resize(offset, 0);
        out.extend(data);
        out.resize(offset + bytes, 0);
        [to_be32(offset), to_be32(bytes)].concat()
    };
    let curve = append(curve, curve.len());
    let name = append(if profile[8] < 4 { NAME_V2 } else { NAME_V4 }, NAME_TAG_BYTES);
    let table = out.get_mut(HEADER_BYTES + 4..profile.len()).unwrap_or_default();
    let entries = table.as_chunks_mut::<ENTRY_BYTES>().0.iter_mut();
    for entry in entries.take(be32(profile, HEADER_BYTES).unwrap_or(0)) {
        match &entry[..4] {
            [_, b'T', b'R', b'C'] => entry[4..].copy_from_slice(&curve),
            b"desc" => entry[4..].copy_from_slice(&name),
            // These codes would override the curves. Readers ignore an unknown tag.
            b"cicp" => entry[..4].copy_from_slice(b"none"),
            _ => {}
        }
    }
    out[CHECKSUM].fill(0);
    let size = to_be32(out.len());
    out[..4].copy_from_slice(&size);
    out
}

fn to_be32(number: usize) -> [u8; 4] {
    (number as u32).to_be_bytes()
}
