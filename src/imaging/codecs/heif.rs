//! Decodes the primary image of a HEIC or AVIF file. Both use the HEIF container (ISO/IEC
//! 23008-12), which `heifer-isobmff` parses.
//!
//! An image is a grid of coded frames, often a single one. The frames are decoded one at a time,
//! straight into the cropped raster.

use heifer_isobmff::boxes::{ColorInfo, Property};
use heifer_isobmff::{BoxIter, HeifFile, ItemId};
use stegcluster_types::Digest;

use super::video_frame::{Frame, MATRIX_IDENTITY, Signal, hevc_cicp};
use super::{Header, Metadata};
use crate::ImageError;
use crate::colour::{self, Cicp};
use crate::format::FileFormat;
use crate::loss::Loss;
use crate::raster::Shape;

const ALPHA_TYPES: [&str; 2] =
    ["urn:mpeg:hevc:2015:auxid:1", "urn:mpeg:mpegB:cicp:systems:auxiliary:alpha"];

pub(super) fn read_header(format: FileFormat, file: &[u8]) -> Result<Header, ImageError> {
    let container = Container::parse(format, file)?;
    let primary = container.primary_image()?;
    let heif = &container.heif;
    let tilings = [Some(&primary.colour), primary.alpha.as_ref()].into_iter().flatten();
    let frame_bytes = tilings.map(Tiling::frame_working_bytes).max().unwrap_or_default();
    let mut header = Header::new(primary.shape, frame_bytes + 2 * file.len() as u64);
    header.coded_sha256 = coded_digest(heif, &primary, file.len());
    header.orientation = primary.view.exif_orientation();
    // Lossless encoders store RGB, because the conversion to YCbCr would round.
    header.is_lossy = primary.signal.is_none_or(|signal| signal.matrix != MATRIX_IDENTITY);
    // A gain map's derived image is the same picture once more.
    let is_picture =
        |id: &ItemId| !heif.items.iter().any(|it| it.id == *id && it.item_type.0 == *b"tmap");
    let sizes = heif.top_level_image_ids().into_iter().filter(is_picture);
    let sizes = sizes.map(|id| container.properties(id).find_map(declared_size));
    let first = container.properties(heif.primary_id).find_map(declared_size);
    let is_page = |size: &Option<[u32; 2]>| {
        size.zip(first).is_none_or(|(size, first)| !super::is_reduced_version(size, first))
    };
    let has_more = sizes.filter(is_page).count() > 1;
    let are_views = has_more && has_group_of_views(file);
    header.note(Loss::Frames, has_track(file) || (has_more && !are_views));
    header.note(Loss::Views, are_views);
    header.note(Loss::Hdr, primary.cicp.is_hdr());
    let is_apple_map = |property| auxiliary_type(property).ends_with("hdrgainmap");
    let has_iso_map = heif.items.iter().any(|item| item.item_type.0 == *b"tmap");
    header.note(Loss::GainMap, has_iso_map || heif.properties.iter().any(is_apple_map));
    let icc_profile = match primary.icc_profile {
        _ if primary.cicp.is_hdr() => None,
        Some(profile) => Some(profile.to_vec()),
        None if primary.cicp == Cicp::SRGB => None,
        None => Some(
            primary
                .cicp
                .icc_profile()
                .ok_or_else(|| container.unsupported("unknown colour space"))?,
        ),
    };
    let exif = header.readable(heif.exif(heif.primary_id));
    let xmp = header.readable(heif.xmp(heif.primary_id));
    header.metadata = Metadata { icc_profile, exif, xmp };
    Ok(header)
}

/// Hashes the origin of the crop, and the coded frames. Returns `None` if a frame is missing, or if
/// the frames overlap so much that they exceed the file.
fn coded_digest(
    heif: &HeifFile<'_>,
    primary: &PrimaryImage<'_>,
    file_bytes: usize,
) -> Option<Digest> {
    let mut digest = Digest::sha256_parts(primary.view.start.map(u32::to_be_bytes));
    let mut left_bytes = file_bytes;
    for tiling in std::iter::once(&primary.colour).chain(&primary.alpha) {
        for &tile in &tiling.tiles {
            let frame = heif.item_data(tile).ok()?;
            left_bytes = left_bytes.checked_sub(frame.len())?;
            digest = Digest::sha256_parts([&digest.0, &*frame]);
        }
    }
    Some(digest)
}

