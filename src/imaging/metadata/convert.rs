//! Carries metadata from one format to another, for an image that is decoded and encoded again.

use std::borrow::Cow;

use super::attachments::add_ai_label;
use super::blocks::Blocks;
use super::bytes::be32;
use super::chunks::{Chunk, colour_chunks, inflate_profile, read_fields, stored_chunks};
use super::exif::{self, Target};
use super::fields::{ColourSpace, Fields};
use super::ifd::Tiff;
use super::jpeg::{self, RawMetadata};
use super::policy::{MetadataPolicy, OutputKind};
use super::rgb_space::RgbSpace;
use super::tone_curve::{ToneCurves, with_srgb_curve};
use super::{icc, iptc, xmp};
use crate::colour::Cicp;
use crate::loss::Loss;
use crate::riff::{lossy_frame_size, webp_chunks};

/// The metadata of a decoded image. It has no orientation, because the image is upright.
#[derive(Debug, Clone, Default)]
pub struct ImageMetadata {
    /// What affects rendering, as PNG chunks: no other format can state all of it.
    colour: Vec<Chunk>,
    fields: Fields,
}

impl ImageMetadata {
    pub(crate) fn from_png(file: &[u8]) -> Self {
        let mut metadata = Self { colour: colour_chunks(file), fields: read_fields(file) };
        if !metadata.has_profile() && stored_chunks(file).any(|chunk| chunk.kind == b"iCCP") {
            metadata.fields.report(Loss::ColourProfile);
        }
        metadata
    }

    pub(crate) fn from_jpeg(file: &[u8], is_grey: bool) -> Self {
        let raw = RawMetadata::new(file);
        Self::new(raw.fields(), raw.profile().as_deref(), is_grey)
    }

    /// Reads the blocks that the decoder of another format has found in `file`.
    pub(crate) fn from_parts(
        file: &[u8],
        profile: Option<&[u8]>,
        exif: Option<&[u8]>,
        xmp: Option<&[u8]>,
        is_grey: bool,
    ) -> Self {
        let list = |block: Option<_>| Vec::from_iter(block.map(Cow::Borrowed));
        let blocks = match Tiff::new(file) {
            // A TIFF is its own Exif data, and has the other blocks in its tags.
            Some(_) => Blocks { exif: vec![file.into()], ..Blocks::default() },
            None => Blocks { exif: list(exif), xmp: list(xmp), iptc: Vec::new() },
        };
        Self::new(blocks.read(), profile, is_grey)
    }

    fn new(mut fields: Fields, profile: Option<&[u8]>, is_grey: bool) -> Self {
        let mut colour = Vec::from_iter(fields.resolution.map(Chunk::resolution));
        if let Some(profile) = profile {
            if icc::matches_colour_space(profile, is_grey) {
                colour.push(Chunk::profile(profile));
            } else if icc::checked(profile).is_none() {
                fields.report(Loss::ColourProfile);
            }
        }
        Self { colour, fields }
    }

    /// Adds what the C2PA manifest of `file` says about AI.
    pub(crate) fn add_ai_label(&mut self, file: &[u8]) {
        add_ai_label(file, &mut self.fields);
    }

    /// Exchanges the horizontal and the vertical resolution, for an image that is rotated.
    pub(crate) fn swap_axes(&mut self) {
        if let Some(resolution) = &mut self.fields.resolution {
            resolution.reverse();
        }
        if let Some(chunk) = self.colour.iter_mut().find(|chunk| chunk.kind == *b"pHYs") {
            chunk.content[..8].rotate_left(4);
        }
    }

    /// Returns what `policy` allows in `output`, and the losses to report.
    pub fn filtered(&self, output: OutputKind, policy: MetadataPolicy) -> (Self, Vec<Loss>) {
        let mut kept =
            Self { colour: self.colour.clone(), fields: self.fields.filtered(output, policy) };
        if let Some(index) = kept.colour.iter().position(|chunk| chunk.kind == *b"iCCP") {
            if let Some(profile) = self.profile() {
                let anonymous = policy.hides_sender(output).then(|| icc::anonymous(&profile));
                kept.colour[index] = Chunk::profile(&anonymous.flatten().unwrap_or(profile));
            } else {
                kept.colour.remove(index);
                kept.fields.report(Loss::ColourProfile);
            }
        }
        if let Some(profile) = kept.fields.take_substitute_profile(output, policy)
            && !kept.has_profile()
        {
            kept.colour.push(Chunk::profile(&profile));
        }
        let losses = std::mem::take(&mut kept.fields.losses);
        (kept, losses)
    }

    /// Like [`Self::filtered`], for a stego PNG. A profile that may stay keeps its chunk.
    pub fn for_stego(&self, policy: MetadataPolicy) -> (Self, Vec<Loss>) {
        if policy.hides_sender(OutputKind::StegoImage) && self.has_personal_profile() {
            return self.filtered(OutputKind::StegoImage, policy);
        }
        let mut fields = self.fields.filtered(OutputKind::StegoImage, policy);
        let losses = std::mem::take(&mut fields.losses);
        (Self { colour: self.colour.clone(), fields }, losses)
    }

