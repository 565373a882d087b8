//! Reads and writes the allow-listed fields as IPTC-IIM datasets, which newsrooms still use.

use super::bytes::{be32, decode_text};
use super::entered::{Entered, is_encoded_data};
use super::fields::{Fields, Property, without_controls};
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

/// The datasets that describe the original's file, or hold a preview of it. So do all from 200.
const OUTDATED_DATASETS: [u8; 3] = [0, 125, 130];
const PREVIEW_FORMAT: u8 = 200;
/// The size of a dataset without its value.
const HEADER_BYTES: usize = 5;
/// A longer value needs an extended dataset, which few programs read.
const VALUE_BYTES_MAX: usize = 0x7fff;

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
    let is_first = fields.entered.iptc.is_empty();
    while let Some(dataset) = take_dataset(&mut rest) {
        if is_first {
            add_entered(&dataset, &mut fields.entered);
        }
    }
    if !is_padding(rest) {
        fields.report(Loss::Caption);
    }
}

fn add_entered(&Dataset { record, number, value }: &Dataset<'_>, entered: &mut Entered) {
    let is_outdated = number >= PREVIEW_FORMAT || OUTDATED_DATASETS.contains(&number);
    // Only binary data has a null byte before its end.
    let is_binary = value.split_last().is_some_and(|(_, start)| start.contains(&0));
    if record != APPLICATION || is_outdated || is_binary {
        return;
    }
    // A character of Windows-1252 has up to three bytes in UTF-8.
    if 3 * value.len() > VALUE_BYTES_MAX || !entered.iptc.can_hold(value.len()) {
        return entered.iptc.note_loss();
    }
    let text = without_controls(&decode_text(value)).trim().to_owned();
    if !text.is_empty() && !is_encoded_data(&text) {
        entered.iptc.push(HEADER_BYTES + text.len(), (number, text));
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
    let mut all = Vec::from_iter(fields.entered.iptc.iter().map(|(number, text)| (*number, text)));
    for (property, number, bytes_max) in DATASETS {
        let texts = fields.texts(property);
        let is_entered = all.iter().any(|&(other, _)| other == number);
        if !is_entered && texts.iter().all(|text| text.len() <= bytes_max) {
            all.extend(texts.iter().map(|text| (number, text)));
        }
    }
    all.sort_by_key(|&(number, _)| number);
    let mut datasets = Vec::new();
    for (number, text) in all {
        datasets.extend([TAG_MARKER, APPLICATION, number]);
        datasets.extend((text.len() as u16).to_be_bytes());
        datasets.extend(text.bytes());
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
