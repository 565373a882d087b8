//! Tests embedding and detection on synthetic textures.

use rand::RngExt;
use stegcluster_fixtures::images::{noise, rng};

use stegcluster_imaging::decode::{Image, Orientation, Shape};

use super::testing::{Ledger, key};
use super::*;
use crate::detect::{detector, known_ids, log_polar, spectrum};
use crate::mark::{embed, graphic};
use crate::signal::fingerprint::Band;
use crate::signal::{ecc, fingerprint, fold, pattern};
use crate::vision::plane::{self, ImageView};
use crate::vision::resample;

const ID: u64 = 0x00c0_ffee_1234_5678;

/// Returns a grey image with coarse and fine texture.
fn texture(width: usize, height: usize) -> Vec<u8> {
    let grid = noise(1, 1 << 20);
    let hash = |x: usize, y: usize| f64::from(grid[(y * 1021 + x) % grid.len()]) / 255.0;
    let octave = |x: usize, y: usize, cell: usize| {
        let (i, j) = (x / cell, y / cell);
        let (u, v) = ((x % cell) as f64 / cell as f64, (y % cell) as f64 / cell as f64);
        let row = |j| hash(i + cell, j) * (1.0 - u) + hash(i + 1 + cell, j) * u;
        row(j) * (1.0 - v) + row(j + 1) * v
    };
    let value = |x, y| {
        let cells = [(64, 100.0), (16, 40.0), (4, 20.0)];
        40.0 + cells.iter().map(|&(cell, weight)| weight * octave(x, y, cell)).sum::<f64>()
    };
    (0..width * height).map(|i| value(i % width, i / width) as u8).collect()
}

fn view(width: usize, height: usize, samples: &[u8]) -> ImageView<'_> {
    ImageView { width, height, samples }
}

/// Adds the watermark for the luma `grey` to `image`.
fn apply(grey: &[u8], image: &Image) -> Vec<u8> {
    let luma = view(image.shape.width as usize, image.shape.height as usize, grey);
    let embedder = Embedder::new(&key());
    let plan = embedder.prepare(&luma, Orientation::NoTransforms).unwrap();
    embedder.signal(&plan, embed::Strength::default(), ID).apply(image, 255).raster
}

fn marked(width: usize, height: usize) -> Vec<u8> {
    let (shape, raster) = (Shape::grey(width as u32, height as u32), texture(width, height));
    apply(&raster.clone(), &Image { shape, raster })
}

/// Returns the id that the pattern gives with this key.
fn detect_with(key: &Key, width: usize, height: usize, samples: &[u8]) -> Option<u64> {
    let (detector, mut rest) = (Detector::new(key), detector::Undecoded::default());
    let region = detector::Region::whole(&view(width, height, samples))?;
    let detection = (detector.find_whole(&region, &mut rest))
        .or_else(|| detector.find_rotated(&region, &mut rest))
        .or_else(|| detector.find_centred(&region, &mut rest))
        .or_else(|| detector.find_cropped(&region, &mut rest));
    detection.map(|detection| detection.id)
}

fn detect(width: usize, height: usize, samples: &[u8]) -> Option<u64> {
    detect_with(&key(), width, height, samples)
}

#[test]
fn id_round_trips_only_with_its_key() {
    let samples = marked(800, 600);
    assert_eq!(detect(800, 600, &samples), Some(ID));
    assert_eq!(detect_with(&Key::new([8; 32]), 800, 600, &samples), None);
}

#[test]
fn fingerprint_has_unit_variance_and_depends_on_key_id_and_band() {
    let signal = |byte, id, band| {
        let fingerprints = fingerprint::Fingerprints::new(&Key::new([byte; 32]));
        let chips = fingerprints.signal(id, band, [200, 200]);
        resample::stretch(&chips, [830, 830]).to_plane().values
    };
    let covariance = |a: &[f32], b: &[f32]| {
        a.iter().zip(b).map(|(a, b)| f64::from(a * b)).sum::<f64>() / a.len() as f64
    };
    let first = signal(1, 1, Band::Fine);
    assert!((covariance(&first, &first) - 1.0).abs() < 0.04);
    let others = [signal(1, 2, Band::Fine), signal(2, 1, Band::Fine), signal(1, 1, Band::Low)];
    assert!(others.iter().all(|it| covariance(&first, it).abs() < 0.03));
}

