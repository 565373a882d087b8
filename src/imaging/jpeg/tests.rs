//! Round-trip and corruption tests on small JPEG files.

use image::codecs::jpeg::JpegEncoder;
use rand::RngExt;
use stegcluster_fixtures::images::rng;

use super::*;

/// Made with cjpeg and Pillow from a photo: 17 x 33 pixels, all but the last with 4:2:0.
const FILES: [&[u8]; 4] = [
    include_bytes!("testdata/progressive_restarts.jpg"),
    include_bytes!("testdata/odd_scans.jpg"),
    include_bytes!("testdata/optimised_restarts.jpg"),
    include_bytes!("testdata/cmyk.jpg"),
];

fn read(bytes: &[u8]) -> Jpeg {
    Jpeg::read(bytes, 1 << 20).unwrap()
}

/// Returns the luma coefficients with one AC coefficient in 10 changed by 1.
fn perturb(jpeg: &Jpeg, seed: u64) -> Vec<i16> {
    let mut random = rng(seed);
    let mut luma = jpeg.luma().values.clone();
    for (i, value) in luma.iter_mut().enumerate() {
        if i % 64 != 0 && random.random_range(0..10) == 0 {
            *value += [-1, 1][random.random_range(0..2)];
        }
    }
    luma
}

/// Writes the file with all values of `luma` that differ from the old ones.
fn write(jpeg: &Jpeg, luma: &[i16]) -> Result<Vec<u8>, JpegError> {
    let pairs = luma.iter().copied().enumerate().zip(&jpeg.luma.values);
    let changes = pairs.filter(|((_, new), old)| new != *old).map(|(change, _)| change);
    jpeg.write(&changes.collect::<Vec<_>>())
}

/// Returns the number of optimised Huffman tables.
fn optimal_tables(jpeg: &Jpeg) -> usize {
    jpeg.file.tables.iter().filter(|table| table.optimal).count()
}

fn encode_with_image_crate(width: u32, height: u32) -> Vec<u8> {
    let image = image::RgbImage::from_fn(width, height, |x, y| {
        image::Rgb([(x * 7 + y * y) as u8, (x * y) as u8, (x * x) as u8])
    });
    let mut bytes = Vec::new();
    image.write_with_encoder(JpegEncoder::new(&mut bytes)).unwrap();
    bytes
}

#[test]
fn unchanged_coefficients_give_the_same_file() {
    for (width, height) in [(1, 1), (16, 8), (50, 31)] {
        let bytes = encode_with_image_crate(width, height);
        let jpeg = read(&bytes);
        assert_eq!(jpeg.luma.blocks_wide, width.div_ceil(8) as usize);
        assert_eq!(jpeg.luma.blocks_high, height.div_ceil(8) as usize);
        assert!(jpeg.write(&[]).unwrap() == bytes);
    }
    for bytes in FILES {
        let jpeg = read(bytes);
        assert!(jpeg.write(&[]).unwrap() == bytes);
    }
}

#[test]
fn bytes_after_the_image_are_copied() {
    let bytes = [FILES[0], b"more \xFF\xD8 bytes"].concat();
    let jpeg = read(&bytes);
    assert!(jpeg.write(&[]).unwrap() == bytes);
}

#[test]
fn zero_padding_is_preserved() {
    let mut bytes = FILES[3].to_vec();
    let last = bytes.len() - 3;
    // The last 4 bits of the scan are padding.
    bytes[last] &= 0xF0;
    let jpeg = read(&bytes);
    assert!(jpeg.luma == read(FILES[3]).luma);
    assert!(jpeg.write(&[]).unwrap() == bytes);
}

#[test]
fn coefficients_are_row_major() {
    // An image that changes only from left to right has only horizontal frequencies.
    let image = image::GrayImage::from_fn(8, 8, |x, _| image::Luma([(x * 30) as u8]));
    let mut bytes = Vec::new();
    image.write_with_encoder(JpegEncoder::new(&mut bytes)).unwrap();
    let values = &read(&bytes).luma.values;
    assert!(values[1] < 0);
    assert!(values[8..].iter().all(|&value| value == 0));
}

