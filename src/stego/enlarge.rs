//! Enlarges the node's own cover for clients that send none. The cover is joined with its mirror
//! image as often as the secret needs.

use bytes::Bytes;

use super::capacity::{Plan, Room};
use super::error::StegoError;
use crate::imaging::decode::{Picture, Source};
use crate::imaging::png;
use crate::limits::COVER_PIXELS_MAX;
use crate::record::Method;

/// How to hide a secret in the node's own cover.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fit {
    /// How often the cover is doubled; 0 leaves it as it is.
    pub doublings: u32,
    pub method: Method,
    pub bits: u8,
}

/// The choices to try, in this order, if the client chose neither method nor bits: a method, its
/// bits per sample, and the most pixels that the enlarged cover may have (0: do not enlarge). This
/// list is for secrets without a passphrase.
const OPEN: [(Method, u8, u64); 3] =
    [(Method::Lsb, 1, 0), (Method::Lsb, 2, 16 << 20), (Method::Lsb, 4, COVER_PIXELS_MAX)];
/// Like [`OPEN`], but for secrets with a passphrase.
const SEALED: [(Method, u8, u64); 3] = [
    (Method::Adaptive, 1, 8 << 20),
    (Method::Lsb, 2, 16 << 20),
    (Method::Lsb, 4, COVER_PIXELS_MAX),
];

/// Returns how often `cover` must be doubled for a secret and its file name, and the method and
/// bits to use. If even the largest cover is too small, `doublings` is 0.
///
/// # Errors
/// If the method does not support `bits`, or the cover's header is not valid.
pub fn fit(
    cover: &[u8],
    secret_bytes: u64,
    name: Option<&str>,
    method: Option<Method>,
    bits: Option<u8>,
    encrypted: bool,
) -> Result<Fit, StegoError> {
    let usual = Plan::new(method, bits, encrypted)?;
    let asked = [(usual.method, usual.bits.get(), COVER_PIXELS_MAX)];
    let tried = match (method, bits, encrypted) {
        (None, None, false) => &OPEN[..],
        (None, None, true) => &SEALED,
        _ => &asked,
    };
    let shape = Source::open(cover)?.upright_shape();
    // The name is stored after its length, which takes one byte.
    let needed_bytes = secret_bytes + name.map_or(0, |name| 1 + name.len() as u64);
    for &(method, bits, pixels_max) in tried {
        let plan = Plan::new(Some(method), Some(bits), encrypted)?;
        let mut doublings = 0;
        loop {
            let pixels = shape.pixels() << doublings;
            if doublings > 0 && pixels > pixels_max {
                break;
            }
            if Room::of_pixels(pixels, shape.colours, &plan).capacity_bytes() >= needed_bytes {
                return Ok(Fit { doublings, method, bits });
            }
            doublings += 1;
        }
    }
    Ok(Fit { doublings: 0, method: usual.method, bits: usual.bits.get() })
}

/// Returns how often `cover` was doubled to get the size of `picture`, or `None` if no number of
/// doublings gives that size.
///
/// # Errors
/// If the header of either picture is not valid.
pub fn doublings_between(cover: &[u8], picture: &[u8]) -> Result<Option<u32>, StegoError> {
    let (cover, picture) =
        (Source::open(cover)?.upright_shape(), Source::open(picture)?.upright_shape());
    let times = picture.pixels() / cover.pixels().max(1);
    let doublings = times.checked_ilog2().unwrap_or_default();
    Ok((sides(cover.width, cover.height, doublings) == (picture.width, picture.height))
        .then_some(doublings))
}

fn sides(width: u32, height: u32, doublings: u32) -> (u32, u32) {
    (0..doublings).fold((width, height), |(width, height), _| {
        if width <= height { (width * 2, height) } else { (width, height * 2) }
    })
}