pub(super) fn decode(format: FileFormat, file: &[u8]) -> Result<Vec<u8>, ImageError> {
    let container = Container::parse(format, file)?;
    let primary = container.primary_image()?;
    let mut raster = vec![0; primary.shape.raster_bytes()?];
    container.draw(&primary, &primary.colour, false, &mut raster)?;
    if let Some(alpha) = &primary.alpha {
        container.draw(&primary, alpha, true, &mut raster)?;
        if container
            .heif
            .references
            .iter()
            .any(|link| link.ref_type.0 == *b"prem" && primary.items.contains(&link.from))
        {
            colour::unpremultiply(&mut raster, primary.shape);
        }
    }
    if primary.cicp.is_hdr() {
        let mapped = primary.cicp.tone_map(&mut raster, primary.shape);
        mapped.ok_or_else(|| container.unsupported("unknown colour primaries"))?;
    }
    Ok(raster)
}

/// Returns true if the file has an image sequence.
fn has_track(file: &[u8]) -> bool {
    BoxIter::new(file).map_while(Result::ok).any(|part| part.header.box_type.0 == *b"moov")
}

/// Returns true if the file groups images as a stereo pair, as alternatives, or as a burst
/// (ISO/IEC 23008-12, section 6.8).
fn has_group_of_views(file: &[u8]) -> bool {
    /// The version and the flags, which precede the boxes in `meta`.
    const FULL_BOX_BYTES: usize = 4;
    fn content<'a>(boxes: &'a [u8], kind: &[u8; 4]) -> Option<&'a [u8]> {
        let mut parts = BoxIter::new(boxes).map_while(Result::ok);
        parts.find(|part| part.header.box_type.0 == *kind).map(|part| part.content)
    }
    let groups = content(file, b"meta").and_then(|it| content(it.get(FULL_BOX_BYTES..)?, b"grpl"));
    groups.is_some_and(|it| {
        [b"ster", b"altr", b"brst"].iter().any(|kind| content(it, kind).is_some())
    })
}

/// Everything that is needed to decode the primary image.
struct PrimaryImage<'a> {
    /// The primary item, the items that it derives from, and their first tile.
    items: Vec<ItemId>,
    colour: Tiling,
    alpha: Option<Tiling>,
    view: View,
    shape: Shape,
    /// The content of the `nclx` property, which overrides the bitstream.
    signal: Option<Signal>,
    cicp: Cicp,
    icc_profile: Option<&'a [u8]>,
}

/// The coded frames of the colour or of the alpha channel.
struct Tiling {
    /// The frames, row by row. Never empty.
    tiles: Vec<ItemId>,
    columns: usize,
    /// The width and height of each tile, in pixels.
    tile_size: (u32, u32),
    /// The width and height of the image. Tiles may extend beyond it.
    size: (u32, u32),
    coding: Coding,
}

/// The codec configuration of a frame.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Coding {
    is_av1: bool,
    /// True for more than 8 bits per sample.
    is_deep: bool,
    /// The number of samples in two pixels: 2 for grey, 3 for 4:2:0, 4 for 4:2:2, 6 for 4:4:4.
    pair_samples: u64,
}

impl Tiling {
    /// Returns the largest acceptable frame. Encoders pad frames to whole blocks.
    fn frame_pixels_max(&self) -> u64 {
        (u64::from(self.tile_size.0) + 128) * (u64::from(self.tile_size.1) + 128)
    }

