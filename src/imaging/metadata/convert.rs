//! Carries metadata from one format to another, for an image that is decoded and encoded again.
//!
//! [`AncillaryChunks`] is the common form. PNG and WebP have no standard place for IPTC datasets,
//! so those become XMP.

use std::borrow::Cow;
use std::io::{ErrorKind, Read};

use flate2::read::DeflateDecoder;

use super::budget::{
    DEFLATED_PROFILE_BYTES_MAX, DEFLATED_TEXT_BYTES_MAX, InflateBudget, inflated_profile_bytes,
    inflated_text_bytes,
};
use super::chunks::{
    AncillaryChunks, Chunk, ChunkIter, matches_colour_space, write, write_profile, write_xmp,
};
use super::exif::{Density, Exif, TIFF_IPTC, TIFF_PHOTOSHOP, Tiff};
use super::icc::filter_profile;
use super::iptc::Iptc;
use super::jpeg::{FilteredMetadata, RawMetadata, frame_header, write_image};
use super::policy::{Filter, MetadataPolicy, be32, decode_text, trim_nulls};
use super::rgb_space::RgbSpace;
use super::xmp::{Xmp, is_position};
use crate::colour::Cicp;
use crate::loss::Loss;
use crate::riff::{lossy_frame_size, webp_chunks};

/// Maximum number of allow-listed text chunks that are read.
const TEXTS_MAX: usize = 64;
const INCHES_PER_METRE: f64 = 39.370_078_74;

/// The allow-listed keywords of PNG text in lower case, each with its XMP property, if it has one.
const KEYWORDS: [(&str, Option<&str>); 22] = [
    ("title", Some("dc:title")),
    ("author", Some("dc:creator")),
    ("artist", Some("dc:creator")),
    ("creator", Some("dc:creator")),
    ("exif:artist", Some("dc:creator")),
    ("description", Some("dc:description")),
    ("caption", Some("dc:description")),
    ("exif:imagedescription", Some("dc:description")),
    ("copyright", Some("dc:rights")),
    ("exif:copyright", Some("dc:rights")),
    ("credit", Some("photoshop:Credit")),
    ("keywords", Some("dc:subject")),
    ("license", Some("xmpRights:UsageTerms")),
    ("disclaimer", Some("xmpRights:UsageTerms")),
    ("warning", Some("photoshop:Instructions")),
    ("url", Some("xmpRights:WebStatement")),
    ("software", Some("xmp:CreatorTool")),
    ("source", Some("tiff:Model")),
    ("comment", None),
    ("creation time", None),
    ("date:create", None),
    ("date:modify", None),
];

/// An allow-listed PNG text.
struct Text {
    keyword: String,
    /// The XMP property with the same meaning.
    property: Option<&'static str>,
    language: Vec<u8>,
    text: String,
}

impl AncillaryChunks {
    /// Collects the metadata of a JPEG, adjusted for the upright image. Like [`Self::from_parts`],
    /// but adds the resolution, comments and IPTC datasets.
    pub(crate) fn from_jpeg(file: &[u8], is_grey: bool) -> Self {
        let raw = RawMetadata::new(file);
        let mut filter = Filter::new(MetadataPolicy::Keep);
        let metadata = raw.filtered(&mut filter);
        let is_utf8 = |text| std::str::from_utf8(text).is_ok_and(|text| !text.contains('\0'));
        // A PNG has only one packet, in UTF-8.
        let xmp = match raw.xmp[..] {
            [packet] if raw.extended_xmp.is_empty() && is_utf8(packet) => Some(packet.to_vec()),
            _ => metadata.xmp.to_bytes(&mut filter),
        };
        let exif = match raw.exif[..] {
            [exif] => Some(exif.to_vec()),
            _ => metadata.exif.to_bytes(),
        };
        let mut chunks = Self::from_parts(is_grey, raw.profile(), exif, xmp);
        let jfif = metadata.jfif.filter(|jfif| matches!(jfif[2], 1 | 2));
        let jfif = jfif.map(|[_, _, unit, x0, x1, y0, y1]| {
            let per_unit = [[x0, x1], [y0, y1]].map(|density| u16::from_be_bytes(density).into());
            Density { per_unit, unit }
        });
        chunks.add_density(jfif, &metadata.exif);
        chunks.add_iptc(&metadata.iptc);
        for comment in &metadata.comments {
            write_text("Comment", &[], &decode_text(comment), &mut chunks.identifying);
        }
        chunks
    }

