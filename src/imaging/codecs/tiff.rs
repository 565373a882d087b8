//! Decodes the first page of a TIFF.
//!
//! The `tiff` crate parses the tags and decompresses strips and tiles. It rejects palettes and
//! mishandles extra samples. So [`Source`] presents every file as grey with extra channels, and
//! this module interprets the samples (TIFF 6.0).

use std::io::{self, Cursor, Read, Seek, SeekFrom};

use stegcluster_types::Digest;
use tiff::TiffError;
use tiff::decoder::{ChunkType, Decoder, Limits};
use tiff::tags::{IfdPointer, Tag};

use super::tiff_samples::{Levels, NumberKind, SampleType, Statistics};
use super::{Header, jpeg};
use crate::ImageError;
use crate::colour::{self, YuvMatrix};
use crate::format::{CAMERA_RAW, FileFormat};
use crate::loss::Loss;
use crate::metadata::lab_to_srgb;
use crate::raster::Shape;

const FORMAT: FileFormat = FileFormat::Tiff;

const TAG_SUB_IFDS: u16 = 330;
const TAG_INK_SET: u16 = 332;
const TAG_YCBCR_COEFFICIENTS: u16 = 529;
const TAG_REFERENCE_BLACK_WHITE: u16 = 532;
const TAG_XMP: u16 = 700;
const TAG_ICC_PROFILE: u16 = 34675;
const TAG_DNG_VERSION: u16 = 50706;
/// The text tags of a BigTIFF that become EXIF data: description, artist and copyright.
const TEXT_TAGS: [u16; 3] = [270, 315, 33432];

const COMPRESSION_JPEG: u64 = 7;
const COMPRESSION_ZSTD: u64 = 50000;
const COMPRESSION_WEBP: u64 = 50001;
/// The usual kinds of compression that the `tiff` crate cannot decode, but libtiff can.
const CONVERTIBLE_COMPRESSIONS: [(u64, &str); 6] = [
    (2, "CCITT RLE"),
    (3, "CCITT Group 3"),
    (6, "old-style JPEG"),
    (34661, "JBIG"),
    (34887, "LERC"),
    (34925, "LZMA"),
];
/// Those for which we know no converter.
const RARE_COMPRESSIONS: [(u64, &str); 3] =
    [(34712, "JPEG 2000"), (34933, "PNG"), (50002, "JPEG XL")];
const CONVERT_SECOND_IMAGE: &str = "convert 'FILE[1]' -auto-orient out.png";
/// The photometric interpretations of sensor data: colour filter array and linear RAW.
const PHOTOMETRIC_RAW: [u16; 2] = [32803, 34892];
/// The most directories that are searched for pages. A chain of directories may be a loop.
const DIRECTORIES_MAX: usize = 64;

pub(super) fn read_header(file: &[u8]) -> Result<Header, ImageError> {
    let mut page = Page::open(file)?;
    let (width, height) = page.decoder.chunk_dimensions();
    let mut working_bytes = page.chunk_bytes()? as u64;
    if page.is_jpeg {
        // The coefficients and the samples of one chunk, and copies of its data.
        let padded = (u64::from(width) + 31) * (u64::from(height.min(page.chunk_rows())) + 31);
        working_bytes += padded * 3 * page.samples as u64 + 3 * file.len() as u64;
    }
    match page.number(Tag::Compression) {
        Some(COMPRESSION_ZSTD) => working_bytes += page.zstd_window_bytes(file),
        // The decoder's own planes, its output, and a copy of the chunk's data.
        Some(COMPRESSION_WEBP) => working_bytes = 4 * working_bytes + file.len() as u64,
        _ => {}
    }
    let mut header = Header::new(page.shape, working_bytes + file.len() as u64 / 4);
    header.is_lossy = page.is_jpeg;
    header.coded_sha256 = page.coded_digest(file);
    header.orientation =
        page.number(Tag::Orientation).and_then(|tag| u8::try_from(tag).ok()).unwrap_or(1);
    let sizes = page.unlabelled_sizes();
    let first = [page.shape.width, page.shape.height];
    let has_pages = sizes.iter().any(|&size| !super::is_reduced_version(size, first));
    let has_large_images = sizes.iter().flatten().any(|&side| side > super::THUMBNAIL_SIDE_MAX);
    header.note(Loss::Frames, has_pages);
    header.note(Loss::Pyramid, has_large_images && !has_pages);
    header.metadata.icc_profile = page.bytes(TAG_ICC_PROFILE);
    header.metadata.xmp = page.bytes(TAG_XMP);
    header.metadata.exif = page.exif();
    header.note(Loss::Hdr, page.sample.kind == NumberKind::Float);
    if matches!(page.model, Model::Lab { .. }) {
        header.losses.push(Loss::Lab);
        header.metadata.icc_profile = None;
    }
    if page.model == Model::Cmyk {
        header.losses.push(Loss::Cmyk);
        let profile = header.metadata.icc_profile.take();
        header.working_bytes +=
            page.shape.pixels() + colour::cmyk_working_bytes(profile.as_deref());
    }
    Ok(header)
}