    /// Returns the peak memory for decoding one frame, in bytes.
    fn frame_working_bytes(&self) -> u64 {
        let Coding { is_av1, is_deep, pair_samples } = self.coding;
        // Both decoders hold the frame twice, for filters or film grain, and some data per block.
        let sample_bytes = if is_av1 && !is_deep { 1 } else { 2 };
        self.frame_pixels_max() * (pair_samples * sample_bytes + 2)
    }
}

/// The visible rectangle of the stored image, and how to display it. The arrays hold the values
/// for the stored x and y axes.
struct View {
    start: [u32; 2],
    size: [u32; 2],
    /// True for an axis that is displayed backwards.
    is_reversed: [bool; 2],
    /// The stored axis that is displayed horizontally.
    across: usize,
}

impl View {
    /// Applies a crop, rotation or mirror property. Returns `None` for an invalid crop.
    fn apply(&mut self, property: &Property) -> Option<()> {
        match *property {
            Property::Rotation(quarter_turns) => {
                for _ in 0..quarter_turns {
                    // An anticlockwise turn moves the right edge to the top.
                    self.is_reversed[self.across] ^= true;
                    self.across ^= 1;
                }
            }
            Property::Mirror(is_vertical) => {
                let axis = if is_vertical { self.across ^ 1 } else { self.across };
                self.is_reversed[axis] ^= true;
            }
            Property::CleanAperture { width, height, horiz_offset, vert_offset } => {
                self.crop(self.across, width, horiz_offset)?;
                self.crop(self.across ^ 1, height, vert_offset)?;
            }
            _ => {}
        }
        Some(())
    }

    /// Crops one axis. `size` and the `offset` of the centre are fractions, in pixels.
    fn crop(&mut self, axis: usize, size: (u32, u32), offset: (i32, u32)) -> Option<()> {
        let size = (f64::from(size.0) / f64::from(size.1)).round();
        let spare = f64::from(self.size[axis]) - size;
        let before = (f64::from(offset.0) / f64::from(offset.1) + spare / 2.0).floor();
        (size >= 1.0 && (0.0..=spare).contains(&before)).then(|| {
            self.start[axis] += if self.is_reversed[axis] { spare - before } else { before } as u32;
            self.size[axis] = size as u32;
        })
    }

    fn exif_orientation(&self) -> u8 {
        let is_transposed = self.across == 1;
        match (is_transposed, self.is_reversed) {
            (false, [false, false]) => 1,
            (false, [true, false]) => 2,
            (false, [true, true]) => 3,
            (false, [false, true]) => 4,
            (true, [false, false]) => 5,
            (true, [false, true]) => 6,
            (true, [true, true]) => 7,
            (true, [true, false]) => 8,
        }
    }
}

struct Container<'a> {
    format: FileFormat,
    heif: HeifFile<'a>,
}

impl<'a> Container<'a> {
    fn parse(format: FileFormat, file: &'a [u8]) -> Result<Self, ImageError> {
        match HeifFile::parse(file) {
            Ok(heif) => Ok(Self { format, heif }),
            Err(_) if has_track(file) => {
                Err(ImageError::unsupported(format, "it has no still image"))
            }
            Err(error @ heifer_isobmff::Error::Unimplemented(_)) => {
                Err(ImageError::unsupported(format, error))
            }
            Err(_) if file.windows(4).take(256).any(|name| name == b"mini") => {
                Err(ImageError::unsupported(format, "it has a minimised header"))
            }
            Err(error) => Err(ImageError::corrupt(format, error)),
        }
    }

    fn corrupt(&self, cause: impl ToString) -> ImageError {
        ImageError::corrupt(self.format, cause)
    }

    fn unsupported(&self, cause: impl ToString) -> ImageError {
        ImageError::unsupported(self.format, cause)
    }

    fn kind(&self, id: ItemId) -> Result<[u8; 4], ImageError> {
        Ok(self.heif.item(id).map_err(|error| self.corrupt(error))?.item_type.0)
    }

    fn properties(&self, id: ItemId) -> impl Iterator<Item = &Property> {
        self.heif.item_properties(id).into_iter().flatten()
    }