    /// Like [`Self::from_parts`], but takes EXIF data, IPTC datasets and the resolution from the
    /// tags of a TIFF. Returns `None` for a BigTIFF.
    pub(crate) fn from_tiff(
        file: &[u8],
        is_grey: bool,
        icc_profile: Option<Vec<u8>>,
        xmp: Option<Vec<u8>>,
    ) -> Option<Self> {
        let tiff = Tiff::new(file).filter(|tiff| tiff.number(2, 2) == Some(42))?;
        let mut filter = Filter::new(MetadataPolicy::Keep);
        let mut metadata = FilteredMetadata::default();
        metadata.exif.read(file, &mut filter);
        let value = |tag| tiff.find(4, tag)?.value;
        if let Some(datasets) = [TIFF_IPTC, TIFF_PHOTOSHOP].into_iter().find_map(value) {
            metadata.iptc.read(datasets, &mut filter);
        }
        let mut chunks = Self::from_parts(is_grey, icc_profile, metadata.exif.to_bytes(), xmp);
        chunks.add_density(metadata.exif.density(), &metadata.exif);
        chunks.add_iptc(&metadata.iptc);
        Some(chunks)
    }

    /// Adds a resolution, adjusted for the orientation in `exif`.
    fn add_density(&mut self, density: Option<Density>, exif: &Exif) {
        let Some(Density { per_unit: mut densities, unit }) =
            density.filter(|density| !density.per_unit.contains(&0))
        else {
            return;
        };
        if matches!(exif.orientation(), 5..=8) {
            densities.reverse();
        }
        let scale = [1.0, INCHES_PER_METRE, 100.0][usize::from(unit)];
        let densities = densities.map(|it| ((it as f64 * scale).round() as u32).to_be_bytes());
        let content = [densities.as_flattened(), &[unit.min(1)]].concat();
        write(*b"pHYs", &mut self.colour, |out| out.extend(content));
    }

    fn add_iptc(&mut self, iptc: &Iptc) {
        let Some(datasets) = iptc.to_datasets() else { return };
        // ImageMagick's convention, which ExifTool and Exiv2 also read.
        let hex: String = datasets.iter().map(|byte| format!("{byte:02x}")).collect();
        let text = format!("Raw profile type iptc\0\niptc\n{:8}\n{hex}\n", datasets.len());
        write(*b"tEXt", &mut self.identifying, |out| out.extend(text.bytes()));
    }

    pub(super) fn has_free_text(&self) -> bool {
        let (metadata, texts) = self.read(&mut Filter::new(MetadataPolicy::Keep));
        let is_free = |text: &Text| match text.property {
            Some(property) => !matches!(property, "xmp:CreatorTool" | "tiff:Model"),
            None => text.keyword.eq_ignore_ascii_case("comment"),
        };
        metadata.has_free_text() || texts.iter().any(is_free)
    }

    /// Returns true if there is an ICC profile.
    pub fn has_profile(&self) -> bool {
        find(&self.colour, b"iCCP").is_some()
    }

    /// Returns the chunks that `policy` allows in a watermarked copy, and the losses to report. The
    /// result has no orientation and no dimensions.
    pub fn filtered(&self, policy: MetadataPolicy) -> (Self, Vec<Loss>) {
        let mut filter = Filter::new(policy);
        let (metadata, texts) = self.read(&mut filter);
        let mut chunks = Self::default();
        for chunk in ChunkIter::new(&self.colour).filter(|chunk| &chunk.kind != b"iCCP") {
            write(chunk.kind, &mut chunks.colour, |out| out.extend(chunk.content));
        }
        if let Some(profile) = &metadata.profile {
            write_profile(profile, &mut chunks.colour);
        }
        let out = &mut chunks.identifying;
        if let Some(exif) = metadata.exif.to_bytes() {
            write(*b"eXIf", out, |out| out.extend(exif));
        }
        if let Some(packet) = metadata.xmp.to_bytes(&mut filter) {
            write_xmp(&packet, out);
        }
        for Text { keyword, language, text, .. } in &texts {
            write_text(keyword, language, text, out);
        }
        let time = find(&self.identifying, b"tIME").filter(|time| time.len() == 7);
        if policy != MetadataPolicy::Drop
            && let Some(time) = time
        {
            write(*b"tIME", out, |out| out.extend(time));
        }
        (chunks, filter.losses)
    }