pub(super) fn decode(file: &[u8]) -> Result<Vec<u8>, ImageError> {
    let mut page = Page::open(file)?;
    let shape = page.shape;
    let profile = page.bytes(TAG_ICC_PROFILE);
    if page.is_jpeg {
        page.check_jpeg_chunks(file)?;
    }
    let mut raster = page.read_samples()?;
    let pixels = raster.chunks_exact_mut(shape.pixel_bytes());
    match &page.model {
        Model::Grey | Model::Rgb | Model::Palette(_) => {}
        Model::InvertedGrey => {
            let greys = pixels.flat_map(|pixel| &mut pixel[..shape.sample_bytes.into()]);
            greys.for_each(|byte| *byte = !*byte);
        }
        Model::YCbCr => pixels.for_each(|pixel| {
            let value = |index: usize, zero: f32| (f32::from(pixel[index]) - zero) / 255.0;
            let rgb = YuvMatrix::BT_601.to_rgb(value(0, 0.0), value(1, 128.0), value(2, 128.0));
            (0..3).for_each(|index| colour::store(pixel, index, 1, rgb[index]));
        }),
        Model::Lab { is_signed } => pixels.for_each(|pixel| {
            let zero = if *is_signed { 0 } else { 128 };
            let axis = |index: usize| f32::from(pixel[index].wrapping_sub(zero).cast_signed());
            let rgb = lab_to_srgb([f32::from(pixel[0]) * 100.0 / 255.0, axis(1), axis(2)]);
            (0..3).for_each(|index| colour::store(pixel, index, 1, rgb[index]));
        }),
        Model::Cmyk => {
            if page.is_premultiplied {
                colour::unpremultiply(&mut raster, Shape { colours: 4, ..shape });
            }
            colour::cmyk_to_srgb(&mut raster, shape.alpha, profile.as_deref())
                .map_err(|error| unsupported(format!("CMYK profile: {error}")))?;
            return Ok(raster);
        }
    }
    if page.is_premultiplied {
        colour::unpremultiply(&mut raster, shape);
    }
    Ok(raster)
}

/// The meaning of the colour samples.
#[derive(PartialEq, Eq)]
enum Model {
    Grey,
    InvertedGrey,
    Rgb,
    Palette(Vec<[u8; 3]>),
    Cmyk,
    YCbCr,
    /// In CIELab, a* and b* are signed. ICCLab adds 128 to them.
    Lab {
        is_signed: bool,
    },
}

impl Model {
    /// Returns the number of colour samples in a stored pixel.
    fn samples(&self) -> usize {
        match self {
            Self::Grey | Self::InvertedGrey | Self::Palette(_) => 1,
            Self::Rgb | Self::YCbCr | Self::Lab { .. } => 3,
            Self::Cmyk => 4,
        }
    }
}

