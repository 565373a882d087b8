//! Reads the allow-listed IPTC-IIM datasets and Photoshop image resources, and writes them anew.

use std::collections::BTreeMap;

use super::policy::{
    CONTAINER_BYTES_MAX, Filter, MetadataPolicy, be32, decode_text, has_letters, trim_nulls,
};
use super::xmp::Xmp;
use crate::loss::Loss;

/// The first byte of every dataset.
const TAG_MARKER: u8 = 0x1c;
/// The record with credit and caption.
const APPLICATION: u8 = 2;

/// The datasets of that record that name a place, from the street to the country.
const PLACES: [u8; 7] = [26, 27, 90, 92, 95, 100, 101];

/// IDs of Photoshop image resources.
const RESOLUTION: u16 = 0x03ed;
const IIM: u16 = 0x0404;
const COPYRIGHT_FLAG: u16 = 0x040a;
const COPYRIGHT_URL: u16 = 0x040b;
const URL_BYTES_MAX: usize = 1024;

/// The XMP property for each dataset of the application record (IPTC Photo Metadata Standard).
const XMP_NAMES: [(u8, &str); 19] = [
    (5, "dc:title"),
    (15, "photoshop:Category"),
    (20, "photoshop:SupplementalCategories"),
    (25, "dc:subject"),
    (40, "photoshop:Instructions"),
    (80, "dc:creator"),
    (85, "photoshop:AuthorsPosition"),
    (90, "photoshop:City"),
    (92, "Iptc4xmpCore:Location"),
    (95, "photoshop:State"),
    (100, "Iptc4xmpCore:CountryCode"),
    (101, "photoshop:Country"),
    (103, "photoshop:TransmissionReference"),
    (105, "photoshop:Headline"),
    (110, "photoshop:Credit"),
    (115, "photoshop:Source"),
    (116, "dc:rights"),
    (120, "dc:description"),
    (122, "photoshop:CaptionWriter"),
];

/// An IPTC dataset, whose value is borrowed or owned.
struct Dataset<V> {
    record: u8,
    number: u8,
    value: V,
}

/// A Photoshop image resource.
struct Resource<'a> {
    id: u16,
    value: &'a [u8],
}

/// The allow-listed IPTC datasets and Photoshop resources of an image.
#[derive(Default)]
pub(super) struct Iptc {
    datasets: Vec<Dataset<Vec<u8>>>,
    dataset_bytes: usize,
    resources: BTreeMap<u16, Vec<u8>>,
}

impl Iptc {
    /// Adds the allow-listed parts of `bytes`, which hold Photoshop resources or only datasets.
    pub fn read(&mut self, bytes: &[u8], filter: &mut Filter) {
        if filter.policy == MetadataPolicy::Drop {
            return;
        }
        if bytes.first() == Some(&TAG_MARKER) {
            return self.read_datasets(bytes, filter);
        }
        let mut rest = bytes;
        while let Some((Resource { id, value }, next)) = split_resource(rest) {
            rest = next;
            let is_allowed = match id {
                IIM => {
                    self.read_datasets(value, filter);
                    false
                }
                RESOLUTION => value.len() == 16,
                COPYRIGHT_FLAG => value.len() <= 2,
                COPYRIGHT_URL => value.len() <= URL_BYTES_MAX && filter.accepts(value),
                _ => false,
            };
            if is_allowed {
                self.resources.entry(id).or_insert_with(|| value.to_vec());
            }
        }
    }

    fn read_datasets(&mut self, mut rest: &[u8], filter: &mut Filter) {
        while let Some((Dataset { record, number, value }, next)) = split_dataset(rest) {
            rest = next;
            let is_full = self.dataset_bytes + 5 + value.len() > CONTAINER_BYTES_MAX;
            let is_allowed = match (record, number) {
                // The record versions and the character set.
                (1, 0 | 90) | (APPLICATION, 0) => value.len() <= 32 && !is_full,
                (APPLICATION, _) if filter.removes_geotag(value) => false,
                _ if PLACES.contains(&number) && filter.policy != MetadataPolicy::Keep => false,
                // The datasets from 125 on describe or contain rasters, audio and previews.
                (APPLICATION, 3..=122 | 135) => {
                    let is_kept =
                        !is_full && value.len() < 0x8000 && filter.accepts(trim_nulls(value));
                    if !is_kept && XMP_NAMES.iter().any(|(known, _)| *known == number) {
                        filter.report(Loss::Caption);
                    }
                    is_kept
                }
                _ => false,
            };
            if is_allowed {
                self.dataset_bytes += 5 + value.len();
                self.datasets.push(Dataset { record, number, value: value.to_vec() });
            }
        }
        // A dataset is truncated.
        if rest.starts_with(&[TAG_MARKER, APPLICATION]) {
            filter.report(Loss::Caption);
        }
    }