#[test]
fn thumbnail_is_small_and_rejects_malformed_bytes() {
    let thumbnail = Thumbnail::new(&view(1000, 800, &texture(1000, 800)));
    let bytes = thumbnail.to_bytes();
    assert!(bytes.len() < 500 && Thumbnail::from_bytes(&bytes) == Some(thumbnail));
    assert_eq!(Thumbnail::from_bytes(&bytes[..bytes.len() - 1]), None);
    for size in [[0, 0], [1, 1], [u32::MAX, 64], [u32::MAX; 2]] {
        let header = size.map(u32::to_le_bytes).concat();
        assert_eq!(Thumbnail::from_bytes(&[&header[..], &[0]].concat()), None, "{size:?}");
    }
}

#[test]
fn colour_channels_change_equally_and_alpha_is_unchanged() {
    let grey = texture(640, 480);
    let rgba: Vec<u8> = grey.iter().flat_map(|&v| [v, v / 2 + 60, 200 - v / 2, v]).collect();
    let shape = Shape { colours: 3, alpha: true, ..Shape::grey(640, 480) };
    let out = apply(&grey, &Image { shape, raster: rgba.clone() });
    assert_ne!(out, rgba);
    for (a, b) in rgba.as_chunks::<4>().0.iter().zip(out.as_chunks::<4>().0) {
        let change: Vec<i32> =
            a.iter().zip(b).map(|(&a, &b)| i32::from(b) - i32::from(a)).collect();
        assert!(change[0] == change[1] && change[1] == change[2] && change[3] == 0);
    }
    let red: Vec<u8> = out.into_iter().step_by(4).collect();
    assert_eq!(detect(640, 480, &red), Some(ID));
}

#[test]
fn unmarked_images_give_no_false_positives() {
    for (width, height) in [(1, 1), (20, 3000), (3000, 20), (64, 64), (50, 700), (640, 480)] {
        assert_eq!(detect(width, height, &texture(width, height)), None, "{width} × {height}");
        assert_eq!(detect(width, height, &vec![0; width * height]), None, "{width} × {height}");
    }
}

#[test]
fn search_skips_scales_without_visible_carriers() {
    let samples = texture(64, 64);
    let image = view(64, 64, &samples);
    let residual = fold::prefilter(&plane::Plane::from_image(&image, 1.0));
    let spectrum = spectrum::Spectrum::new(&residual);
    let log_polar = log_polar::LogPolarCorrelator::new(&pattern::Pattern::new(&key()));
    let candidates = log_polar.candidates(&spectrum, [3.0, 40.0], 8);
    assert!(!candidates.is_empty());
    for warp in candidates {
        // The lowest carrier frequency is 0.05 cycles per unit.
        let cycles_per_pixel = 0.05 * warp[0][0].hypot(warp[0][1]);
        assert!(cycles_per_pixel < 0.48, "{cycles_per_pixel}");
    }
}

#[test]
fn small_and_narrow_images_are_rejected() {
    let embedder = Embedder::new(&key());
    for (width, height) in [(250, 250), (300, 63), (64, 26_000)] {
        let samples = vec![0; width * height];
        let image = view(width, height, &samples);
        let error = embedder.prepare(&image, Orientation::NoTransforms).err();
        assert_eq!(error, Some(WatermarkError::TooSmall { width, height }));
    }
}

/// Returns the LLRs of a code word, with noise of this standard deviation.
fn noisy(word: &ecc::CodeWord, deviation: f32) -> [f32; ecc::CODE_BITS] {
    let mut rng = rng(1);
    std::array::from_fn(|i| {
        let noise: f32 = (0..12).map(|_| rng.random::<f32>() - 0.5).sum();
        (if word[i / 64] >> (i % 64) & 1 == 0 { 1.0 } else { -1.0 }) + deviation * noise
    })
}