/// The first image of a file. A chunk is a strip or a tile.
struct Page<'a> {
    decoder: Decoder<Source<'a>>,
    shape: Shape,
    model: Model,
    /// The number of samples in a stored pixel, including extra samples.
    samples: usize,
    sample: SampleType,
    /// The index of the alpha sample in a stored pixel.
    alpha_index: Option<usize>,
    is_premultiplied: bool,
    /// True if each chunk holds only one sample of its pixels.
    is_planar: bool,
    is_jpeg: bool,
}

impl<'a> Page<'a> {
    fn open(file: &'a [u8]) -> Result<Self, ImageError> {
        let (source, photometric) =
            Source::new(file).ok_or_else(|| corrupt("its first directory is incomplete"))?;
        let decoder = Decoder::new(source).map_err(convert)?;
        // `ImageFile` checks the memory that we need, and the child's limits enforce it.
        let mut limits = Limits::default();
        limits.intermediate_buffer_size = usize::MAX;
        let mut decoder = decoder.with_limits(limits);
        let (width, height) = decoder.dimensions().map_err(convert)?;
        let mut page = Self {
            decoder,
            shape: Shape { width, height, colours: 3, alpha: false, sample_bytes: 1 },
            model: Model::Grey,
            samples: 1,
            sample: SampleType { kind: NumberKind::Unsigned, bits: 1 },
            alpha_index: None,
            is_premultiplied: false,
            is_planar: false,
            is_jpeg: false,
        };
        if PHOTOMETRIC_RAW.contains(&photometric) || page.is_camera_raw() {
            return Err(CAMERA_RAW.into());
        }
        if page.number(Tag::NewSubfileType).is_some_and(|flags| flags & 1 != 0)
            && page.decoder.more_images()
        {
            return Err(ImageError::Unsupported {
                format: FORMAT.to_string(),
                cause: "its first image is a thumbnail".to_owned(),
                command: CONVERT_SECOND_IMAGE.to_owned(),
            });
        }
        let compression = page.number(Tag::Compression);
        let is_used = |(code, _): &(u64, &str)| Some(*code) == compression;
        if let Some((_, name)) = CONVERTIBLE_COMPRESSIONS.into_iter().find(is_used) {
            return Err(unsupported(format!("{name} compression")));
        }
        if let Some((_, name)) = RARE_COMPRESSIONS.into_iter().find(is_used) {
            let cause = format!("a TIFF with {name} compression; export it with another one");
            return Err(ImageError::NotAnImage { cause });
        }
        page.shape.raster_bytes()?;
        page.read_sample_format(photometric)?;
        Ok(page)
    }

    fn read_sample_format(&mut self, photometric: u16) -> Result<(), ImageError> {
        self.samples = self.number(Tag::SamplesPerPixel).unwrap_or(1) as usize;
        self.is_planar = self.number(Tag::PlanarConfiguration) == Some(2);
        self.is_jpeg = self.number(Tag::Compression) == Some(COMPRESSION_JPEG);
        let bits = self.number(Tag::BitsPerSample).unwrap_or(1) as usize;
        let sample_format = self.number(Tag::SampleFormat).unwrap_or(1);
        self.sample = match SampleType::new(sample_format, bits) {
            Some(sample) if bits == 8 || !self.is_jpeg => sample,
            _ if sample_format > 3 => return Err(unsupported("complex or untyped samples")),
            _ => return Err(unsupported(format!("{bits} bits per sample"))),
        };
        self.model = match photometric {
            0 => Model::InvertedGrey,
            1 => Model::Grey,
            2 => Model::Rgb,
            3 => Model::Palette(self.palette().ok_or_else(|| corrupt("its palette is invalid"))?),
            5 if self
                .number(Tag::from_u16_exhaustive(TAG_INK_SET))
                .is_none_or(|inks| inks == 1) =>
            {
                Model::Cmyk
            }
            6 if self.has_plain_ycbcr() => Model::YCbCr,
            6 => return Err(unsupported("YCbCr that is subsampled, or not as JPEG defines it")),
            8 | 9 if self.sample.is_full_range() && bits >= 8 => {
                Model::Lab { is_signed: photometric == 8 }
            }
            8..=10 => return Err(unsupported("this kind of Lab colours")),
            _ => return Err(unsupported(format!("photometric interpretation {photometric}"))),
        };
        let colours = self.model.samples();
        let mut extras = self.numbers(Tag::ExtraSamples);
        if self.samples < colours + extras.len() {
            return Err(corrupt("samples are missing"));
        }
        // Viewers take an undeclared fourth sample of RGB as alpha.
        if extras.is_empty() && self.model == Model::Rgb && self.samples == 4 {
            extras.push(2);
        }
        let alpha = extras.iter().position(|kind| matches!(kind, 1 | 2));
        self.alpha_index = alpha.map(|index| self.samples - extras.len() + index);
        self.is_premultiplied = alpha.is_some_and(|index| extras[index] == 1);
        self.shape.alpha = alpha.is_some();
        self.shape.colours =
            if matches!(self.model, Model::Grey | Model::InvertedGrey) { 1 } else { 3 };
        let keeps_depth = matches!(self.model, Model::Grey | Model::InvertedGrey | Model::Rgb);
        self.shape.sample_bytes = if bits >= 16 && keeps_depth { 2 } else { 1 };
        Ok(())
    }

