//! Defines the allow-list: the fields that an output image can keep, whatever their source was.

use std::collections::BTreeMap;

use moxcms::ColorProfile;

use super::entered::{Entered, TEXTS_BYTES_MAX};
use super::geotag::has_geotag;
use super::icc;
use super::policy::{MetadataPolicy, OutputKind};
use crate::loss::Loss;

/// Covers the XML element around a text.
const MARKUP_BYTES: usize = 32;
/// Maximum number of a list's items that are examined. More would not fit anyway.
const ITEMS_MAX: usize = TEXTS_BYTES_MAX / MARKUP_BYTES;

/// An allow-listed field whose value is text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    /// A list of names.
    Creator,
    Copyright,
    Credit,
    Title,
    Caption,
    /// A list.
    Keywords,
    /// When the image was made, in ISO 8601. It may be as short as a year.
    Date,
    /// A coordinate as XMP states it, such as `52,30.5N`.
    Latitude,
    Longitude,
    UsageTerms,
    /// The address of a page about the rights.
    WebStatement,
    /// The address of a Creative Commons licence.
    Licence,
    /// `True` if the image is under copyright, and `False` if it is in the public domain.
    CopyrightFlag,
    /// The same, as an address from the PLUS vocabulary.
    CopyrightStatus,
    /// An embargo, for example.
    Instructions,
    /// Whether AI may be trained on the image, as an address from the PLUS vocabulary.
    DataMining,
    /// The text to which `DataMining` may refer.
    OtherConstraints,
    CreatorEmail,
    CreatorWebsite,
    Headline,
    Source,
    AltText,
    /// How the image was made, such as by a camera or by AI.
    DigitalSourceType,
}

/// The colour space that Exif data declares. An ICC profile overrides it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum ColourSpace {
    #[default]
    Undeclared,
    Srgb,
    AdobeRgb,
}

/// The allow-listed fields of an image, apart from its colour profile and its orientation, and
/// what else was entered.
#[derive(Debug, Clone, Default)]
pub(super) struct Fields {
    texts: BTreeMap<Property, Vec<String>>,
    /// Pixels per inch: horizontally, then vertically.
    pub resolution: Option<[u32; 2]>,
    pub colour_space: ColourSpace,
    /// The Exif tags of the GPS position.
    pub position: Vec<::exif::Field>,
    /// Only a marked copy with the policy `Keep` gets these.
    pub entered: Box<Entered>,
    /// What could not be read, or was removed.
    pub losses: Vec<Loss>,
}

impl Fields {
    /// Returns the values of a property. Only a list has more than one.
    pub fn texts(&self, property: Property) -> &[String] {
        self.texts.get(&property).map_or(&[], Vec::as_slice)
    }

    /// Gives a property its values, unless an earlier source did. Ignores blank texts, which many cameras write.
    pub fn add(&mut self, property: Property, texts: impl IntoIterator<Item = String>) {
        if !self.texts(property).is_empty() {
            return;
        }
        let count_max = match property {
            Property::Creator | Property::Keywords => ITEMS_MAX,
            _ => 1,
        };
        let mut total_bytes = self.written_bytes();
        let texts = texts.into_iter().map(|text| without_controls(&text).trim().to_owned());
        for text in texts.filter(|text| !text.is_empty()).take(count_max) {
            if self.texts(property).contains(&text) {
                continue;
            }
            if total_bytes + written_bytes(&text) > TEXTS_BYTES_MAX {
                self.report(Loss::Caption);
                continue;
            }
            total_bytes += written_bytes(&text);
            self.texts.entry(property).or_default().push(text);
        }
    }

    fn written_bytes(&self) -> usize {
        self.texts.values().flatten().map(|text| written_bytes(text)).sum()
    }

    /// Like [`Self::add`], but overrides an earlier source.
    pub fn replace(&mut self, property: Property, text: String) {
        self.texts.remove(&property);
        self.add(property, [text]);
    }

    /// Sets the resolution, unless it is zero or an earlier source gave one.
    pub fn add_resolution(&mut self, pixels_per_unit: [f64; 2], units_per_inch: f64) {
        let resolution = pixels_per_unit.map(|pixels| (pixels * units_per_inch).round() as u32);
        if self.resolution.is_none() && !resolution.contains(&0) {
            self.resolution = Some(resolution);
        }
    }

