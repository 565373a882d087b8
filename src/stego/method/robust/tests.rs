//! Tests robust secrets with real encoders. Most use the well-known key, which needs no Argon2.

use stegcluster_fixtures::images::noise;
use stegcluster_imaging::cache::CoverCache;
use stegcluster_imaging::decode::{CoverFile, Orientation, apply_orientation};
use stegcluster_imaging::loss::Loss;
use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
use stegcluster_imaging::metadata::{ImageMetadata, MetadataPolicy};
use stegcluster_imaging::{jpeg, png};

use super::*;
use crate::{Codec, default_cover};

const PHOTO: &[u8] = include_bytes!("../../../../assets/dandelions.jpg");

fn params<'a>(cover: &'a [u8], secret: &'a [u8]) -> EmbedParams<'a> {
    EmbedParams {
        cover: CoverFile::new(cover),
        secret,
        name: None,
        passphrase: None,
        method: None,
        format: OutputFormat::Auto,
        bits: None,
        seed: b"seed",
        metadata: MetadataPolicy::Drop,
        is_common: false,
    }
}

fn embed(cover: &[u8], secret: &[u8]) -> Result<StegoImage> {
    embed_with_key(&params(cover, secret), MasterKey::well_known)
}

fn read(image: &Image) -> Result<Vec<u8>> {
    let (packed, flags) = search(&luma(image, None), &MasterKey::well_known())?;
    Ok(compress::unpack(packed, flags, &mut |_| true)?.bytes)
}

fn decode(file: &[u8]) -> Image {
    ImageFile::open(file).unwrap().decode_upright().unwrap()
}

fn grey(plane: &Plane) -> Image {
    let shape = Shape::grey(plane.size.width as u32, plane.size.height as u32);
    Image { shape, raster: plane.values.iter().map(|value| value.round() as u8).collect() }
}

fn scaled(image: &Image, width: usize, height: usize) -> Plane {
    Plane::resampled(&luma(image, None).raster, Size::of(&image.shape), Size { width, height })
}

/// Scales the luma of `image` to `width`, and compresses it.
fn send(image: &Image, width: usize, format: LossyFormat, quality: u8) -> Image {
    let height = width * image.shape.height as usize / image.shape.width as usize;
    let small = grey(&scaled(image, width, height));
    decode(&LossyEncoder { format, quality }.encode(&small, &ImageMetadata::default()).unwrap())
}

#[test]
fn cover_with_a_secret_gets_a_warning() {
    let overwritten = EmbedWarning::Risk(crate::Risk::OverwrittenSecret);
    let robust = embed(PHOTO, b"old").unwrap();
    assert!(!robust.warnings.contains(&overwritten));
    let ordinary = Codec::new(CoverCache::new(0)).embed(&params(PHOTO, b"old")).unwrap();
    for old in [robust, ordinary] {
        assert!(embed(&old.file, b"new").unwrap().warnings.contains(&overwritten));
    }
}

#[test]
fn reply_that_would_leave_a_robust_secret_readable_is_refused() {
    let passphrase = |text: &str| Passphrase::new(text.to_owned()).unwrap();
    let same = passphrase("ladder violet oyster mango quartz");
    let old = embed_robust(&EmbedParams { passphrase: Some(&same), ..params(PHOTO, b"old") });
    let received = send(&decode(&old.unwrap().file), 800, LossyFormat::Jpeg, 80);
    let as_jpeg = jpeg::compress(&received, 90).unwrap().file;
    let as_png = png::encode(&received);
    let story =
        png::encode(&screen(&scaled(&received, 800, 450), [800, 1400], [0, 470], |_, _| 0.0));
    // In place of JFIF, this segment declares RGB.
    let mut as_rgb = jpeg::compress(&decode(default_cover()), 90).unwrap().file;
    as_rgb.splice(2..20, *b"\xFF\xEE\0\x0EAdobe\0\x64\0\0\0\0\0");
    let reply = |cover, format, passphrase| EmbedParams {
        passphrase: Some(passphrase),
        format,
        ..params(cover, b"new")
    };
    let codec = Codec::new(CoverCache::new(0));
    let capitalised = passphrase("Ladder violet oyster mango quartz");
    for result in [
        codec.embed(&reply(&as_jpeg, OutputFormat::Jpeg, &same)),
        codec.embed(&reply(&as_jpeg, OutputFormat::Png, &same)),
        codec.embed(&reply(&as_png, OutputFormat::Jpeg, &capitalised)),
        embed_robust(&reply(&as_jpeg, OutputFormat::Jpeg, &capitalised)),
        embed_robust(&reply(&story, OutputFormat::Jpeg, &same)),
    ] {
        assert_eq!(result.err(), Some(StegoError::CoverHasRobustSecret));
    }
    let other = passphrase("quartz mango oyster violet ladder");
    codec.embed(&reply(&as_jpeg, OutputFormat::Jpeg, &other)).unwrap();
    codec.embed(&reply(&as_rgb, OutputFormat::Jpeg, &same)).unwrap();
}