    /// Returns the values of an integer tag. A missing or invalid tag has none.
    fn numbers(&mut self, tag: Tag) -> Vec<u64> {
        self.decoder.find_tag_unsigned_vec(tag).ok().flatten().unwrap_or_default()
    }

    fn number(&mut self, tag: Tag) -> Option<u64> {
        self.numbers(tag).first().copied()
    }

    /// Returns the raw value of a tag. Numbers are in native byte order.
    fn bytes(&mut self, tag: u16) -> Option<Vec<u8>> {
        let mut value = tiff::tags::ValueBuffer::empty(tiff::tags::Type::BYTE);
        self.decoder.image_ifd().find_tag_buf(Tag::from_u16_exhaustive(tag), &mut value).ok()??;
        Some(value.as_bytes().to_vec())
    }

    fn palette(&mut self) -> Option<Vec<[u8; 3]>> {
        let map = self.numbers(Tag::ColorMap);
        if !self.sample.is_full_range() {
            return None;
        }
        let count = 1 << self.sample.bits;
        // Some writers store 8-bit values instead of 16-bit values.
        let shift = if map.iter().all(|&value| value < 256) { 0 } else { 8 };
        let entry = |index| [0, 1, 2].map(|colour| (map[colour * count + index] >> shift) as u8);
        (map.len() == 3 * count).then(|| (0..count).map(entry).collect())
    }

    /// Returns true for 8-bit YCbCr as JPEG defines it. Only JPEG chunks may be subsampled.
    fn has_plain_ycbcr(&mut self) -> bool {
        if self.is_jpeg && !self.is_planar {
            return true;
        }
        let mut is_default = |tag: u16, defaults: &[f64]| {
            let bytes = self.bytes(tag).unwrap_or_default();
            let numbers = bytes.as_chunks().0.as_chunks::<2>().0.iter();
            let ratios = numbers.map(|pair| pair.map(|part| f64::from(u32::from_ne_bytes(part))));
            ratios.zip(defaults).all(|([top, bottom], value)| (top / bottom - value).abs() < 0.002)
        };
        let is_plain = is_default(TAG_YCBCR_COEFFICIENTS, &[0.299, 0.587, 0.114])
            && is_default(TAG_REFERENCE_BLACK_WHITE, &[0.0, 255.0, 128.0, 255.0, 128.0, 255.0]);
        is_plain && self.sample.bits == 8 && self.numbers(Tag::ChromaSubsampling) == [1, 1]
    }

    /// Returns the directories that follow the first one.
    fn later_directories(&mut self) -> Vec<tiff::Directory> {
        let first = self.decoder.image_ifd().directory().next();
        let mut read = |pointer: Option<IfdPointer>| self.decoder.read_directory(pointer?).ok();
        std::iter::successors(read(first), |last| read(last.next())).take(DIRECTORIES_MAX).collect()
    }