#[test]
fn polar_code_corrects_errors() {
    let code = ecc::PolarCode::new();
    assert_eq!(code.decode(&noisy(&code.encode(ID), 2.0)), Some(ID));
    assert_ne!(code.decode(&noisy(&code.encode(ID), 20.0)), Some(ID));
    assert_ne!(code.decode(&[0.0; ecc::CODE_BITS]), Some(0));
}

#[test]
fn known_id_is_found_where_decoding_fails() {
    let code = ecc::PolarCode::new();
    let llr = noisy(&code.encode(ID), 3.6);
    assert_eq!(code.decode(&llr), None);
    let others = (1..5000u64).map(|i| i.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let likely = |ids: Vec<u64>| known_ids::likely_ids(&code, &[&llr], &[&ids], 4.5);
    assert_eq!(likely(others.clone().collect()), []);
    let found = likely(others.chain([ID]).collect())[0];
    assert!(found.id == ID && found.score > 6.0, "{found:?}");
}

/// Tests with whole image files.
mod files {
    use image::codecs::jpeg::JpegEncoder;
    use image::imageops::{self, FilterType};
    use image::{DynamicImage, GrayImage, ImageEncoder as _, Luma};
    use stegcluster_fixtures::images::PHOTO;
    use stegcluster_imaging::decode::ImageFile;
    use stegcluster_imaging::format::FileFormat;
    use stegcluster_imaging::jpeg::Jpeg;
    use stegcluster_imaging::loss::Loss;
    use stegcluster_imaging::lossy::{LossyEncoder, LossyFormat};
    use stegcluster_imaging::metadata::MetadataPolicy;
    use stegcluster_types::{Attack, Background, CopyFormat, Robustness};

    use super::super::testing::{load, png};
    use super::*;

    fn jpeg(image: &DynamicImage, quality: u8, exif: &[u8]) -> Vec<u8> {
        let mut file = Vec::new();
        let mut encoder = JpegEncoder::new_with_quality(&mut file, quality);
        encoder.set_exif_metadata(exif.to_vec()).unwrap();
        image.to_rgb8().write_with_encoder(encoder).unwrap();
        file
    }

    fn mark_with(file: &[u8], options: CopyOptions) -> Result<MarkedCopy, WatermarkError> {
        let embedder = Embedder::new(&key());
        HostImage::open(file, options, &embedder)?.embed(&embedder, ID)
    }

    fn mark(file: &[u8]) -> MarkedCopy {
        mark_with(file, CopyOptions::default()).unwrap()
    }

    /// Returns the geometry if `leak` is traced to the copy of `original`.
    fn trace(original: &[u8], leak: &[u8]) -> Option<Geometry> {
        let mut ledger = Ledger::new();
        ledger.record(original, [ID]);
        ledger.trace(leak, None).named().next().map(|(_, image)| image.geometry)
    }

    fn psnr_db(a: &DynamicImage, b: &DynamicImage) -> f64 {
        let (a, b) = (a.to_luma8(), b.to_luma8());
        let squares = a.iter().zip(b.iter()).map(|(a, b)| f64::from(a.abs_diff(*b)).powi(2));
        10.0 * (255.0 * 255.0 * a.len() as f64 / squares.sum::<f64>()).log10()
    }

    /// Returns true in rows of random glyphs, which have strokes of `stroke` pixels. They cover the
    /// top left of an image.
    fn text(stroke: u32) -> impl Fn(u32, u32) -> bool {
        let bits = noise(2, 1 << 12);
        move |x, y| {
            let (column, row) = (x / stroke, y / stroke);
            let glyph = bits[(row / 10 * 64 + column / 5) as usize % bits.len()];
            let is_bar = row % 10 % 3 == 0 && glyph >> (row % 10 / 3) & 1 == 1;
            let is_stem = column % 5 % 3 == 0 && glyph >> (4 + column % 5) & 1 == 1;
            let is_inside = (60..700).contains(&x) && (40..300).contains(&y);
            is_inside && column % 5 < 4 && row % 10 < 7 && (is_bar || is_stem)
        }
    }

    fn slide(background: u8, ink: u8) -> GrayImage {
        let is_ink = text(5);
        GrayImage::from_fn(1000, 600, |x, y| Luma([if is_ink(x, y) { ink } else { background }]))
    }

    fn line_art(is_ink: impl Fn(u32, u32) -> bool) -> Vec<u8> {
        let pixel = |x, y| image::Rgba([0, 0, 0, if is_ink(x, y) { 255 } else { 0 }]);
        png(image::RgbaImage::from_fn(800, 400, pixel))
    }

    #[test]
    fn jpeg_keeps_its_quality_and_gets_no_warning() {
        for quality in [60, 75, 95] {
            let file = jpeg(&load(PHOTO), quality, &[]);
            let copy = mark(&file);
            assert_eq!((copy.robustness, &copy.warnings[..]), (Robustness::Strong, &[][..]));
            let steps = |file| Jpeg::read(file, 1 << 20).unwrap().luma().steps;
            let pairs = steps(&file).into_iter().zip(steps(&copy.file));
            let finer = pairs.filter(|(old, new)| old != new).map(|(old, new)| old % new);
            assert_eq!(finer.collect::<Vec<_>>(), vec![0; if quality < 90 { 10 } else { 0 }]);
            assert!(trace(&file, &copy.file).is_some());
            // Low qualities have coarse quantisation steps, which limits the PSNR.
            assert!(psnr_db(&load(&file), &load(&copy.file)) > 36.0, "quality {quality}");
        }
    }

    #[test]
    fn coarse_jpeg_is_marked_unless_its_chroma_has_the_same_table() {
        let mut file = jpeg(&load(PHOTO), 3, &[]);
        assert!(trace(&file, &mark(&file).file).is_some());
        let components = memchr::memmem::find(&file, b"\x02\x11\x01\x03\x11\x01").unwrap();
        file[components + 2] = 0;
        let error = mark_with(&file, CopyOptions::default()).unwrap_err();
        assert_eq!(error, WatermarkError::Unreadable { improvement: Improvement::Lossless });
        let options = CopyOptions { format: CopyFormat::Png, ..CopyOptions::default() };
        assert!(trace(&file, &mark_with(&file, options).unwrap().file).is_some());
    }

    #[test]
    fn upright_leak_is_not_reported_as_rotated() {
        let photo = load(PHOTO).crop_imm(0, 0, 512, 390);
        for tag in 1..=8 {
            let exif =
                [b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0", &[tag][..], &[0; 7]].concat();
            let file = jpeg(&photo, 90, &exif);
            let copy = mark(&file);
            let orientation = Orientation::from_exif(tag).unwrap();
            assert_eq!(ImageFile::open(&copy.file).unwrap().orientation(), orientation);
            let mut upright = load(&copy.file);
            upright.apply_orientation(orientation);
            for leak in [png(upright), copy.file.to_vec()] {
                let geometry = trace(&file, &leak).unwrap();
                assert!(geometry.degrees.abs() < 0.1 && !geometry.is_mirrored, "{tag}");
            }
        }
    }

    #[test]
    fn rotated_jpeg_has_the_chroma_of_its_upright_pixels() {
        use crate::vision::homography::Homography;
        use crate::vision::plane::Plane;

        let rotate_90 = b"II*\0\x08\0\0\0\x01\0\x12\x01\x03\0\x01\0\0\0\x06\0\0\0\0\0\0\0";
        let file = jpeg(&load(PHOTO).crop_imm(0, 0, 511, 391), 80, rotate_90);
        let cells = |file: &[u8]| {
            let chroma = SuspectImage::open(file).unwrap().chroma.unwrap();
            let cells =
                chroma.cells(Plane::new(24, 31), 16.0, &Homography::scaling([1.0; 2]), None);
            cells.unwrap().into_iter().flat_map(|plane| plane.values).collect::<Vec<_>>()
        };
        let pairs = cells(&file).into_iter().zip(cells(&png(load(&file).rotate90())));
        let error = pairs.map(|(stored, shown)| (stored - shown).abs()).fold(0.0, f32::max);
        assert!(error < 5.0, "{error}");
    }

    #[test]
    fn unmarked_rendition_is_removed_in_every_output_format() {
        let preview = jpeg(&load(PHOTO).thumbnail(200, 200), 50, &[]);
        let file =
            [jpeg(&load(PHOTO), 90, &[]), b"\0\0\0\x10ftypmp42\0\0\0\0".to_vec(), preview.clone()];
        for format in [CopyFormat::Auto, CopyFormat::Png, CopyFormat::WebP] {
            let options = CopyOptions { format, background: None, metadata: MetadataPolicy::Keep };
            let copy = mark_with(&file.concat(), options).unwrap();
            assert_eq!(memchr::memmem::find(&copy.file, &preview[preview.len() - 64..]), None);
            assert!(copy.warnings.contains(&WatermarkWarning::Loss(Loss::Video)), "{format}");
        }
    }

    #[test]
    fn corrupt_jpeg_is_not_marked_but_its_intact_part_is_traced() {
        let original = jpeg(&load(PHOTO), 90, &[]);
        let error = mark_with(&original[..original.len() * 3 / 4], CopyOptions::default());
        assert!(matches!(error, Err(WatermarkError::Image(ImageError::Corrupt { .. }))));
        let copy = mark(&original[..original.len() - 2]);
        assert_eq!(copy.file, mark(&original).file, "only the end marker was missing");
        let cut = &copy.file[..copy.file.len() * 3 / 4];
        assert!(trace(&original, cut).is_some());
        assert!(matches!(
            SuspectImage::open(cut).unwrap().warnings[..],
            [WatermarkWarning::PartlySearched(_), WatermarkWarning::ColoursNotCompared]
        ));
        let (start, end) = original.split_at(original.len() - 2);
        let stray = mark(&[start, b"unused", end].concat());
        assert_eq!(stray.warnings, [WatermarkWarning::Loss(Loss::StrayData)]);
    }

    #[test]
    fn strength_of_16_bit_images_follows_the_range_in_use() {
        for scale in [16, 257] {
            let grey = load(PHOTO).to_luma8();
            let samples: Vec<u16> = grey.iter().map(|&v| u16::from(v) * scale).collect();
            let image = image::ImageBuffer::<Luma<u16>, _>::from_raw(512, 512, samples).unwrap();
            let copy = mark(&png(image.clone()));
            let marked = load(&copy.file).into_luma16();
            let changes = image.iter().zip(marked.iter()).map(|(a, b)| f64::from(a.abs_diff(*b)));
            let mean_levels = changes.sum::<f64>() / image.len() as f64 / f64::from(scale);
            assert!((0.3..2.0).contains(&mean_levels), "{scale}: {mean_levels}");
            assert!(trace(&png(image), &copy.file).is_some());
        }
    }

    #[test]
    fn slides_survive_a_change_of_brightness_and_flat_areas_look_unchanged() {
        for (background, ink) in [(255, 0), (248, 60), (0, 255), (60, 255)] {
            let original = slide(background, ink);
            let copy = mark(&png(original.clone()));
            // Text without anti-aliasing keeps no watermark in black and white.
            let mut checks =
                copy.checks.iter().filter(|it| it.attack != Attack::BlackAndWhiteUpload);
            assert!(checks.all(|it| it.detected), "{:?}", copy.checks);
            let marked = load(&copy.file);
            for levels in [13, -13] {
                let leak = jpeg(&marked.brighten(levels), 90, &[]);
                let mut ledger = Ledger::new();
                let original = png(original.clone());
                ledger.record(&original, [ID]);
                let findings = ledger.trace(&leak, Some(&original));
                assert_eq!(findings.named().count(), 1, "{background}, {levels}");
            }
            let flat = marked.crop_imm(0, 320, 1000, 280).into_luma8();
            let largest = flat.iter().map(|v| v.abs_diff(background)).max();
            assert!(largest <= Some(3), "{background}: {largest:?}");
        }
    }

    /// Returns a page with `lines` of small, anti-aliased text on white.
    fn page(lines: u32) -> GrayImage {
        let bits = noise(3, 1 << 12);
        let is_ink = |x: u32, y: u32| {
            let (column, row) = (x / 4, y / 4);
            let glyph = bits[(row / 14 * 101 + column / 6) as usize % bits.len()];
            let is_bar = row % 14 % 3 == 0 && glyph >> (row % 14 / 3) & 1 == 1;
            let is_stem = column % 6 % 3 == 0 && glyph >> (4 + column % 6 / 3) & 1 == 1;
            let is_inside = (240..1800).contains(&x) && (4..4 + lines).contains(&(row / 14));
            is_inside && column % 6 < 4 && row % 14 < 7 && (is_bar || is_stem)
        };
        let large = GrayImage::from_fn(2040, 2880, |x, y| Luma([255 * u8::from(!is_ink(x, y))]));
        imageops::resize(&large, 905, 1280, FilterType::Triangle)
    }

    /// Applies `edit` to each level of `copy`, and saves it as a website would.
    fn posted(copy: &MarkedCopy, edit: impl Fn(u8) -> u8) -> Vec<u8> {
        let mut image = load(&copy.file).into_luma8();
        image.iter_mut().for_each(|level| *level = edit(*level));
        let scale = 1080.0 / f64::from(image.width().max(image.height()));
        let [width, height] =
            [image.width(), image.height()].map(|side| (scale * f64::from(side)).round() as u32);
        // Unlike `DynamicImage::resize`, this function is optimised with our crate.
        jpeg(&imageops::resize(&image, width, height, FilterType::Triangle).into(), 70, &[])
    }

    #[test]
    fn page_stays_white_and_survives_brightening_and_black_and_white() {
        let original = png(page(40));
        let copy = mark(&original);
        let margin = load(&copy.file).crop_imm(0, 0, 905, 80).into_luma8();
        assert!(margin.iter().all(|&level| level >= 253));
        assert_eq!(copy.robustness, Robustness::Strong, "{:?}", copy.checks);
        let mut ledger = Ledger::new();
        assert_eq!(ledger.record(&original, [ID]).signal(), Signal::Strokes);
        let brighter = posted(&copy, |level| level.saturating_add(level / 10));
        assert_eq!(ledger.trace(&brighter, None).named().count(), 1);
        let black_and_white = posted(&copy, |level| 255 * u8::from(level > 128));
        assert_eq!(ledger.trace(&black_and_white, Some(&original)).named().count(), 1);
    }

    #[test]
    fn page_with_little_text_stays_white_and_an_empty_one_is_weak() {
        for (lines, robustness) in [(0, Robustness::Weak), (1, Robustness::Strong)] {
            let copy = mark(&png(page(lines)));
            let lower_half = load(&copy.file).crop_imm(0, 640, 905, 640).into_luma8();
            assert!(lower_half.iter().all(|&level| level >= 253), "{lines}");
            assert_eq!(copy.robustness, robustness, "{lines}: {:?}", copy.checks);
        }
    }

    #[test]
    fn line_art_is_traced_on_white_and_keeps_its_alpha() {
        let original = line_art(text(3));
        let copy = mark(&original);
        assert!(copy.warnings.contains(&WatermarkWarning::UnmarkedAlpha));
        let marked = load(&copy.file).into_luma_alpha8();
        let original = load(&original).into_luma_alpha8();
        assert!(marked.pixels().zip(original.pixels()).all(|(a, b)| a[1] == b[1]));
        let on_white = |x, y| Luma([marked[(x, y)][0] | !marked[(x, y)][1]]);
        assert!(
            trace(
                &line_art(text(3)),
                &jpeg(&GrayImage::from_fn(800, 400, on_white).into(), 90, &[])
            )
            .is_some()
        );
    }

    #[test]
    fn sparse_line_art_needs_a_background() {
        let file = line_art(|x, y| x < 30 && y == 9);
        let improvement = Improvement::Background(Background::White);
        let error = mark_with(&file, CopyOptions::default()).unwrap_err();
        assert_eq!(error, WatermarkError::Unreadable { improvement });
        let options = CopyOptions { format: CopyFormat::Jpeg, ..CopyOptions::default() };
        assert_eq!(mark_with(&file, options), Err(WatermarkError::TransparentJpeg));
        let options = CopyOptions { background: Some(Background::White), ..options };
        assert!(trace(&file, &mark_with(&file, options).unwrap().file).is_some());
    }

    #[test]
    fn copy_that_an_upload_would_ruin_is_weak() {
        let tile = load(PHOTO).into_luma8();
        let banner = GrayImage::from_fn(9000, 100, |x, y| tile[(x % 512, y + x / 512 * 20)]);
        let copy = mark(&png(banner));
        let weak = WatermarkWarning::Weak {
            attack: Attack::Upload,
            background: None,
            improvement: Improvement::Split,
        };
        assert_eq!((copy.robustness, copy.warnings), (Robustness::Weak, vec![weak]));
    }

    #[test]
    fn lossy_webp_stays_lossy_within_twice_its_size() {
        let image = ImageFile::open(PHOTO).unwrap().decode().unwrap();
        for quality in [50, 80] {
            let encoder = LossyEncoder { format: LossyFormat::WebP, quality };
            let file = encoder.encode(&image, &Default::default()).unwrap();
            let copy = mark(&file);
            let output = ImageFile::open(&copy.file).unwrap();
            assert!(output.format() == FileFormat::WebP && output.is_lossy());
            assert!(copy.file.len() <= 2 * file.len() && copy.warnings.is_empty(), "{quality}");
            assert!(trace(&file, &copy.file).is_some());
        }
    }

    #[test]
    fn grey_image_with_a_profile_is_never_saved_as_webp() {
        let mut file = Vec::new();
        let mut encoder = image::codecs::png::PngEncoder::new(&mut file);
        let profile = moxcms::ColorProfile::new_gray_with_gamma(1.0).encode().unwrap();
        encoder.set_icc_profile(profile).unwrap();
        load(PHOTO).into_luma8().write_with_encoder(encoder).unwrap();
        let result =
            mark_with(&file, CopyOptions { format: CopyFormat::WebP, ..CopyOptions::default() });
        assert!(matches!(result, Err(WatermarkError::Image(ImageError::Encoding { .. }))));
    }

    #[test]
    fn linear_jpeg_gets_the_curve_of_srgb_in_its_samples_and_its_profile() {
        let mut file = Vec::new();
        let mut encoder = JpegEncoder::new_with_quality(&mut file, 95);
        let profile = moxcms::ColorProfile::new_gray_with_gamma(1.0).encode().unwrap();
        encoder.set_icc_profile(profile).unwrap();
        let original = load(PHOTO).into_luma8();
        original.write_with_encoder(encoder).unwrap();
        let copy = mark(&file);
        assert_eq!(copy.warnings, [WatermarkWarning::Loss(Loss::ToneCurve)]);
        let mut metadata = ImageFile::open(&copy.file).unwrap().metadata();
        assert!(metadata.has_profile() && metadata.take_tone_curves().is_none());
        let marked = load(&copy.file).into_luma8();
        let of_middle_grey = original.iter().zip(marked.iter()).filter(|(level, _)| **level == 55);
        let levels: Vec<usize> = of_middle_grey.map(|(_, &level)| level.into()).collect();
        assert!((126..=130).contains(&(levels.iter().sum::<usize>() / levels.len())));
    }

    #[test]
    fn earlier_watermark_does_not_weaken_the_next() {
        for byte in 0..8 {
            let embedder = Embedder::new(&Key::new([byte; 32]));
            let mark = |file: &[u8], id| {
                let host = HostImage::open(file, CopyOptions::default(), &embedder).unwrap();
                host.embed(&embedder, id).unwrap()
            };
            let checks = mark(&mark(PHOTO, 1).file, 2).checks;
            assert!(checks[0].score > 12.0, "key {byte}: {checks:?}");
        }
    }

    #[test]
    fn photos_are_not_graphics() {
        let is_graphic =
            |file: &[u8]| graphic::is_graphic(&SuspectImage::open(file).unwrap().image());
        assert!(!is_graphic(PHOTO) && !is_graphic(include_bytes!("../../assets/dandelions.jpg")));
        assert!(is_graphic(&jpeg(&slide(255, 0).into(), 85, &[])));
    }

    #[test]
    fn unreadable_file_is_an_image_error() {
        let error = mark_with(b"no image", CopyOptions::default());
        assert!(matches!(error, Err(WatermarkError::Image(ImageError::NotAnImage { .. }))));
    }
}