#[test]
fn changed_coefficients_round_trip() {
    for (seed, bytes) in (0..).zip(FILES) {
        let jpeg = read(bytes);
        let luma = perturb(&jpeg, seed);
        let written = write(&jpeg, &luma).unwrap();
        let reread = read(&written);
        assert!(reread.luma.values == luma);
        assert_eq!(optimal_tables(&reread), optimal_tables(&jpeg));
        image::load_from_memory(&written).unwrap();
    }
}

#[test]
fn optimal_tables_are_recognised() {
    assert_eq!(FILES.map(|bytes| optimal_tables(&read(bytes))), [4, 8, 1, 0]);
}

#[test]
fn uncodable_changes_are_reported() {
    for bytes in &FILES[..3] {
        let mut jpeg = read(bytes);
        for table in &mut jpeg.file.tables {
            table.optimal = false;
        }
        let mut luma = perturb(&jpeg, 1);
        let mut rejected = 0;
        let written = loop {
            match write(&jpeg, &luma) {
                Ok(written) => break written,
                Err(JpegError::Uncodable { positions }) => {
                    rejected += positions.len();
                    for pos in positions {
                        assert_ne!(luma[pos], jpeg.luma.values[pos]);
                        luma[pos] = jpeg.luma.values[pos];
                    }
                }
                Err(error) => panic!("{error}"),
            }
        };
        assert!(rejected > 0);
        assert!(read(&written).luma.values == luma);
    }
}

#[test]
fn dc_and_out_of_range_changes_are_rejected() {
    let jpeg = read(FILES[0]);
    let mut luma = jpeg.luma.values.clone();
    luma[64] += 1;
    luma[130] = 1024;
    assert_eq!(write(&jpeg, &luma), Err(JpegError::Uncodable { positions: vec![64, 130] }));
}

#[test]
fn rewritten_coefficients_round_trip() {
    for (seed, bytes) in (0..).zip(FILES) {
        let jpeg = read(bytes);
        let mut luma = perturb(&jpeg, seed);
        luma.iter_mut().step_by(64).for_each(|dc| *dc = -*dc);
        (luma[0], luma[64]) = (1023, -1023);
        let written = jpeg.rewrite(&luma);
        let reread = read(&written);
        assert!(reread.luma.values == luma);
        assert!(reread.file.coefficients == jpeg.file.coefficients);
        image::load_from_memory(&written).unwrap();
    }
}

#[test]
fn changes_out_of_range_are_clamped() {
    for change in [1e5_f32, -1e5] {
        let written = read(FILES[0]).with_changes(|_, row| row.fill(change)).unwrap();
        assert_eq!(f32::from(read(&written).luma.values[0]), 1023.0 * change.signum());
    }
}

/// Returns an all-zero JPEG with three scans. They share Huffman tables that only code symbol 0.
fn three_scans(chroma_sampling: u8) -> Vec<u8> {
    let mut bytes = b"\xFF\xD8\xFF\xDB\0\x43\0".to_vec();
    bytes.extend([1; 64]);
    bytes.extend(b"\xFF\xC0\0\x11\x08\0\x08\0\x08\x03\x01\x11\0");
    bytes.extend([2, chroma_sampling, 0, 3, chroma_sampling, 0]);
    for class in [0, 0x10] {
        bytes.extend([0xFF, 0xC4, 0, 20, class, 1]);
        bytes.extend([0; 16]);
    }
    for id in 1..=3 {
        bytes.extend([0xFF, 0xDA, 0, 8, 1, id, 0, 0, 63, 0, 0x3F]);
    }
    bytes.extend(b"\xFF\xD9");
    bytes
}

#[test]
fn scans_that_share_a_new_table_are_reencoded() {
    let jpeg = read(&three_scans(0x11));
    let luma: Vec<i16> = (0..64).collect();
    let reread = read(&jpeg.rewrite(&luma));
    assert!(reread.luma.values == luma);
    assert!(reread.file.coefficients == jpeg.file.coefficients);
}

#[test]
fn luma_samples_match_the_image_crate() {
    let image = image::GrayImage::from_fn(50, 31, |x, y| image::Luma([(x * 7 + y * y) as u8]));
    let mut bytes = Vec::new();
    image.write_with_encoder(JpegEncoder::new(&mut bytes)).unwrap();
    let decoded = image::load_from_memory(&bytes).unwrap().into_luma8().into_raw();
    let samples = read(&bytes).luma_image().unwrap().raster;
    assert_eq!(samples.len(), decoded.len());
    assert!(samples.iter().zip(&decoded).all(|(a, b)| a.abs_diff(*b) <= 1));
}