    fn primary_image(&self) -> Result<PrimaryImage<'_>, ImageError> {
        if !self.heif.referenced_items(self.heif.primary_id, b"thmb").is_empty() {
            return Err(self.unsupported("its primary image is a thumbnail"));
        }
        // An identity item only adds transforms to its source.
        let mut items = vec![self.heif.primary_id];
        let mut source = self.heif.primary_id;
        while self.kind(source)? == *b"iden" {
            source = match self.heif.referenced_items(source, b"dimg") {
                &[next] if items.len() < 8 => next,
                _ => return Err(self.corrupt("a derived image has no source")),
            };
            items.push(source);
        }
        let colour = self.tiling(source)?;
        let mut view =
            View { start: [0; 2], size: colour.size.into(), is_reversed: [false; 2], across: 0 };
        for property in items.iter().rev().flat_map(|&id| self.properties(id)) {
            view.apply(property).ok_or_else(|| self.corrupt("its crop is invalid"))?;
        }
        let alpha = self.alpha_tiling(&items, &colour)?;
        items.push(colour.tiles[0]);
        items.iter().try_for_each(|&id| self.check_essential_properties(id))?;

        let properties = || items.iter().flat_map(|&id| self.properties(id));
        let signal = properties().find_map(nclx);
        let icc_profile = properties().find_map(|property| match property {
            Property::Color(ColorInfo::Icc(profile)) if !profile.is_empty() => Some(&profile[..]),
            _ => None,
        });
        let in_bitstream = || hevc_cicp(self.heif.hevc_config(colour.tiles[0]).ok()??);
        let cicp = signal.map(|signal| signal.cicp).or_else(in_bitstream).unwrap_or(Cicp::SRGB);
        // Grey samples are expanded to RGB if their profile is for RGB.
        let has_rgb_profile =
            icc_profile.map_or(cicp != Cicp::SRGB, |profile| profile.get(16..20) == Some(b"RGB "));
        let shape = Shape {
            width: view.size[0],
            height: view.size[1],
            colours: if colour.coding.pair_samples == 2 && !has_rgb_profile { 1 } else { 3 },
            alpha: alpha.is_some(),
            sample_bytes: 1 + u8::from(colour.coding.is_deep),
        };
        Ok(PrimaryImage { items, colour, alpha, view, shape, signal, cicp, icc_profile })
    }

    /// Rejects an item that must not be displayed without a property that we do not implement.
    fn check_essential_properties(&self, id: ItemId) -> Result<(), ImageError> {
        let item = self.heif.item(id).map_err(|error| self.corrupt(error))?;
        for link in item.properties.iter().filter(|link| link.essential) {
            let property = self.heif.properties.get(usize::from(link.index).wrapping_sub(1));
            let Some(Property::Unknown(name, content)) = property else { continue };
            match (&name.0, &content[..]) {
                // The default operating point, and no particular layer.
                (b"a1op", [0]) | (b"lsel", [0xff, 0xff]) => {}
                (b"av1C" | b"a1lx" | b"pasp" | b"clli" | b"mdcv" | b"colr", _) => {}
                _ => return Err(self.unsupported(format!("it needs the property `{name}`"))),
            }
        }
        Ok(())
    }

    fn tiling(&self, id: ItemId) -> Result<Tiling, ImageError> {
        if self.kind(id)? != *b"grid" {
            let (coding, size) = self.describe_frame(id)?;
            return Ok(Tiling { tiles: vec![id], columns: 1, tile_size: size, size, coding });
        }
        let grid = self.heif.grid(id).map_err(|error| self.corrupt(error))?;
        let tiles = self.heif.referenced_items(id, b"dimg").to_vec();
        if tiles.len() != usize::from(grid.rows) * usize::from(grid.columns) {
            return Err(self.corrupt("tiles are missing"));
        }
        self.grid(tiles, grid.columns.into(), (grid.output_width, grid.output_height))
    }

    /// Checks that `tiles` are alike and cover an image of `size` pixels.
    fn grid(
        &self,
        tiles: Vec<ItemId>,
        columns: usize,
        size: (u32, u32),
    ) -> Result<Tiling, ImageError> {
        let first = tiles.first().ok_or_else(|| self.corrupt("tiles are missing"))?;
        let (coding, tile_size) = self.describe_frame(*first)?;
        for &tile in &tiles {
            let is_transform = |property: &Property| {
                matches!(
                    property,
                    Property::Rotation(1..) | Property::Mirror(_) | Property::CleanAperture { .. }
                )
            };
            if self.describe_frame(tile)? != (coding, tile_size)
                || self.properties(tile).any(is_transform)
            {
                return Err(self.unsupported("its tiles differ or are transformed"));
            }
        }
        let covers =
            |count: usize, tile: u32, side: u32| count as u64 * u64::from(tile) >= u64::from(side);
        if !covers(columns, tile_size.0, size.0)
            || !covers(tiles.len() / columns, tile_size.1, size.1)
        {
            return Err(self.corrupt("its tiles do not cover the image"));
        }
        Ok(Tiling { tiles, columns, tile_size, size, coding })
    }

    /// Returns the configuration of a coded item, and its width and height.
    fn describe_frame(&self, id: ItemId) -> Result<(Coding, (u32, u32)), ImageError> {
        let kind = self.kind(id)?;
        if !matches!(&kind, b"hvc1" | b"av01") {
            return Err(
                self.unsupported(format!("its image has the type `{}`", kind.escape_ascii()))
            );
        }
        let coding = self.properties(id).find_map(|property| match property {
            Property::HevcConfig(config) => Some(Coding {
                is_av1: false,
                is_deep: config.bit_depth_luma.max(config.bit_depth_chroma) > 8,
                pair_samples: [2, 3, 4, 6][usize::from(config.chroma_format & 3)],
            }),
            Property::Unknown(name, content) if name.0 == *b"av1C" => {
                // The bits: tier, high depth, 12 bits, grey, halved width, halved height.
                let flags = usize::from(*content.get(2)?);
                let pair_samples = if flags & 0x10 != 0 { 2 } else { [6, 4, 4, 3][flags >> 2 & 3] };
                Some(Coding { is_av1: true, is_deep: flags & 0x40 != 0, pair_samples })
            }
            _ => None,
        });
        let size = self.heif.image_size(id).ok().flatten();
        let (coding, (width, height)) =
            coding.zip(size).ok_or_else(|| self.corrupt("a property is missing"))?;
        Shape { width, height, colours: 1, alpha: false, sample_bytes: 1 }.raster_bytes()?;
        Ok((coding, (width, height)))
    }

    /// Finds the alpha channel. It belongs to one of `items`, or in pieces to each tile.
    fn alpha_tiling(
        &self,
        items: &[ItemId],
        colour: &Tiling,
    ) -> Result<Option<Tiling>, ImageError> {
        let is_alpha = |property| ALPHA_TYPES.contains(&auxiliary_type(property));
        let alpha_of = |&id: &ItemId| {
            let mut auxiliary = self.heif.referencing_items(id, b"auxl").into_iter();
            auxiliary.find(|&id| self.properties(id).any(is_alpha))
        };
        let alpha = match items.iter().find_map(alpha_of) {
            Some(id) => self.tiling(id)?,
            None => match colour.tiles.iter().filter_map(alpha_of).collect::<Vec<_>>() {
                tiles if tiles.is_empty() => return Ok(None),
                tiles if tiles.len() < colour.tiles.len() => {
                    return Err(self.unsupported("only some tiles have alpha"));
                }
                tiles => self.grid(tiles, colour.columns, colour.size)?,
            },
        };
        if alpha.size != colour.size {
            return Err(self.unsupported("its alpha channel has another size"));
        }
        Ok(Some(alpha))
    }

    fn decode_frame(&self, id: ItemId, tiling: &Tiling) -> Result<Frame, ImageError> {
        let frame = if tiling.coding.is_av1 {
            let data = self.heif.item_data(id).map_err(|error| self.corrupt(error))?;
            Frame::from_av1(data.into_owned(), tiling.frame_pixels_max())?
        } else {
            let stream = self.heif.hevc_bitstream(id).map_err(|error| self.corrupt(error))?;
            Frame::from_hevc(&stream, tiling.frame_pixels_max())?
        };
        let size = frame.size();
        let wanted = tiling.tile_size;
        // An HEVC frame may have padding. An AV1 frame of another size would have to be scaled.
        let is_padded = !tiling.coding.is_av1 && size.0 >= wanted.0 && size.1 >= wanted.1;
        if size != wanted && !is_padded {
            return Err(self.unsupported("a frame has another size than its header"));
        }
        Ok(frame)
    }

    /// Decodes the visible tiles into the colour channels or the alpha channel of `raster`.
    fn draw(
        &self,
        primary: &PrimaryImage,
        tiling: &Tiling,
        is_alpha: bool,
        raster: &mut [u8],
    ) -> Result<(), ImageError> {
        let PrimaryImage { shape, view, .. } = primary;
        let colours = usize::from(shape.colours);
        let channels = if is_alpha { colours..colours + 1 } else { 0..colours };
        let tile_size = [tiling.tile_size.0 as usize, tiling.tile_size.1 as usize];
        let start = view.start.map(|x| x as usize);
        let size = view.size.map(|x| x as usize);
        for (index, &id) in tiling.tiles.iter().enumerate() {
            let origin =
                [index % tiling.columns * tile_size[0], index / tiling.columns * tile_size[1]];
            let [xs, ys] = [0, 1].map(|i| {
                origin[i].max(start[i])..(origin[i] + tile_size[i]).min(start[i] + size[i])
            });
            if xs.is_empty() || ys.is_empty() {
                continue;
            }
            let frame = self.decode_frame(id, tiling)?;
            let declared = if is_alpha { None } else { primary.signal };
            let mut signal = declared.unwrap_or(frame.signal);
            if is_alpha {
                // HEIF demands the full range for alpha. Old AVIF files have a limited range.
                signal.is_full_range |= !tiling.coding.is_av1;
            } else if frame.is_grey() != (tiling.coding.pair_samples == 2) {
                return Err(self.corrupt("a frame has other channels than its header"));
            } else if declared.is_none()
                && primary.icc_profile.is_none()
                && signal.cicp != Cicp::SRGB
            {
                return Err(self.unsupported("its header lacks the colour space"));
            }
            for y in ys {
                let source = if is_alpha {
                    Some(frame.luma_row(y - origin[1], signal))
                } else {
                    frame.row(y - origin[1], signal)
                };
                let source =
                    source.ok_or_else(|| self.unsupported("unknown matrix coefficients"))?;
                let row = &mut raster[(y - start[1]) * shape.row_bytes()..][..shape.row_bytes()];
                let row = row[(xs.start - start[0]) * shape.pixel_bytes()..]
                    .chunks_exact_mut(shape.pixel_bytes());
                for (pixel, rgb) in row.zip(&source[xs.start - origin[0]..xs.end - origin[0]]) {
                    for (channel, &value) in channels.clone().zip(rgb) {
                        colour::store(pixel, channel, shape.sample_bytes, value);
                    }
                }
            }
        }
        Ok(())
    }
}

fn declared_size(property: &Property) -> Option<[u32; 2]> {
    let &Property::ImageSize { width, height } = property else { return None };
    Some([width, height])
}

/// Returns the URN in an `auxC` property, and an empty string for any other property.
fn auxiliary_type(property: &Property) -> &str {
    if let Property::AuxiliaryType(urn) = property { urn } else { "" }
}

fn nclx(property: &Property) -> Option<Signal> {
    let &Property::Color(ColorInfo::Nclx { primaries, transfer, matrix, full_range }) = property
    else {
        return None;
    };
    Some(Signal { cicp: Cicp::new(primaries, transfer), matrix, is_full_range: full_range })
}