#[test]
fn a_kilobyte_survives_two_messengers() {
    let secret = noise(1, 1024);
    let stego = embed(PHOTO, &secret).unwrap();
    let image = decode(&stego.file);
    assert_eq!(image.shape, decode(PHOTO).shape);
    let first = send(&image, 1280, LossyFormat::Jpeg, 60);
    let second = send(&first, 1080, LossyFormat::WebP, 75);
    for received in [image, first, second] {
        assert_eq!(read(&received).as_ref(), Ok(&secret));
    }
    let psnr_db = psnr_db(PHOTO, &stego.file);
    assert!(psnr_db > 38.0, "{psnr_db}");
}

fn psnr_db(cover: &[u8], stego: &[u8]) -> f64 {
    let changes = crate::changes(ImageFile::open(cover).unwrap(), ImageFile::open(stego).unwrap());
    changes.unwrap().unwrap().psnr_db.unwrap()
}

#[test]
fn orientation_shift_and_tone_curve_do_not_matter() {
    let secret = noise(2, 100);
    let image = decode(&embed(default_cover(), &secret).unwrap().file);
    for exif in 2..=8 {
        let turned = apply_orientation(image.clone(), Orientation::from_exif(exif).unwrap());
        assert_eq!(read(&turned).as_ref(), Ok(&secret), "orientation {exif}");
    }
    let large = scaled(&image, 1024, 1024);
    let shifted = Plane::from_fn(large.size, |x, y| large.mirrored(x as isize + 1, y as isize));
    assert_eq!(read(&grey(&shifted)).as_ref(), Ok(&secret));
    let toned = large.map(|luma| 10.0 + 230.0 * (luma.max(0.0) / 255.0).powf(1.15));
    assert_eq!(read(&grey(&toned)).as_ref(), Ok(&secret));
}

/// Returns a screen of `size` that shows `photo` from the pixel `corner` on.
fn screen(
    photo: &Plane,
    size: [usize; 2],
    corner: [usize; 2],
    bars: fn(usize, usize) -> f32,
) -> Image {
    let [width, height] = size;
    let plane = Plane::from_fn(Size { width, height }, |x, y| {
        let column = x.wrapping_sub(corner[0]);
        let row = y.wrapping_sub(corner[1]);
        let is_photo = column < photo.size.width && row < photo.size.height;
        if is_photo { photo.get(column, row) } else { bars(x, y) }
    });
    send(&grey(&plane), width, LossyFormat::Jpeg, 80)
}

#[test]
fn a_photo_is_found_between_plain_bars() {
    let secret = noise(5, 100);
    let photo = scaled(&decode(&embed(default_cover(), &secret).unwrap().file), 540, 540);
    let with_clock =
        |x, y| if (20..40).contains(&y) && x < 100 && x % 5 == 0 { 255.0 } else { 0.0 };
    for (name, screen) in [
        ("story", screen(&photo, [540, 960], [0, 210], |_, _| 0.0)),
        ("gradient", screen(&photo, [540, 960], [0, 163], |_, y| 40.0 + y as f32 / 8.0)),
        ("landscape", screen(&photo, [960, 540], [211, 0], |_, _| 255.0)),
        ("frame", screen(&photo, [700, 640], [51, 37], |_, y| 30.0 + y as f32 / 4.0)),
        ("thin frame", screen(&photo, [550, 550], [5, 5], |_, _| 255.0)),
        ("screenshot", screen(&photo, [540, 1100], [0, 301], with_clock)),
    ] {
        assert_eq!(read(&screen).as_ref(), Ok(&secret), "{name}");
    }
}