    /// Returns true if only a PNG can describe the colours: they are HDR, or they are not sRGB and
    /// there is no ICC profile.
    pub fn needs_png_for_colour(&self) -> bool {
        /// The white point and primaries of sRGB, times 100,000.
        const SRGB: [usize; 8] = [31270, 32900, 64000, 33000, 30000, 60000, 15000, 6000];
        let chunk = |kind| find(&self.colour, kind);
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
    /// another colour space. Call [`Self::filtered`] first: this function keeps a GPS position.
    pub fn add_to_jpeg(&self, file: &[u8]) -> Vec<u8> {
        let mut filter = Filter::new(MetadataPolicy::Keep);
        let (mut metadata, texts) = self.read(&mut filter);
        copy_texts(&texts, &mut metadata.xmp);
        metadata.comments = comments(&texts).map(String::into_bytes).collect();
        metadata.jfif = RawMetadata::new(file).jfif;
        if let Some(&[_, h0, h1, w0, w1, components, ..]) = frame_header(file) {
            let [width, height] = [[w0, w1], [h0, h1]].map(u16::from_be_bytes);
            metadata.exif.set_dimensions(width, height);
            metadata.profile.take_if(|profile| !matches_colour_space(profile, components == 1));
        }
        if let Some(jfif) = &mut metadata.jfif
            && let Some(physical @ [.., 1]) = find(&self.colour, b"pHYs")
        {
            let dpi = |at| (be32(physical, at).unwrap_or(0) as f64 / INCHES_PER_METRE).round();
            let [[x0, x1], [y0, y1]] = [0, 4].map(|at| (dpi(at) as u16).max(1).to_be_bytes());
            jfif[2..].copy_from_slice(&[1, x0, x1, y0, y1]);
        }
        let mut out = Vec::with_capacity(file.len() + self.bytes());
        out.extend(b"\xff\xd8");
        metadata.write_segments(&mut filter, &mut out);
        write_image(file, &mut out);
        out
    }

    /// Like [`Self::add_to_jpeg`], for a WebP without animation. Returns `file` unchanged if there
    /// is no metadata, or if `file` is not a WebP.
    pub(crate) fn add_to_webp(&self, file: &[u8]) -> Vec<u8> {
        let mut filter = Filter::new(MetadataPolicy::Keep);
        let (mut metadata, texts) = self.read(&mut filter);
        copy_texts(&texts, &mut metadata.xmp);
        metadata.xmp.add_missing("exif:UserComment", &comments(&texts).collect::<Vec<_>>());
        let profile = metadata.profile.filter(|profile| matches_colour_space(profile, false));
        let exif = metadata.exif.to_bytes();
        let xmp = metadata.xmp.to_bytes(&mut filter);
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

    /// Returns the colour space of the samples, if it is known and is not sRGB. The chunks then no longer
    /// declare it, so the caller must convert the samples.
    pub fn take_rgb_space(&mut self) -> Option<RgbSpace> {
        let mut filter = Filter::new(MetadataPolicy::Keep);
        let mut exif = Exif::default();
        exif.read(find(&self.identifying, b"eXIf").unwrap_or_default(), &mut filter);
        let space = match self.profile(&mut filter).or_else(|| self.cicp_profile()) {
            Some(profile) => RgbSpace::from_profile(&profile)?,
            None if exif.is_adobe_rgb() => RgbSpace::adobe(),
            None => return None,
        };
        if space.is_srgb() {
            return None;
        }
        self.colour = retained(&self.colour, |kind| kind == b"pHYs");
        self.identifying = retained(&self.identifying, |kind| kind != b"eXIf");
        exif.remove_colour_space();
        if let Some(exif) = exif.to_bytes() {
            write(*b"eXIf", &mut self.identifying, |out| out.extend(exif));
        }
        Some(space)
    }

    /// Returns a profile for the codes in a PNG's `cICP` chunk, unless they mean HDR or a narrow range.
    fn cicp_profile(&self) -> Option<Vec<u8>> {
        let &[primaries, transfer, _, 1] = find(&self.colour, b"cICP")? else { return None };
        let cicp = Cicp::new(primaries.into(), transfer.into());
        if cicp.is_hdr() { None } else { cicp.icc_profile() }
    }

    /// Inflates the ICC profile, and returns what `filter` allows of it.
    fn profile(&self, filter: &mut Filter) -> Option<Vec<u8>> {
        let content = find(&self.colour, b"iCCP")?;
        let stream = split_at_null(content).and_then(|(_, rest)| rest.get(1..));
        let mut budget = InflateBudget {
            input_bytes: DEFLATED_PROFILE_BYTES_MAX,
            output_bytes: inflated_profile_bytes(content),
        };
        let Some(profile) = stream.and_then(|stream| inflate(stream, &mut budget)) else {
            filter.report(Loss::ColourProfile);
            return None;
        };
        filter_profile(&profile, filter)
    }

    /// Parses the chunks, and returns what `filter` allows.
    fn read(&self, filter: &mut Filter) -> (FilteredMetadata, Vec<Text>) {
        let mut metadata =
            FilteredMetadata { profile: self.profile(filter), ..FilteredMetadata::default() };
        if let Some(exif) = find(&self.identifying, b"eXIf") {
            metadata.exif.read(exif, filter);
        }
        let texts = read_texts(&self.identifying, &mut metadata, filter);
        std::mem::take(&mut metadata.iptc).copy_to(&mut metadata.xmp);
        metadata.exif.remove_geometry();
        metadata.xmp.remove_geometry();
        (metadata, texts)
    }
}

/// Returns the chunks of the types that `is_kept` accepts.
fn retained(chunks: &[u8], is_kept: impl Fn(&[u8; 4]) -> bool) -> Vec<u8> {
    let mut out = Vec::new();
    for chunk in ChunkIter::new(chunks).filter(|chunk| is_kept(&chunk.kind)) {
        write(chunk.kind, &mut out, |out| out.extend(chunk.content));
    }
    out
}

/// Returns the content of the first chunk of a type.
fn find<'a>(chunks: &'a [u8], kind: &[u8; 4]) -> Option<&'a [u8]> {
    ChunkIter::new(chunks).find(|chunk| chunk.kind == *kind).map(|chunk| chunk.content)
}