#[test]
fn luma_deltas_are_applied() {
    for bytes in &FILES[..3] {
        let mut jpeg = read(bytes);
        // Minimise the quantisation error.
        jpeg.luma.steps = [1; 64];
        let delta = |x: usize, y: usize| (x * 2 + y) as f32 - 30.0;
        let written = jpeg.with_changes(|y, row| {
            row.iter_mut().enumerate().for_each(|(x, change)| *change = delta(x, y));
        });
        let mut reread = read(&written.unwrap());
        reread.luma.steps = [1; 64];
        let (old, new) = (jpeg.luma_image().unwrap().raster, reread.luma_image().unwrap().raster);
        for (i, (old, new)) in old.into_iter().zip(new).enumerate() {
            let expected = (f32::from(old) + delta(i % 17, i / 17)).clamp(0.0, 255.0);
            assert!((f32::from(new) - expected).abs() < 3.0);
        }
    }
}

#[test]
fn files_without_full_resolution_luma_are_rejected() {
    let assert_unsupported = |bytes: &[u8]| {
        let jpeg = read(bytes);
        assert!(matches!(jpeg.with_changes(|_, _| ()), Err(JpegError::Unsupported(_))));
        assert!(matches!(jpeg.luma_image(), Err(JpegError::Unsupported(_))));
    };
    assert_unsupported(FILES[3]);
    // Chroma has twice the resolution.
    assert_unsupported(&three_scans(0x21));
    assert!(read(&three_scans(0x11)).luma_image().is_ok());
    let bytes = encode_with_image_crate(16, 16);
    let find = |marker: [u8; 2]| bytes.windows(2).position(|two| two == marker).unwrap();
    let (frame, scan) = (find([0xFF, 0xC0]), find([0xFF, 0xDA]));
    // Declare RGB, first through component ids, then through an Adobe marker.
    let mut named = bytes.clone();
    for (i, name) in b"RGB".iter().enumerate() {
        (named[frame + 10 + 3 * i], named[scan + 5 + 2 * i]) = (*name, *name);
    }
    let jfif = named.windows(4).position(|four| four == b"JFIF").unwrap();
    named[jfif] = b'X';
    assert_unsupported(&named);
    let mut adobe = bytes.clone();
    adobe[jfif] = b'X';
    adobe.splice(2..2, *b"\xFF\xEE\0\x0EAdobe\0\x64\0\0\0\0\0");
    assert_unsupported(&adobe);
}

#[test]
fn oversized_images_are_rejected() {
    let error = Jpeg::read(FILES[0], 560).err();
    assert_eq!(error, Some(JpegError::TooLarge { pixels: 561, pixels_max: 560 }));
}

#[test]
fn unsupported_coding_processes_are_rejected() {
    let frame = FILES[3].windows(2).position(|marker| marker == [0xFF, 0xC0]).unwrap();
    for (pos, value) in [(1, 0xC3), (1, 0xC5), (1, 0xC9), (4, 12)] {
        let mut bytes = FILES[3].to_vec();
        bytes[frame + pos] = value;
        assert!(matches!(Jpeg::read(&bytes, 1000), Err(JpegError::Unsupported(_))));
    }
    assert_eq!(Jpeg::read(b"\x89PNG", 1000).err(), Some(JpegError::NotJpeg));
}

#[test]
fn too_many_scans_are_rejected() {
    // One all-zero grey block, with a DC scan and one or two scans per AC coefficient.
    let mut bytes = b"\xFF\xD8\xFF\xDB\0\x43\0".to_vec();
    bytes.extend([1; 64]);
    bytes.extend(b"\xFF\xC2\0\x0B\x08\0\x08\0\x08\x01\x01\x11\0");
    for class in [0, 0x10] {
        bytes.extend([0xFF, 0xC4, 0, 20, class, 1]);
        bytes.extend([0; 16]);
    }
    let scan = |band: u8, bits: u8| [0xFF, 0xDA, 0, 8, 1, 1, 0, band, band, bits, 0x7F];
    bytes.extend(scan(0, 0));
    let scans = |bits: u8| (1..64).flat_map(move |band| scan(band, bits));
    let few = [&bytes[..], &scans(0).collect::<Vec<_>>(), b"\xFF\xD9"].concat();
    let many = [bytes, scans(1).chain(scans(0x10)).collect(), b"\xFF\xD9".to_vec()].concat();
    assert_eq!(read(&few).luma.values, [0; 64]);
    assert_eq!(Jpeg::read(&many, 64).err(), Some(JpegError::Unsupported("too many scans")));
}