    fn number_in(&mut self, directory: &tiff::Directory, tag: Tag) -> u32 {
        let value = self.decoder.read_directory_tags(directory).find_tag_unsigned(tag);
        value.ok().flatten().unwrap_or(0)
    }

    /// Returns the size of each later image that is labelled neither as reduced nor as a mask.
    fn unlabelled_sizes(&mut self) -> Vec<[u32; 2]> {
        let directories = self.later_directories();
        let size = |directory: &tiff::Directory| {
            let size = [Tag::ImageWidth, Tag::ImageLength].map(|it| self.number_in(directory, it));
            (self.number_in(directory, Tag::NewSubfileType) & 5 == 0).then_some(size)
        };
        directories.iter().filter_map(size).collect()
    }

    /// Returns true if the first image is only a preview of sensor data.
    fn is_camera_raw(&mut self) -> bool {
        let mut directories = self.later_directories();
        let children = self.numbers(Tag::from_u16_exhaustive(TAG_SUB_IFDS));
        let is_preview = self.number(Tag::NewSubfileType).is_some_and(|flags| flags & 1 != 0);
        for &offset in children.iter().take(DIRECTORIES_MAX) {
            directories.extend(self.decoder.read_directory(IfdPointer(offset)));
        }
        is_preview && !children.is_empty()
            || self.bytes(TAG_DNG_VERSION).is_some()
            || directories.iter().any(|directory| {
                let photometric = self.number_in(directory, Tag::PhotometricInterpretation);
                PHOTOMETRIC_RAW.map(u32::from).contains(&photometric)
            })
    }

    /// Returns the text tags as big-endian EXIF data. Only a BigTIFF needs this: the tags of other
    /// files already have the structure of EXIF.
    fn exif(&mut self) -> Option<Vec<u8>> {
        let texts = TEXT_TAGS.into_iter().filter_map(|tag| Some((tag, self.bytes(tag)?)));
        let texts: Vec<_> = texts.filter(|(_, text)| (1..=0xffff).contains(&text.len())).collect();
        let mut exif = [b"MM\0*\0\0\0\x08\0", &[texts.len() as u8][..]].concat();
        let mut values = Vec::new();
        let start = exif.len() + 12 * texts.len() + 4;
        for (tag, text) in &texts {
            let mut field = [0; 4];
            if let Some(inline) = field.get_mut(..text.len()) {
                inline.copy_from_slice(text);
            } else {
                field = ((start + values.len()) as u32).to_be_bytes();
                values.extend(text);
                values.resize(values.len().next_multiple_of(2), 0);
            }
            let count = (text.len() as u32).to_be_bytes();
            // Type 2 is ASCII.
            exif.extend([&tag.to_be_bytes()[..], &[0, 2], &count, &field].concat());
        }
        (!texts.is_empty()).then(|| [exif, vec![0; 4], values].concat())
    }

    /// Returns the number of rows in a full chunk.
    fn chunk_rows(&self) -> u32 {
        let rows = self.decoder.chunk_dimensions().1;
        match self.decoder.get_chunk_type() {
            ChunkType::Strip => rows.min(self.shape.height),
            ChunkType::Tile => rows,
        }
    }

    /// Returns the number of samples that a chunk holds for each pixel.
    fn chunk_samples(&self) -> usize {
        if self.is_planar { 1 } else { self.samples }
    }

    /// Returns the size of a full chunk after decompression.
    fn chunk_bytes(&self) -> Result<usize, ImageError> {
        let width = self.decoder.chunk_dimensions().0;
        let height = self.chunk_rows();
        Shape { width, height, ..self.shape }.raster_bytes()?;
        Ok(self.stored_row_bytes(width as usize) * height as usize)
    }

    /// Returns the size of a chunk's row with `width` pixels.
    fn stored_row_bytes(&self, width: usize) -> usize {
        (width * self.chunk_samples() * self.sample.bits).div_ceil(8)
    }