    /// Returns true if the profile, or the name of its chunk, may say who has made the image.
    fn has_personal_profile(&self) -> bool {
        let Some(chunk) = self.colour_chunk(b"iCCP") else { return false };
        let name = chunk.split(|byte| *byte == 0).next().unwrap_or_default();
        !icc::is_common_name(name) || self.profile().is_none_or(|it| icc::anonymous(&it).is_some())
    }

    /// Returns the metadata as PNG chunks, in file order. Like the other writers, it keeps a GPS
    /// position, so call [`Self::filtered`] first.
    pub fn chunks(&self) -> Vec<Chunk> {
        let exif = exif::write(&self.fields, Target::Png);
        let mut chunks = self.colour.clone();
        chunks.extend(exif.map(|content| Chunk { kind: *b"eXIf", content }));
        chunks.extend(xmp::write(&self.fields).as_deref().map(Chunk::xmp));
        // The XMP has all allow-listed fields, but no name for some of IPTC's other ones.
        if !self.fields.entered.iptc.is_empty() {
            chunks.extend(iptc::write(&self.fields).as_deref().map(Chunk::iptc));
        }
        chunks
    }

    /// Returns the size of the colour information and the texts.
    pub fn bytes(&self) -> usize {
        self.colour.iter().map(|chunk| chunk.content.len()).sum::<usize>() + self.fields.bytes()
    }

    /// Returns true if there is an ICC profile.
    pub fn has_profile(&self) -> bool {
        self.colour_chunk(b"iCCP").is_some()
    }

    /// Returns true if only a PNG can describe the colours: they are HDR, or they are not sRGB and
    /// there is no ICC profile.
    pub fn needs_png_for_colour(&self) -> bool {
        /// The white point and primaries of sRGB, times 100,000.
        const SRGB: [usize; 8] = [31270, 32900, 64000, 33000, 30000, 60000, 15000, 6000];
        let chunk = |kind| self.colour_chunk(kind);
        let differs = |kind, expected: &[usize]| {
            chunk(kind).is_some_and(|content| {
                let values = (0..).map_while(|index| be32(content, 4 * index));
                values.zip(expected).any(|(value, expected)| value.abs_diff(*expected) > 1000)
            })
        };
        match chunk(b"cICP") {
            Some([1, 13, 0, 1]) => false,
            // The transfer functions PQ and HLG, or a narrow range.
            Some([_, 16 | 18, ..] | [.., 0]) => true,
            _ if chunk(b"iCCP").is_some() => false,
            Some(_) => true,
            None if chunk(b"sRGB").is_some() => false,
            None => differs(b"gAMA", &[45455]) || differs(b"cHRM", &SRGB),
        }
    }

    /// Returns the JPEG `file` with this metadata instead of its own. Leaves out a profile of
    /// another colour space.
    pub fn add_to_jpeg(&self, file: &[u8]) -> Vec<u8> {
        jpeg::with_metadata(file, self.profile().as_deref(), &self.fields)
    }

    /// Like [`Self::add_to_jpeg`], for a WebP without animation. Returns `file` unchanged if there
    /// is no metadata, or if `file` is not a WebP.
    pub(crate) fn add_to_webp(&self, file: &[u8]) -> Vec<u8> {
        let profile = self.profile().filter(|profile| icc::matches_colour_space(profile, false));
        let exif = exif::write(&self.fields, Target::WebP);
        let xmp = xmp::write(&self.fields);
        let flag = |part: &Option<Vec<u8>>, bit: u8| if part.is_some() { bit } else { 0 };
        let flags = flag(&profile, 0x20) | flag(&exif, 0x08) | flag(&xmp, 0x04);
        if flags == 0 {
            return file.to_vec();
        }
        let Some(mut header) = extended_header(file) else { return file.to_vec() };
        header[0] |= flags;
        // RFC 9649, section 2.7, gives this order.
        let mut chunks: Vec<(&[u8; 4], &[u8])> = vec![(b"VP8X", &header)];
        chunks.extend(profile.as_deref().map(|profile| (b"ICCP", profile)));
        chunks.extend(webp_chunks(file).filter(|(k, _)| matches!(*k, b"ALPH" | b"VP8 " | b"VP8L")));
        chunks.extend(exif.as_deref().map(|exif| (b"EXIF", exif)));
        chunks.extend(xmp.as_deref().map(|xmp| (b"XMP ", xmp)));
        let mut out = b"RIFF\0\0\0\0WEBP".to_vec();
        for (kind, content) in chunks {
            out.extend(kind);
            out.extend((content.len() as u32).to_le_bytes());
            out.extend_from_slice(content);
            out.resize(out.len().next_multiple_of(2), 0);
        }
        let size = (out.len() - 8) as u32;
        out[4..8].copy_from_slice(&size.to_le_bytes());
        out
    }