#[test]
fn truncated_files_are_rejected() {
    for bytes in FILES {
        let complete = bytes.len() - 2;
        for length in 2..complete {
            let error = Jpeg::read(&bytes[..length], 1000).err();
            assert_eq!(error, Some(JpegError::Truncated), "{length} of {complete}");
        }
        assert_eq!(read(&bytes[..complete]).write(&[]).unwrap(), bytes, "EOI is added");
    }
}

#[test]
fn luma_decoder_skips_a_corrupt_restart_interval() {
    for bytes in &FILES[..3] {
        assert_eq!(decode_luma(bytes, 1000), Ok((read(bytes).luma_image().unwrap(), None)));
    }
    let bytes: &[u8] = include_bytes!("testdata/optimised_restarts.jpg");
    let marker = bytes.windows(2).position(|two| two == [0xFF, 0xD0]).unwrap();
    let corrupt = [&bytes[..marker - 3], &bytes[marker..]].concat();
    assert!(Jpeg::read(&corrupt, 1000).is_err());
    let (luma, error) = decode_luma(&corrupt, 1000).unwrap();
    assert!(error.is_some());
    assert_eq!(luma.raster.last(), read(bytes).luma_image().unwrap().raster.last());
}

#[test]
fn stored_chroma_agrees_with_the_colours_of_another_decoder() {
    for bytes in [FILES[0], FILES[2]] {
        let planes = decode_planes(bytes, 1000).unwrap();
        assert_eq!(planes.luma, read(bytes).luma_image().unwrap());
        let colours = crate::decode::ImageFile::open(bytes).unwrap().decode_upright().unwrap();
        for (ours, theirs) in planes.chroma.unwrap().iter().zip(crate::luma::chroma(&colours, 2)) {
            assert_eq!([ours.shape.width, ours.shape.height], [9, 17]);
            // Only the stored chroma has the incomplete last column.
            let ours = ours.raster.chunks(9).flat_map(|row| &row[..8]);
            let error: u32 = ours.zip(&theirs.raster).map(|(a, b)| u32::from(a.abs_diff(*b))).sum();
            let colour: u32 = theirs.raster.iter().map(|it| u32::from(it.abs_diff(128))).sum();
            // The other decoder's interpolation blurs the chroma.
            assert!(4 * error < colour, "{error} of {colour}");
        }
        assert_eq!(decode_planes(&bytes[..bytes.len() - 8], 1000).unwrap().chroma, None);
    }
}

#[test]
fn corrupt_files_never_panic() {
    let mut random = rng(1);
    let mut readable = 0;
    for round in 0..8000 {
        let mut bytes = FILES[round % FILES.len()].to_vec();
        for _ in 0..=random.random_range(0..4) {
            let pos = random.random_range(0..bytes.len());
            match random.random_range(0..4) {
                0 => bytes[pos] = random.random_range(0..256) as u8,
                1 => bytes[pos] ^= 1 << random.random_range(0..8),
                2 => drop(bytes.remove(pos)),
                _ => bytes.insert(pos, [0, 0xFF, 0xD0, 0xDA][random.random_range(0..4)]),
            }
        }
        drop((coefficient_bytes(&bytes), decode_luma(&bytes, 1 << 16)));
        drop(decode_planes(&bytes, 1 << 16));
        if let Ok(jpeg) = Jpeg::read(&bytes, 1 << 16) {
            readable += 1;
            let luma = perturb(&jpeg, 1);
            if let Ok(written) = write(&jpeg, &luma) {
                assert!(read(&written).luma.values == luma);
            }
            if let Ok(changed) = jpeg.with_changes(|_, row| row.fill(3.0)) {
                read(&changed);
            }
        }
    }
    assert!(readable > 100);
}