    /// Returns a bound for the largest window of a chunk (RFC 8878, section 3.1.1.1.2), and for the
    /// buffers beside it.
    fn zstd_window_bytes(&mut self, file: &[u8]) -> u64 {
        const SINGLE_SEGMENT: u8 = 0x20;
        const BUFFER_BYTES: u64 = 1 << 20;
        let content_bytes = self.chunk_bytes().unwrap_or_default() as u64;
        let window = |chunk: &[u8]| match *chunk {
            [_, _, _, _, flags, size, ..] if flags & SINGLE_SEGMENT == 0 => {
                (8 + u64::from(size & 7)) << (7 + (size >> 3))
            }
            _ => content_bytes,
        };
        let chunks = self.coded_chunks(file).unwrap_or_default();
        chunks.into_iter().map(window).max().unwrap_or(0) + BUFFER_BYTES
    }

    /// Returns the coded chunks, or `None` if the file is truncated.
    fn coded_chunks<'f>(&mut self, file: &'f [u8]) -> Option<Vec<&'f [u8]>> {
        let (offsets, sizes) = match self.decoder.get_chunk_type() {
            ChunkType::Strip => (Tag::StripOffsets, Tag::StripByteCounts),
            ChunkType::Tile => (Tag::TileOffsets, Tag::TileByteCounts),
        };
        let ranges = self.numbers(offsets).into_iter().zip(self.numbers(sizes));
        ranges.map(|(offset, size)| file.get(offset as usize..)?.get(..size as usize)).collect()
    }

    /// Hashes the coded chunks, and the tags that give them their meaning. Returns `None` if a
    /// chunk is missing, or if the chunks overlap so much that they exceed the file.
    fn coded_digest(&mut self, file: &[u8]) -> Option<Digest> {
        let chunks = self.coded_chunks(file)?;
        if chunks.iter().map(|chunk| chunk.len()).sum::<usize>() > file.len() {
            return None;
        }
        let (_, photometric) = Source::new(file)?;
        let SampleType { kind, bits } = self.sample;
        let is_big_endian = bits >= 16 && file.starts_with(b"MM");
        let mut numbers =
            vec![photometric.into(), is_big_endian.into(), bits as u64, self.is_planar.into()];
        if kind != NumberKind::Unsigned {
            numbers.push(kind as u64);
        }
        numbers.extend(
            [Tag::Compression, Tag::Predictor, Tag::FillOrder, Tag::SamplesPerPixel]
                .map(|tag| self.number(tag).unwrap_or(1)),
        );
        for tag in [Tag::TileWidth, Tag::TileLength, Tag::ExtraSamples, Tag::ColorMap] {
            numbers.extend(self.numbers(tag));
        }
        let layout = Digest::sha256_parts(numbers.into_iter().map(u64::to_be_bytes));
        let tables = self.bytes(Tag::JPEGTables.to_u16()).unwrap_or_default();
        Some(Digest::sha256_parts([&layout.0[..], &tables].into_iter().chain(chunks)))
    }

    /// Rejects corrupt JPEG chunks, which the library would fill with grey.
    fn check_jpeg_chunks(&mut self, file: &[u8]) -> Result<(), ImageError> {
        let tables = self.bytes(Tag::JPEGTables.to_u16()).unwrap_or_default();
        let tables = tables.strip_suffix(b"\xff\xd9").unwrap_or(b"\xff\xd8");
        let width = self.decoder.chunk_dimensions().0;
        let pixels_max = u64::from(width) * (u64::from(self.chunk_rows()) + 31);
        let truncated = || corrupt("it is truncated");
        for chunk in self.coded_chunks(file).ok_or_else(truncated)? {
            let stream = [tables, chunk.get(2..).ok_or_else(truncated)?].concat();
            if jpeg::check(FORMAT, &stream, pixels_max)?.0 != width {
                return Err(unsupported("its JPEG data has another width"));
            }
        }
        Ok(())
    }

    /// Returns the interleaved colour and alpha samples at the output's depth. Expands a palette.
    fn read_samples(&mut self) -> Result<Vec<u8>, ImageError> {
        let colours = if self.model == Model::Cmyk { 4 } else { self.shape.colours };
        let canvas = Shape { colours, ..self.shape };
        let levels = if self.sample.is_full_range() { Vec::new() } else { self.measure_levels()? };
        let mut raster = vec![0; canvas.raster_bytes()?];
        self.for_each_row(|page, row| {
            let start = row.y * canvas.row_bytes() + row.left * canvas.pixel_bytes();
            let pixels = &mut raster[start..][..row.width * canvas.pixel_bytes()];
            page.unpack_row(&row, &levels, pixels, canvas);
        })?;
        Ok(raster)
    }

    /// Decodes the image once, to find the levels of each sample of a pixel. The colours share theirs.
    fn measure_levels(&mut self) -> Result<Vec<Levels>, ImageError> {
        let mut colours = Statistics::new(self.sample);
        let mut alpha = Statistics::new(self.sample);
        self.for_each_row(|page, row| {
            let count = page.chunk_samples();
            for index in 0..row.width * count {
                let code = page.sample.code(row.stored, index);
                let left = page.sample.code(row.stored, index.checked_sub(count).unwrap_or(index));
                match row.plane + index % count {
                    sample if sample < page.model.samples() => colours.add(code, left),
                    sample if page.alpha_index == Some(sample) => alpha.add(code, left),
                    _ => {}
                }
            }
        })?;
        let statistics = |sample| if self.alpha_index == Some(sample) { &alpha } else { &colours };
        Ok((0..self.samples).map(|sample| statistics(sample).levels()).collect())
    }

    /// Decompresses all chunks, and calls `visit` with each of their rows within the image.
    fn for_each_row(&mut self, mut visit: impl FnMut(&Self, ChunkRow)) -> Result<(), ImageError> {
        let mut chunk = vec![0; self.chunk_bytes()?];
        let is_reversed = self.number(Tag::FillOrder) == Some(2) && !self.is_jpeg;
        self.decoder.inner().reverses_bits = is_reversed;
        let chunk_width = self.decoder.chunk_dimensions().0;
        let chunk_rows = self.chunk_rows();
        let across = self.shape.width.div_ceil(chunk_width);
        let per_plane = across * self.shape.height.div_ceil(chunk_rows);
        let planes = (self.samples / self.chunk_samples()) as u32;
        for index in 0..per_plane.saturating_mul(planes) {
            self.decoder.read_chunk_bytes(index, &mut chunk).map_err(convert)?;
            let plane = (index / per_plane) as usize;
            let position = index % per_plane;
            let left = position % across * chunk_width;
            let top = position / across * chunk_rows;
            let width = chunk_width.min(self.shape.width - left) as usize;
            let rows = chunk.chunks_exact(self.stored_row_bytes(width));
            for (y, stored) in (top..self.shape.height).zip(rows).take(chunk_rows as usize) {
                visit(self, ChunkRow { stored, plane, left: left as usize, y: y as usize, width });
            }
        }
        self.decoder.inner().reverses_bits = false;
        Ok(())
    }

    /// Copies one row of a chunk into its `pixels` of the raster. Samples of a full range have no
    /// `levels`.
    fn unpack_row(&self, row: &ChunkRow, levels: &[Levels], pixels: &mut [u8], canvas: Shape) {
        let count = self.chunk_samples();
        let code_max = u64::MAX >> (64 - self.sample.bits);
        // A fixed-point factor with 16 bits after the point, which maps the highest code to 65535.
        let factor = (u64::from(u16::MAX) << 16).div_ceil(code_max);
        for offset in 0..count {
            let levels = levels.get(row.plane + offset);
            let to_16_bits = |code: u64| match levels {
                Some(levels) => levels.scale(code),
                None => ((code * factor) >> 16) as u16,
            };
            let is_alpha = self.alpha_index == Some(row.plane + offset);
            let channel = match row.plane + offset {
                _ if is_alpha => usize::from(canvas.colours),
                sample if sample < self.model.samples() => sample,
                _ => continue,
            };
            for (x, pixel) in pixels.chunks_exact_mut(canvas.pixel_bytes()).enumerate() {
                let code = self.sample.code(row.stored, x * count + offset);
                match &self.model {
                    Model::Palette(palette) if !is_alpha => {
                        pixel[..3].copy_from_slice(&palette[code as usize])
                    }
                    _ if canvas.sample_bytes == 1 => pixel[channel] = (to_16_bits(code) >> 8) as u8,
                    _ => pixel[2 * channel..][..2].copy_from_slice(&to_16_bits(code).to_be_bytes()),
                }
            }
        }
    }
}