#[test]
fn a_plain_image_and_a_whole_photo_have_no_bars() {
    for (width, height) in [(1, 1), (2, 300), (300, 300)] {
        assert_eq!(bars::candidates(&grey(&Plane::zeros(Size { width, height }))), []);
    }
    assert_eq!(bars::candidates(&luma(&decode(PHOTO), None)), []);
}

#[test]
fn a_cover_in_adobe_rgb_becomes_srgb() {
    /// Exif data with only the interoperability index `R03`.
    const EXIF: &[u8] = b"\xff\xe1\0\x46Exif\0\0MM\0*\0\0\0\x08\
        \0\x01\x87\x69\0\x04\0\0\0\x01\0\0\0\x1a\0\0\0\0\
        \0\x01\xa0\x05\0\x04\0\0\0\x01\0\0\0\x2c\0\0\0\0\
        \0\x01\0\x01\0\x02\0\0\0\x04R03\0\0\0\0\0";
    let plain = jpeg::compress(&decode(default_cover()), 95).unwrap().file;
    let cover = [&plain[..2], EXIF, &plain[2..]].concat();
    let space = |file| ImageFile::open(file).unwrap().metadata().take_rgb_space();
    let mut expected = decode(&cover);
    space(&cover).unwrap().convert_to_srgb(&mut expected);

    let request = EmbedParams { metadata: MetadataPolicy::Keep, ..params(&cover, b"noon") };
    let stego = embed_with_key(&request, MasterKey::well_known).unwrap();
    assert!(stego.warnings.contains(&EmbedWarning::Loss(Loss::WideGamut)));
    assert!(space(&stego.file).is_none());
    assert!(psnr_db(&png::encode(&expected), &stego.file) > psnr_db(&cover, &stego.file));
    assert_eq!(read(&decode(&stego.file)).unwrap(), b"noon");
}

#[test]
fn a_ruined_image_gives_the_whole_secret_or_nothing() {
    let secret = noise(3, 300);
    let image = decode(&embed(default_cover(), &secret).unwrap().file);
    let results = [60, 30, 20, 15, 10, 3].map(|it| read(&send(&image, 512, LossyFormat::Jpeg, it)));
    assert!(
        results.iter().all(|it| it.as_ref() == Ok(&secret) || *it == Err(StegoError::NoPayload))
    );
    assert!(results[0].is_ok() && results[5].is_err());
    assert_eq!(read(&decode(default_cover())), Err(StegoError::NoPayload));
}

#[test]
fn a_new_secret_replaces_a_stronger_one_in_a_rotated_image() {
    let old = decode(&embed(default_cover(), &noise(4, 400)).unwrap().file);
    for exif in [1, 6] {
        let cover =
            png::encode(&apply_orientation(old.clone(), Orientation::from_exif(exif).unwrap()));
        assert_eq!(read(&decode(&embed(&cover, b"new").unwrap().file)).unwrap(), b"new");
    }
}

#[test]
fn extract_needs_only_the_passphrase_and_returns_the_latest_secret() {
    let codec = Codec::new(CoverCache::new(0));
    let passphrase = Passphrase::new("five random words are better".to_owned()).unwrap();
    let passphrase = Some(&passphrase);
    let format = OutputFormat::Jpeg;
    let request = EmbedParams { passphrase, format, ..params(default_cover(), b"old") };
    let ordinary = codec.embed(&request).unwrap().file;
    let request = EmbedParams { passphrase, name: Some("notes"), ..params(&ordinary, b"new") };
    let robust = embed_robust(&request).unwrap().file;
    for file in [png::encode(&decode(&robust)), robust] {
        let secret = codec.extract(&file, passphrase).unwrap();
        assert!(secret.bytes == b"new" && secret.name.as_deref() == Some("notes"));
        assert_eq!(codec.extract(&file, None), Err(StegoError::NoPayload));
    }
}