/// Returns the allow-listed texts. Adds the XMP, EXIF and IPTC in text chunks to `metadata`.
fn read_texts(chunks: &[u8], metadata: &mut FilteredMetadata, filter: &mut Filter) -> Vec<Text> {
    let mut texts = Vec::new();
    let mut budget = InflateBudget {
        input_bytes: DEFLATED_TEXT_BYTES_MAX,
        output_bytes: inflated_text_bytes(chunks),
    };
    let named = ChunkIter::new(chunks).filter_map(|chunk| {
        let (keyword, _) =
            split_at_null(chunk.content).filter(|(keyword, _)| keyword.len() < 80)?;
        let keyword = decode_text(keyword);
        let name = keyword.to_ascii_lowercase();
        let known = KEYWORDS.iter().find(|(known, _)| *known == name);
        let is_container = matches!(
            name.strip_prefix("raw profile type "),
            Some("exif" | "app1" | "xmp" | "iptc" | "8bim")
        );
        let is_special = matches!(name.as_str(), "xml:com.adobe.xmp" | "exif:gpslatitude");
        (known.is_some() || is_container || is_special).then_some((chunk, keyword, name, known))
    });
    for (chunk, keyword, name, known) in named.take(TEXTS_MAX) {
        let Some((language, text)) = text_content(&chunk, &mut budget) else {
            if known.is_none_or(|(_, property)| property.is_some()) {
                filter.report(Loss::Caption);
            }
            continue;
        };
        match (known, name.trim_start_matches("raw profile type ")) {
            (Some(_), _) if filter.policy == MetadataPolicy::Drop => {}
            (Some(&(_, property)), _) if filter.accepts(trim_nulls(&text)) => {
                let text = decode_text(trim_nulls(&text));
                texts.push(Text { keyword, property, language: language.to_vec(), text });
            }
            (Some((_, Some(_))), _) => filter.report(Loss::Caption),
            (Some(_), _) => {}
            (None, "xml:com.adobe.xmp") => metadata.xmp.read(&text, filter),
            (None, "xmp") => metadata.xmp.read(&raw_profile(&text), filter),
            (None, "exif" | "app1") => metadata.exif.read(&raw_profile(&text), filter),
            (None, "iptc" | "8bim") => metadata.iptc.read(&raw_profile(&text), filter),
            (None, _) if is_position(&name, &String::from_utf8_lossy(&text)) => {
                filter.report(Loss::Gps);
            }
            (None, _) => {}
        }
    }
    texts
}