/// Returns `cover` doubled `doublings` times, as a PNG. The same input gives the same bytes on
/// every node.
///
/// # Errors
/// If the cover cannot be decoded.
pub fn enlarged(cover: &[u8], doublings: u32) -> Result<Bytes, StegoError> {
    let mut picture = Source::open(cover)?.decode_upright()?;
    for _ in 0..doublings {
        picture = if picture.shape.width <= picture.shape.height {
            beside(&picture)
        } else {
            below(picture)
        };
    }
    Ok(png::encode(&picture))
}

/// Returns the picture with its mirror image to the right.
fn beside(picture: &Picture) -> Picture {
    let mut shape = picture.shape;
    let mut raster = Vec::with_capacity(picture.raster.len() * 2);
    for row in picture.raster.chunks_exact(shape.row_bytes()) {
        raster.extend_from_slice(row);
        row.chunks_exact(shape.pixel_bytes())
            .rev()
            .for_each(|pixel| raster.extend_from_slice(pixel));
    }
    shape.width *= 2;
    Picture { shape, raster }
}

/// Returns the picture with its mirror image below.
fn below(picture: Picture) -> Picture {
    let Picture { mut shape, mut raster } = picture;
    let (end, row_bytes) = (raster.len(), shape.row_bytes());
    raster.reserve_exact(end);
    for start in (0..end).step_by(row_bytes).rev() {
        raster.extend_from_within(start..start + row_bytes);
    }
    shape.height *= 2;
    Picture { shape, raster }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::SECRET_BYTES_MAX;
    use crate::stego::{capacity, default_cover};

    #[test]
    fn every_secret_fits_into_the_built_in_cover() {
        let cover = default_cover();
        for encrypted in [false, true] {
            for secret_bytes in [0, 1000, 90_000, 400_000, 3 << 20, 20 << 20, SECRET_BYTES_MAX] {
                let found = fit(cover, secret_bytes, None, None, None, encrypted).unwrap();
                let shape = Source::open(cover).unwrap().upright_shape();
                let plan = Plan::new(Some(found.method), Some(found.bits), encrypted).unwrap();
                let room = Room::of_pixels(shape.pixels() << found.doublings, 3, &plan);
                assert!(room.capacity_bytes() >= secret_bytes, "{secret_bytes}: {found:?}");
            }
        }
        let small = fit(cover, 1000, None, None, None, false).unwrap();
        assert_eq!(small, Fit { doublings: 0, method: Method::Lsb, bits: 1 });
        let asked = fit(cover, 90_000, None, Some(Method::Spread), None, true).unwrap();
        assert_eq!((asked.method, asked.bits), (Method::Spread, 1));
    }

    #[test]
    fn there_is_room_for_the_name_too() {
        let cover = default_cover();
        let most = capacity(cover, None, None, false).unwrap().cover.capacity_bytes;
        for (name, bits) in [(None, 1), (Some("letter.pdf"), 2)] {
            let found = fit(cover, most, name, None, None, false).unwrap();
            assert_eq!(found, Fit { doublings: 0, method: Method::Lsb, bits });
        }
    }

    #[test]
    fn a_cover_grows_by_its_mirror_image() {
        let cover = crate::imaging::synthetic::dataset(0).unwrap();
        for doublings in 0..4 {
            let larger = enlarged(&cover, doublings).unwrap();
            assert_eq!(doublings_between(&cover, &larger).unwrap(), Some(doublings));
            let (width, height) = sides(320, 240, doublings);
            let info = capacity(&larger, None, None, false).unwrap().cover;
            assert_eq!((info.width, info.height), (width, height));
        }
        let twice = Source::open(&enlarged(&cover, 2).unwrap()).unwrap().decode().unwrap();
        let pixel = |x: usize, y: usize| &twice.raster[(y * 640 + x) * 3..][..3];
        assert_eq!(pixel(3, 5), pixel(636, 474));
        assert_eq!(
            doublings_between(&cover, &crate::imaging::synthetic::dataset(1).unwrap()).unwrap(),
            None
        );
    }
}