/// The image was scaled and compressed by ImageMagick. Never replace it: it guards the format.
#[test]
fn the_test_vector_is_extracted() {
    let file = include_bytes!("../../../../docs/vectors/robust.jpg");
    let extract = |passphrase: &str| {
        let passphrase = Passphrase::new(passphrase.to_owned()).unwrap();
        Codec::new(CoverCache::new(0)).extract(file, Some(&passphrase)).map(|secret| secret.bytes)
    };
    assert_eq!(extract("correct horse").unwrap(), b"Meet at the old mill.");
    assert_eq!(extract("wrong horse"), Err(StegoError::NoPayload));
}

#[test]
fn the_image_depends_on_the_seed_and_on_nothing_else() {
    let with_seed = |seed| {
        let request = EmbedParams { seed, ..params(default_cover(), b"secret") };
        embed_with_key(&request, MasterKey::well_known).unwrap().file
    };
    assert_eq!(with_seed(b"one"), with_seed(b"one"));
    assert_ne!(with_seed(b"one"), with_seed(b"two"));
}

#[test]
fn secrets_share_no_keystream_and_every_bit_is_authenticated() {
    let master = MasterKey::well_known();
    let head = layout::Head { band: Size { width: 8, height: 8 }, body_bytes: 49, salt: [0; 2] };
    let seal = |last: u8| {
        let bytes = [&[0_u8; 31][..], &[last]].concat().into();
        layout::seal(&master, &head, &PackedSecret { bytes, flags: PackFlags::default() })
    };
    let body = seal(0);
    assert!(body.iter().zip(seal(1)).filter(|(a, b)| *a == b).count() < 4);
    assert_eq!(layout::open(&master, &head, &body), Some((vec![0; 32], PackFlags::default())));
    assert_eq!(layout::open(&master, &layout::Head { salt: [0, 1], ..head }, &body), None);
    for bit in 0..8 * body.len() {
        let mut body = body.clone();
        body[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(layout::open(&master, &head, &body), None);
    }
}

#[test]
fn forged_heads_are_rejected() {
    let newer = layout::with_checksum(&[2, 0, 0, 0, 0, 0, 0]);
    assert_eq!(layout::Head::decode(&newer), Err(StegoError::UnsupportedVersion { version: 2 }));
    for head in [[1, 0, 0, 0, 20, 0, 0], [1, 255, 255, 255, 255, 0, 0], [1, 255, 9, 0, 17, 0, 0]] {
        read_forged([130, 120], &head, &[0, 255, 7]);
        read_forged([0, 0], &head, &[]);
    }
}

#[test]
fn unusual_covers_carry_a_secret() {
    let colour = decode(default_cover());
    let dark = grey(&scaled(&colour, 400, 300).map(|luma| luma / 2.0 - 50.0));
    let panorama = grey(&scaled(&colour, 1400, 300));
    let deep = luma(&colour, None).raster.iter().flat_map(|&it| [it, it, 200, 0]).collect();
    let deep = Image {
        shape: Shape { alpha: true, sample_bytes: 2, ..Shape::grey(512, 512) },
        raster: deep,
    };
    let coarse = jpeg::compress(&colour, 30).unwrap().file.into();
    for (i, cover) in
        [png::encode(&dark), png::encode(&panorama), png::encode(&deep), coarse].iter().enumerate()
    {
        let stego = embed(cover, b"Meet at noon.").unwrap();
        let image = decode(&stego.file);
        let received = send(&image, image.shape.width.min(1080) as usize, LossyFormat::Jpeg, 60);
        assert_eq!(read(&received).unwrap(), b"Meet at noon.", "cover {i}");
        assert_eq!(stego.warnings.contains(&EmbedWarning::Loss(Loss::Transparency)), i == 2);
    }
}

#[test]
fn what_cannot_work_is_rejected() {
    let too_large = embed(PHOTO, &noise(5, 4097));
    assert_eq!(
        too_large,
        Err(StegoError::RobustTooLarge { needed_bytes: 4097, available_bytes: 4096 })
    );
    let flat = |width, height| png::encode(&grey(&Plane::zeros(Size { width, height })));
    for cover in [flat(1, 1), flat(4000, 200)] {
        assert!(matches!(embed(&cover, b""), Err(StegoError::RobustTooLarge { .. })));
    }
    let too_weak = embed(&flat(400, 400), &noise(6, 900));
    assert_eq!(too_weak, Err(StegoError::RobustTooWeak { needed_bytes: 900 }));

    let request = params(PHOTO, b"");
    assert_eq!(embed_robust(&request), Err(StegoError::RobustNeedsPassphrase));
    let passphrase = Passphrase::new("open".to_owned()).unwrap();
    let request = EmbedParams { passphrase: Some(&passphrase), ..request };
    for conflicting in [
        EmbedParams { method: Some(Method::Lsb), ..request },
        EmbedParams { bits: Some(2), ..request },
        EmbedParams { format: OutputFormat::Png, ..request },
    ] {
        assert_eq!(embed_robust(&conflicting), Err(StegoError::RobustConflict));
    }
}

#[test]
fn capacity_agrees_with_embed() {
    let capacity = robust_capacity(ImageFile::open(default_cover()).unwrap()).unwrap();
    assert!(capacity.capacity_bytes > 256 && capacity.invisible_bytes > 0, "{capacity:?}");
    let warnings = |bytes| embed(default_cover(), &noise(7, bytes as usize)).unwrap().warnings;
    assert_eq!(warnings(capacity.capacity_bytes), [EmbedWarning::Visible]);
    assert_eq!(warnings(capacity.invisible_bytes), []);
}

/// Returns lines of thin black strokes on the left half of a white page.
fn text_page(size: Size) -> Image {
    let glyphs = noise(8, size.area());
    grey(&Plane::from_fn(size, |x, y| {
        let glyph = glyphs[y / 28 * size.width + x / 9];
        let has = |stroke: usize| (glyph >> stroke) & 1 == 1;
        let is_stem = matches!(x % 9, 0 | 5) && has(x % 9 % 2);
        let is_bar = x % 9 < 6 && matches!(y % 28, 0 | 6 | 12) && has(2 + y % 28 / 6);
        if x < size.width / 2 && y % 28 <= 12 && (is_stem || is_bar) { 0.0 } else { 255.0 }
    }))
}

#[test]
fn text_on_white_survives_real_encoders() {
    let secret = noise(9, 100);
    let cover = png::encode(&text_page(Size { width: 1500, height: 1100 }));
    let stego = embed(&cover, &secret).unwrap();
    assert_eq!(stego.warnings, [EmbedWarning::Visible]);
    let image = decode(&stego.file);
    for (width, format, quality) in [
        (1400, LossyFormat::Jpeg, 60),
        (1080, LossyFormat::Jpeg, 60),
        (1080, LossyFormat::WebP, 75),
    ] {
        let received = send(&image, width, format, quality);
        assert_eq!(read(&received).as_ref(), Ok(&secret), "{width} {format}");
    }
    let photo = RobustCover::open(ImageFile::open(PHOTO).unwrap()).unwrap();
    assert!(!photo.host.has_clipped_edges);
}

#[test]
fn an_object_on_white_carries_a_secret() {
    let photo = scaled(&decode(default_cover()), 1080, 810);
    let on_white = Plane::from_fn(photo.size, |x, y| {
        let radius = (x as f32 - 540.0).hypot(y as f32 - 405.0);
        let opacity = ((240.0 - radius) / 8.0).clamp(0.0, 1.0);
        255.0 + opacity * (0.8 * photo.get(x, y) + 20.0 - 255.0)
    });
    let secret = noise(11, 300);
    let image = decode(&embed(&png::encode(&grey(&on_white)), &secret).unwrap().file);
    assert_eq!(read(&send(&image, 1080, LossyFormat::WebP, 75)), Ok(secret));
}

#[test]
fn short_secrets_fit_into_white_and_black() {
    for (level, bytes) in [(255.0, 0), (0.0, 8)] {
        let cover = grey(&Plane::from_fn(Size { width: 800, height: 600 }, |_, _| level));
        let secret = noise(10, bytes);
        let image = decode(&embed(&png::encode(&cover), &secret).unwrap().file);
        assert_eq!(read(&send(&image, 800, LossyFormat::Jpeg, 60)), Ok(secret));
    }
}