/// Returns the language tag and the text of a text chunk. Subtracts inflated bytes from `budget`.
fn text_content<'a>(
    chunk: &Chunk<'a>,
    budget: &mut InflateBudget,
) -> Option<(&'a [u8], Cow<'a, [u8]>)> {
    let (_, rest) = split_at_null(chunk.content)?;
    let (is_compressed, language, text) = match (&chunk.kind, rest) {
        (b"tEXt", text) => (false, &[][..], text),
        (b"zTXt", [_, stream @ ..]) => (true, &[][..], stream),
        (b"iTXt", [flag, _, rest @ ..]) => {
            let (language, rest) = split_at_null(rest)?;
            let is_tag = language.len() <= 35 && language.is_ascii();
            (*flag != 0, if is_tag { language } else { &[] }, split_at_null(rest)?.1)
        }
        _ => return None,
    };
    Some((language, if is_compressed { inflate(text, budget)?.into() } else { text.into() }))
}

fn split_at_null(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    memchr::memchr(0, bytes).map(|at| (&bytes[..at], &bytes[at + 1..]))
}

/// Inflates a zlib stream, and subtracts both of its sizes from `budget`. Returns `None` if
/// the stream is corrupt or exceeds the budget.
fn inflate(stream: &[u8], budget: &mut InflateBudget) -> Option<Vec<u8>> {
    budget.input_bytes = budget.input_bytes.checked_sub(stream.len())?;
    let budget = &mut budget.output_bytes;
    let mut out = Vec::new();
    // Ignore the zlib header and checksum, as browsers do. The chunk has its own checksum.
    let result =
        DeflateDecoder::new(stream.get(2..)?).take(*budget as u64 + 1).read_to_end(&mut out);
    let fits = out.len() <= *budget;
    *budget = budget.saturating_sub(out.len());
    // Some writers omit the end of the stream.
    let is_valid = result.err().is_none_or(|error| error.kind() == ErrorKind::UnexpectedEof);
    (is_valid && fits).then_some(out)
}

/// Decodes an ImageMagick raw profile: the name, the size, then lines of hexadecimal digits.
fn raw_profile(text: &[u8]) -> Vec<u8> {
    let hex = text.trim_ascii_start().splitn(3, |byte| *byte == b'\n').nth(2).unwrap_or_default();
    let mut digits = hex.iter().filter_map(|digit| char::from(*digit).to_digit(16));
    std::iter::from_fn(|| Some((digits.next()? << 4 | digits.next()?) as u8)).collect()
}

/// Appends a `tEXt` chunk for plain ASCII, and an `iTXt` chunk otherwise.
fn write_text(keyword: &str, language: &[u8], text: &str, out: &mut Vec<u8>) {
    let keyword = keyword.as_bytes();
    let text = text.replace('\0', " ");
    if text.is_ascii() && language.is_empty() {
        write(*b"tEXt", out, |out| out.extend([keyword, b"\0", text.as_bytes()].concat()));
    } else {
        let content = [keyword, b"\0\0\0", language, b"\0\0", text.as_bytes()].concat();
        write(*b"iTXt", out, |out| out.extend(content));
    }
}

/// Adds the texts to `xmp`, except those that it has already.
fn copy_texts(texts: &[Text], xmp: &mut Xmp) {
    for name in KEYWORDS.iter().filter_map(|(_, property)| *property) {
        let matching = texts.iter().filter(|text| text.property == Some(name));
        let mut values: Vec<_> = matching.map(|text| text.text.clone()).collect();
        values.dedup();
        xmp.add_missing(name, &values);
    }
}

fn comments(texts: &[Text]) -> impl Iterator<Item = String> {
    let comments = texts.iter().filter(|text| text.keyword.eq_ignore_ascii_case("comment"));
    comments.map(|comment| comment.text.clone())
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