/// One row of a decompressed chunk, and its place in the image.
struct ChunkRow<'a> {
    stored: &'a [u8],
    /// The index of the chunk's first sample in a pixel.
    plane: usize,
    left: usize,
    y: usize,
    /// In pixels, without the padding of a tile.
    width: usize,
}

/// Reads a file as if its first image had the photometric interpretation BlackIsZero.
struct Source<'a> {
    file: Cursor<&'a [u8]>,
    /// The file offset of the tag's value.
    patch_offset: u64,
    /// The bytes that replace the value.
    patch: [u8; 2],
    /// True while we read chunks whose bytes begin with the lowest bit.
    reverses_bits: bool,
}

impl<'a> Source<'a> {
    /// Also returns the real photometric interpretation. Returns `None` if the file has none.
    fn new(file: &'a [u8]) -> Option<(Self, u16)> {
        let is_big_endian = file.starts_with(b"MM");
        let number = |offset: usize, size: usize| {
            let bytes = file.get(offset..)?.get(..size)?.iter();
            let push = |value: usize, &byte: &u8| value << 8 | usize::from(byte);
            Some(if is_big_endian { bytes.fold(0, push) } else { bytes.rfold(0, push) })
        };
        // BigTIFF has version 43, and wider offsets and counts.
        let (word, count_bytes) = if number(2, 2)? == 43 { (8, 8) } else { (4, 2) };
        let directory = number(word, word)?;
        let count = number(directory, count_bytes)?.min(0xffff);
        let mut entries = (0..count).map(|index| directory + count_bytes + index * (4 + 2 * word));
        let entry = entries.find(|&entry| number(entry, 2) == Some(262))?;
        // Type 4 is LONG. We need the low half of the value.
        let is_long = number(entry + 2, 2)? == 4;
        let offset = entry + 4 + word + if is_long && is_big_endian { 2 } else { 0 };
        let patch = if is_big_endian { [0, 1] } else { [1, 0] };
        let source = Self {
            file: Cursor::new(file),
            patch_offset: offset as u64,
            patch,
            reverses_bits: false,
        };
        Some((source, number(offset, 2)? as u16))
    }
}

impl Read for Source<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let start = self.file.position();
        let count = self.file.read(buffer)?;
        for (offset, byte) in (self.patch_offset..).zip(self.patch) {
            if let Some(index) = offset.checked_sub(start).filter(|&index| index < count as u64) {
                buffer[index as usize] = byte;
            }
        }
        if self.reverses_bits {
            buffer[..count].iter_mut().for_each(|byte| *byte = byte.reverse_bits());
        }
        Ok(count)
    }
}

impl Seek for Source<'_> {
    fn seek(&mut self, position: SeekFrom) -> io::Result<u64> {
        self.file.seek(position)
    }
}

fn convert(error: TiffError) -> ImageError {
    match error {
        TiffError::UnsupportedError(cause) => unsupported(cause),
        TiffError::IoError(cause) if cause.kind() == io::ErrorKind::UnexpectedEof => {
            corrupt("image data is missing")
        }
        TiffError::LimitsExceeded | TiffError::IntSizeError => unsupported(error),
        other => corrupt(other),
    }
}

fn corrupt(cause: impl ToString) -> ImageError {
    ImageError::corrupt(FORMAT, cause)
}

fn unsupported(cause: impl ToString) -> ImageError {
    ImageError::unsupported(FORMAT, cause)
}