    /// Returns the colour space of the samples, if it is known and is not sRGB. The metadata then
    /// no longer declares it, so the caller must convert the samples.
    pub fn take_rgb_space(&mut self) -> Option<RgbSpace> {
        let space = match self.profile().or_else(|| self.cicp_profile()) {
            Some(profile) => RgbSpace::from_profile(&profile)?,
            None if self.fields.colour_space == ColourSpace::AdobeRgb => RgbSpace::adobe(),
            None => return None,
        };
        if space.is_srgb() {
            return None;
        }
        self.colour.retain(|chunk| chunk.kind == *b"pHYs");
        self.fields.colour_space = ColourSpace::Srgb;
        Some(space)
    }

    /// Returns the tone curves of the samples, if they are far from that of sRGB, as in linear
    /// light. The metadata then declares the curve of sRGB, so the caller must convert the samples.
    pub fn take_tone_curves(&mut self) -> Option<ToneCurves> {
        /// PNG states the inverse of a gamma, times this number.
        const GAMMA_SCALE: f32 = 100_000.0;
        const SRGB_GAMMA: u32 = 45_455;
        const SRGB_TRANSFER: u8 = 13;
        let profile = self.profile();
        // The PNG standard gives the chunks this precedence.
        let curves = if self.colour_chunk(b"cICP").is_some() {
            ToneCurves::from_profile(&self.cicp_profile()?)?
        } else if let Some(profile) = &profile {
            ToneCurves::from_profile(profile)?
        } else if self.colour_chunk(b"sRGB").is_some() {
            return None;
        } else {
            let inverse = be32(self.colour_chunk(b"gAMA")?, 0).filter(|inverse| *inverse > 0)?;
            ToneCurves::from_gamma(GAMMA_SCALE / inverse as f32)?
        };
        for chunk in &mut self.colour {
            match (&chunk.kind, &profile) {
                (b"cICP", _) => chunk.content[1] = SRGB_TRANSFER,
                (b"gAMA", _) => chunk.content = SRGB_GAMMA.to_be_bytes().into(),
                (b"iCCP", Some(profile)) => *chunk = Chunk::profile(&with_srgb_curve(profile)),
                _ => {}
            }
        }
        Some(curves)
    }

    /// Returns about how many levels of sRGB one level of the samples spans, up to diffuse white.
    pub fn level_size(&self) -> f32 {
        match self.colour_chunk(b"cICP") {
            // The transfer functions PQ and HLG.
            Some([_, 16, ..]) => 2.5,
            Some([_, 18, ..]) => 1.4,
            _ => 1.0,
        }
    }

    /// Returns a profile for the codes in a PNG's `cICP` chunk, unless they mean HDR or a narrow
    /// range.
    fn cicp_profile(&self) -> Option<Vec<u8>> {
        let &[primaries, transfer, _, 1] = self.colour_chunk(b"cICP")? else { return None };
        let cicp = Cicp::new(primaries.into(), transfer.into());
        if cicp.is_hdr() { None } else { cicp.icc_profile() }
    }

    /// Inflates the ICC profile. Returns `None` if it is missing, corrupt or too large.
    fn profile(&self) -> Option<Vec<u8>> {
        let profile = inflate_profile(self.colour_chunk(b"iCCP")?)?;
        icc::checked(&profile).map(<[u8]>::to_vec)
    }

    fn colour_chunk(&self, kind: &[u8; 4]) -> Option<&[u8]> {
        self.colour.iter().find(|chunk| chunk.kind == *kind).map(|chunk| &chunk.content[..])
    }
}

/// Returns the content of a `VP8X` chunk with the canvas size and alpha flag of a WebP.
fn extended_header(file: &[u8]) -> Option<Vec<u8>> {
    const ALPHA: u8 = 0x10;
    const SIZE_MASK: u32 = 0x3fff;
    let (kind, content) = webp_chunks(file).next()?;
    let bits = |at: usize| Some(u32::from_le_bytes(*content.get(at..)?.first_chunk()?));
    // `VP8X` and `VP8L` store the width and height minus one.
    let (flags, width, height) = match kind {
        b"VP8X" => (content.first()? & ALPHA, bits(4)?, bits(6)? >> 8),
        b"VP8L" => {
            ((bits(1)? >> 24) as u8 & ALPHA, bits(1)? & SIZE_MASK, bits(1)? >> 14 & SIZE_MASK)
        }
        b"VP8 " => {
            let (width, height) = lossy_frame_size(content)?;
            (0, width.checked_sub(1)?, height.checked_sub(1)?)
        }
        _ => return None,
    };
    Some([&[flags, 0, 0, 0], &width.to_le_bytes()[..3], &height.to_le_bytes()[..3]].concat())
}
