//! Reads and writes the allow-listed fields as IPTC-IIM datasets, which newsrooms still use.

use super::bytes::{be32, decode_text};
use super::fields::{Fields, Property};
use crate::loss::Loss;

/// The first byte of every dataset.
const TAG_MARKER: u8 = 0x1c;
/// The record with the texts.
const APPLICATION: u8 = 2;
const DATE_CREATED: u8 = 55;
/// The datasets that precede the texts: version 4 of both records, and UTF-8 as the character set.
const PREAMBLE: &[u8] = b"\x1c\x01\0\0\x02\0\x04\x1c\x01\x5a\0\x03\x1b%G\x1c\x02\0\0\x02\0\x04";
/// The signature and the ID of the Photoshop image resource that holds datasets.
const RESOURCE: &[u8] = b"8BIM\x04\x04";

/// Each property with the number of its dataset, and with the most bytes that the standard allows.
const DATASETS: [(Property, u8, usize); 9] = [
    (Property::Title, 5, 64),
    (Property::Keywords, 25, 64),
    (Property::Instructions, 40, 256),
    (Property::Creator, 80, 32),
    (Property::Headline, 105, 256),
    (Property::Credit, 110, 32),
    (Property::Source, 115, 32),
    (Property::Copyright, 116, 128),
    (Property::Caption, 120, 2000),
];

struct Dataset<'a> {
    record: u8,
    number: u8,
    value: &'a [u8],
}

/// Adds the fields in `block` to `fields`. It holds Photoshop resources, or only datasets.
pub(super) fn read(block: &[u8], fields: &mut Fields) {
    let mut datasets = block;
    if block.first() != Some(&TAG_MARKER) {
        let Some(found) = find_datasets(block) else { return fields.report(Loss::Caption) };
        datasets = found;
    }
    let texts = |number: u8| {
        let mut rest = datasets;
        std::iter::from_fn(move || take_dataset(&mut rest))
            .filter(move |dataset| dataset.record == APPLICATION && dataset.number == number)
            .map(|dataset| decode_text(dataset.value))
    };
    for (property, number, _) in DATASETS {
        fields.add(property, texts(number));
    }
    // IIM writes a date as CCYYMMDD.
    let is_set = |day: &String| day.len() == 8 && day.parse().is_ok_and(|digits: u32| digits > 0);
    let days = texts(DATE_CREATED).filter(is_set);
    fields.add(Property::Date, days.map(|day| [&day[..4], &day[4..6], &day[6..]].join("-")));
    let mut rest = datasets;
    while take_dataset(&mut rest).is_some() {}
    if !is_padding(rest) {
        fields.report(Loss::Caption);
    }
}

/// Returns the datasets among Photoshop resources, which may be none. Returns `None` if the
/// resources before them are corrupt.
fn find_datasets(mut resources: &[u8]) -> Option<&[u8]> {
    while !is_padding(resources) {
        // A name follows the signature and the ID. Its first byte is its length.
        let name_bytes = 1 + usize::from(*resources.get(RESOURCE.len())?);
        let size_at = RESOURCE.len() + name_bytes.next_multiple_of(2);
        let size = be32(resources, size_at)?;
        let (value, rest) = resources[size_at + 4..].split_at_checked(size)?;
        if resources.starts_with(RESOURCE) {
            return Some(value);
        }
        // Some writers omit the padding.
        resources = if size % 2 == 1 { rest.strip_prefix(&[0]).unwrap_or(rest) } else { rest };
    }
    Some(&[])
}

/// Returns true if `bytes` are empty, or begin with the zeros with which writers reserve space.
fn is_padding(bytes: &[u8]) -> bool {
    bytes.iter().take(4).all(|byte| *byte == 0)
}

/// Removes the first dataset from `bytes`. Leaves them unchanged if they begin with anything else.
fn take_dataset<'a>(bytes: &mut &'a [u8]) -> Option<Dataset<'a>> {
    let (&[TAG_MARKER, record, number, high, low], mut rest) = bytes.split_first_chunk()? else {
        return None;
    };
    let mut size = usize::from(u16::from_be_bytes([high, low]));
    // An extended dataset gives the size of its length field.
    if size >= 0x8000 {
        let (length, after) = rest.split_at_checked(size - 0x8000)?;
        let push = |sum: usize, byte: &u8| sum.checked_mul(256)?.checked_add((*byte).into());
        size = length.iter().try_fold(0, push)?;
        rest = after;
    }
    let (value, rest) = rest.split_at_checked(size)?;
    *bytes = rest;
    Some(Dataset { record, number, value })
}

/// Returns a Photoshop resource that fits in a JPEG segment, or `None` if there is no text. Leaves
/// out a property that is too long for IIM, so that readers take the whole text from the XMP.
pub(super) fn write(fields: &Fields) -> Option<Vec<u8>> {
    let mut datasets = Vec::new();
    for (property, number, bytes_max) in DATASETS {
        let texts = fields.texts(property);
        if texts.iter().any(|text| text.len() > bytes_max) {
            continue;
        }
        for text in texts {
            datasets.extend([TAG_MARKER, APPLICATION, number]);
            datasets.extend((text.len() as u16).to_be_bytes());
            datasets.extend(text.bytes());
        }
    }
    if datasets.is_empty() {
        return None;
    }
    let size = (PREAMBLE.len() + datasets.len()) as u32;
    let empty_name = [0, 0];
    let mut resource = [RESOURCE, &empty_name, &size.to_be_bytes(), PREAMBLE, &datasets].concat();
    resource.resize(resource.len().next_multiple_of(2), 0);
    Some(resource)
}