    /// Records a loss once.
    pub fn report(&mut self, loss: Loss) {
        if !self.losses.contains(&loss) {
            self.losses.push(loss);
        }
    }

    /// Returns the fields that `policy` allows in `output`. Of what it removes, it reports only
    /// the position of a marked copy that keeps its other fields.
    pub fn filtered(&self, output: OutputKind, policy: MetadataPolicy) -> Self {
        let mut kept = self.clone();
        if (output, policy) != (OutputKind::MarkedCopy, MetadataPolicy::Keep) {
            *kept.entered = Entered::default();
        } else if !kept.entered.shrink_to(TEXTS_BYTES_MAX - self.written_bytes()) {
            kept.report(Loss::Caption);
        }
        if output == OutputKind::StegoImage {
            kept.texts.retain(|property, _| !property.is_only_for_copies());
        }
        let keeps_others = output == OutputKind::MarkedCopy && policy == MetadataPolicy::NoLocation;
        if keeps_others && kept.has_position() {
            kept.report(Loss::Gps);
        }
        match policy {
            MetadataPolicy::Keep => {}
            MetadataPolicy::NoLocation => kept.remove_position(),
            MetadataPolicy::Drop => {
                kept.texts.clear();
                kept.position.clear();
                kept.losses.retain(|loss| *loss != Loss::Caption);
            }
        }
        kept
    }

    /// Returns an ICC profile in place of the Exif tags for Adobe RGB, if `output` must look as if
    /// it was saved without metadata.
    pub fn take_substitute_profile(
        &mut self,
        output: OutputKind,
        policy: MetadataPolicy,
    ) -> Option<Vec<u8>> {
        if !policy.hides_sender(output) || self.colour_space != ColourSpace::AdobeRgb {
            return None;
        }
        self.colour_space = ColourSpace::Undeclared;
        icc::anonymous(&ColorProfile::new_adobe_rgb().encode().ok()?)
    }

    fn remove_position(&mut self) {
        self.position.clear();
        for (property, mut texts) in std::mem::take(&mut self.texts) {
            texts.retain(|text| !is_position(property, text));
            if texts.is_empty() && property.is_free_text() && property != Property::Keywords {
                self.report(Loss::Caption);
            }
            self.add(property, texts);
        }
    }

    /// Returns true if there is a GPS position, also within a text.
    pub fn has_position(&self) -> bool {
        let is_in_texts = self
            .texts
            .iter()
            .any(|(property, texts)| texts.iter().any(|text| is_position(*property, text)));
        is_in_texts || !self.position.is_empty()
    }

    /// Returns true if there is text that a person may have written.
    pub fn has_free_text(&self) -> bool {
        self.texts.keys().any(|property| property.is_free_text())
    }

    /// Returns the size of the texts.
    pub fn bytes(&self) -> usize {
        self.texts.values().flatten().map(String::len).sum::<usize>() + self.entered.bytes()
    }
}

impl Property {
    /// Returns true if a stego image must not get this property, which may identify its sender.
    pub fn is_only_for_copies(self) -> bool {
        !matches!(
            self,
            Self::Creator
                | Self::Copyright
                | Self::Credit
                | Self::Title
                | Self::Caption
                | Self::Keywords
                | Self::Date
                | Self::Latitude
                | Self::Longitude
        )
    }

    fn is_free_text(self) -> bool {
        !matches!(self, Self::Date | Self::Latitude | Self::Longitude)
    }
}

fn is_position(property: Property, text: &str) -> bool {
    matches!(property, Property::Latitude | Property::Longitude) || has_geotag(text.as_bytes())
}

/// Returns an upper bound of the size of `text` in XMP, where `&` becomes `&amp;`.
fn written_bytes(text: &str) -> usize {
    MARKUP_BYTES + text.len() + 4 * text.matches(['&', '<', '>', '\r']).count()
}

/// Replaces each character that XML 1.0 forbids with a space.
pub(super) fn without_controls(text: &str) -> String {
    let is_forbidden = |character| match character {
        '\t' | '\n' | '\r' => false,
        _ => matches!(character, ..' ' | '\u{fffe}' | '\u{ffff}'),
    };
    text.replace(is_forbidden, " ")
}
