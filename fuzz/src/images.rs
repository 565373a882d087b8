//! Fuzzes image decoding and PNG encoding.

use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::{CoverFile, Image, ImageFile, RowReader, Shape};
use stegcluster_imaging::jpeg;
use stegcluster_imaging::metadata::MetadataPolicy;
use stegcluster_imaging::png::DeflatedTail;
use stegcluster_stego::{Codec, EmbedParams};
use stegcluster_types::{Method, OutputFormat};

/// Larger images are not decoded, because that takes long and finds no further bugs.
pub(crate) const PIXELS_MAX: u32 = 1 << 18;

/// Decodes arbitrary bytes as an image. Full and row-wise decoding must agree, and an embedded
/// secret must be extractable.
pub fn decode(file: &[u8]) {
    let Ok(source) = ImageFile::open(file) else { return };
    let shape = source.shape();
    let upright = source.upright_shape();
    if shape.width.saturating_mul(shape.height) > PIXELS_MAX {
        return;
    }
    let whole = source.decode();
    let digest = ImageFile::open(file).and_then(ImageFile::pixel_digest);
    assert!(digest.is_ok() || whole.is_err());
    let mut reader = RowReader::open(file).expect("it was opened before");
    let half = reader.rows(shape.height / 2).map(<[u8]>::to_vec);
    let all = reader.rows(shape.height).map(<[u8]>::to_vec);
    if let Ok(whole) = &whole {
        assert_eq!(all.as_ref(), Ok(&whole.raster));
        let end = (shape.height / 2) as usize * shape.row_bytes();
        assert_eq!(half.as_deref(), Ok(&whole.raster[..end]));
    }
    // The image may contain a payload by chance.
    drop(Codec::new(CoverCache::new(0)).extract(file, None));

    let secret = b"something";
    let params = EmbedParams {
        cover: CoverFile::new(file),
        secret,
        passphrase: None,
        method: Some(Method::Lsb),
        format: OutputFormat::Auto,
        bits: Some(1),
        seed: b"seed",
        metadata: MetadataPolicy::Keep,
        is_common: false,
        name: None,
    };
    let in_jpeg = EmbedParams { method: Some(Method::Jpeg), bits: None, ..params };
    if let Ok(stego) = Codec::new(CoverCache::new(0)).embed(&in_jpeg) {
        assert_eq!(extract(&stego.file), secret);
    }
    let Ok(stego) = Codec::new(CoverCache::new(0)).embed(&params) else { return };
    assert!(whole.is_ok());
    let stego = stego.file;
    assert_eq!(extract(&stego), secret);
    // Preserved metadata must not rotate the image a second time.
    let again = ImageFile::open(&stego).expect("we wrote it");
    assert_eq!((again.shape(), again.upright_shape()), (upright, upright));
}

fn extract(stego: &[u8]) -> Vec<u8> {
    Codec::new(CoverCache::new(0)).extract(stego, None).expect("we embedded a secret").bytes
}

/// Decodes the luma of arbitrary bytes as a JPEG. The result must be a complete 8-bit grey image
/// within the limit, even if the file is corrupt.
pub fn jpeg_luma(file: &[u8]) {
    drop(jpeg::decode_planes(file, PIXELS_MAX.into()));
    let Ok((luma, _skipped_error)) = jpeg::decode_luma(file, PIXELS_MAX.into()) else { return };
    let pixels = u64::from(luma.shape.width) * u64::from(luma.shape.height);
    assert!(pixels <= PIXELS_MAX.into());
    assert_eq!(luma.shape.pixel_bytes(), 1);
    assert_eq!(luma.raster.len() as u64, pixels);
}

/// Encodes arbitrary top rows and a tail with our own coder. The PNG must decode to the same
/// samples.
pub fn png_tail(input: &[u8]) {
    let Some((&[width, height, kind, count], samples)) = input.split_first_chunk() else {
        return;
    };
    let wide = kind & 8 != 0;
    let shape = Shape {
        width: (u32::from(width) + 1) * if wide { 16 } else { 1 },
        height: u32::from(height) + 1,
        colours: if kind & 1 == 0 { 3 } else { 1 },
        alpha: kind & 2 != 0,
        sample_bytes: if kind & 4 == 0 { 1 } else { 2 },
    };
    let row_bytes = shape.row_bytes();
    // The second half of the input is for the top rows. Both halves are repeated as needed.
    let (own, other) = samples.split_at(samples.len() / 2);
    let filled = |from: &[u8], bytes: usize| -> Vec<u8> {
        let from = if from.is_empty() { &[0] } else { from };
        from.iter().copied().cycle().take(bytes).collect()
    };
    let raster = filled(own, row_bytes * shape.height as usize);
    let rows = u32::from(count) % (shape.height + 1);
    let top = filled(other, rows as usize * row_bytes);

    let mut image = Image { shape, raster };
    let file = DeflatedTail::new(&image, rows).encode(&[&top], []);
    image.raster[..top.len()].copy_from_slice(&top);
    assert_eq!(ImageFile::open(&file).and_then(ImageFile::decode), Ok(image));
}