    /// Returns true if a dataset has words. Dates and versions have none.
    pub fn has_free_text(&self) -> bool {
        self.datasets.iter().any(|it| it.record == APPLICATION && has_letters(&it.value))
    }

    /// Returns the datasets, or `None` if none has text.
    pub fn to_datasets(&self) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for Dataset { record, number, value } in &self.datasets {
            out.extend([TAG_MARKER, *record, *number]);
            out.extend((value.len() as u16).to_be_bytes());
            out.extend(value);
        }
        let has_text = |dataset: &Dataset<_>| dataset.record == APPLICATION && dataset.number > 0;
        self.datasets.iter().any(has_text).then_some(out)
    }

    /// Returns the Photoshop resources, or `None` if there are none. They fit in a JPEG segment.
    pub fn to_resources(&self) -> Option<Vec<u8>> {
        let mut resources = self.resources.clone();
        resources.extend(self.to_datasets().map(|datasets| (IIM, datasets)));
        let mut out = Vec::new();
        for (id, value) in resources {
            out.extend(b"8BIM");
            out.extend(id.to_be_bytes());
            // An empty name.
            out.extend([0, 0]);
            out.extend((value.len() as u32).to_be_bytes());
            out.extend(value);
            out.resize(out.len().next_multiple_of(2), 0);
        }
        (!out.is_empty()).then_some(out)
    }

    /// Adds the datasets to `xmp`, except those that it has already.
    pub fn copy_to(&self, xmp: &mut Xmp) {
        let texts = |wanted: u8| -> Vec<String> {
            let datasets = self.datasets.iter();
            datasets
                .filter(|dataset| dataset.record == APPLICATION && dataset.number == wanted)
                .map(|dataset| decode_text(trim_nulls(&dataset.value)))
                .collect()
        };
        for (number, name) in XMP_NAMES {
            xmp.add_missing(name, &texts(number));
        }
        // IIM writes the creation date as CCYYMMDD.
        if let Some(date) = texts(55).first()
            && date.len() == 8
            && date.bytes().all(|byte| byte.is_ascii_digit())
        {
            let date = format!("{}-{}-{}", &date[..4], &date[4..6], &date[6..]);
            xmp.add_missing("photoshop:DateCreated", &[date]);
        }
    }
}

/// Returns the first Photoshop resource, and the bytes after it. A truncated value is returned as
/// far as it goes.
fn split_resource(bytes: &[u8]) -> Option<(Resource<'_>, &[u8])> {
    let [_, _, _, _, high, low, name_bytes, ..] = *bytes else { return None };
    let id = if bytes.starts_with(b"8BIM") { u16::from_be_bytes([high, low]) } else { 0 };
    let size_at = 6 + (1 + usize::from(name_bytes)).next_multiple_of(2);
    let size = be32(bytes, size_at)?;
    let rest = &bytes[size_at + 4..];
    let (value, rest) = rest.split_at(size.min(rest.len()));
    // Some writers omit the padding.
    let rest = if size % 2 == 1 { rest.strip_prefix(&[0]).unwrap_or(rest) } else { rest };
    Some((Resource { id, value }, rest))
}

/// Returns the first dataset, and the bytes after it.
fn split_dataset(bytes: &[u8]) -> Option<(Dataset<&[u8]>, &[u8])> {
    let ([TAG_MARKER, record, number, high, low], mut rest) = bytes.split_first_chunk()? else {
        return None;
    };
    let mut size = usize::from(u16::from_be_bytes([*high, *low]));
    // An extended dataset gives the size of its length field.
    if size >= 0x8000 {
        let (length, after) = rest.split_at_checked(size - 0x8000)?;
        let push = |sum: usize, byte: &u8| sum.checked_mul(256)?.checked_add((*byte).into());
        size = length.iter().try_fold(0, push)?;
        rest = after;
    }
    let (value, rest) = rest.split_at_checked(size)?;
    Some((Dataset { record: *record, number: *number, value }, rest))
}
