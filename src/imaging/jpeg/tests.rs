//! Reads, changes and writes small files, and damages them.

use rand::RngExt;

use super::*;
use crate::imaging::testing::rng;

/// Made with cjpeg and Pillow from a photograph: 17 x 33 pixels, all but the last with 4:2:0.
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
fn changed(jpeg: &Jpeg, seed: u64) -> Vec<i16> {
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

/// Returns the number of tables that the encoder computed from the coefficients.
fn optimal_tables(jpeg: &Jpeg) -> usize {
    jpeg.file.tables.iter().filter(|table| table.optimal).count()
}

fn encode_with_image_crate(width: u32, height: u32) -> Vec<u8> {
    let picture = image::RgbImage::from_fn(width, height, |x, y| {
        image::Rgb([(x * 7 + y * y) as u8, (x * y) as u8, (x * x) as u8])
    });
    let mut bytes = std::io::Cursor::new(Vec::new());
    picture.write_to(&mut bytes, image::ImageFormat::Jpeg).unwrap();
    bytes.into_inner()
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
fn bytes_after_the_picture_are_copied() {
    let bytes = [FILES[0], b"more \xFF\xD8 bytes"].concat();
    let jpeg = read(&bytes);
    assert!(jpeg.write(&[]).unwrap() == bytes);
}

#[test]
fn padding_with_zeros_stays() {
    let mut bytes = FILES[3].to_vec();
    let last = bytes.len() - 3;
    // The last 4 bits of the scan are padding.
    bytes[last] &= 0xF0;
    let jpeg = read(&bytes);
    assert!(jpeg.luma == read(FILES[3]).luma);
    assert!(jpeg.write(&[]).unwrap() == bytes);
}

#[test]
fn coefficients_are_in_rows() {
    // A picture that changes only from left to right has only horizontal frequencies.
    let picture = image::GrayImage::from_fn(8, 8, |x, _| image::Luma([(x * 30) as u8]));
    let mut bytes = std::io::Cursor::new(Vec::new());
    picture.write_to(&mut bytes, image::ImageFormat::Jpeg).unwrap();
    let values = &read(&bytes.into_inner()).luma.values;
    assert!(values[1] < 0);
    assert!(values[8..].iter().all(|&value| value == 0));
}

#[test]
fn changed_coefficients_are_read_again() {
    for (seed, bytes) in (0..).zip(FILES) {
        let jpeg = read(bytes);
        let luma = changed(&jpeg, seed);
        let written = write(&jpeg, &luma).unwrap();
        let again = read(&written);
        assert!(again.luma.values == luma);
        assert_eq!(optimal_tables(&again), optimal_tables(&jpeg));
        image::load_from_memory(&written).unwrap();
    }
}

#[test]
fn optimal_tables_are_recognised() {
    assert_eq!(FILES.map(|bytes| optimal_tables(&read(bytes))), [4, 8, 1, 0]);
}

#[test]
fn changes_without_a_code_are_named() {
    for bytes in &FILES[..3] {
        let mut jpeg = read(bytes);
        for table in &mut jpeg.file.tables {
            table.optimal = false;
        }
        let mut luma = changed(&jpeg, 1);
        let mut refused = 0;
        let written = loop {
            match write(&jpeg, &luma) {
                Ok(written) => break written,
                Err(JpegError::Uncodable { places }) => {
                    refused += places.len();
                    for place in places {
                        assert_ne!(luma[place], jpeg.luma.values[place]);
                        luma[place] = jpeg.luma.values[place];
                    }
                }
                Err(error) => panic!("{error}"),
            }
        };
        assert!(refused > 0);
        assert!(read(&written).luma.values == luma);
    }
}

#[test]
fn dc_and_values_out_of_range_are_refused() {
    let jpeg = read(FILES[0]);
    let mut luma = jpeg.luma.values.clone();
    luma[64] += 1;
    luma[130] = 1024;
    assert_eq!(write(&jpeg, &luma), Err(JpegError::Uncodable { places: vec![64, 130] }));
}

#[test]
fn rewritten_coefficients_are_read_again() {
    for (seed, bytes) in (0..).zip(FILES) {
        let jpeg = read(bytes);
        let mut luma = changed(&jpeg, seed);
        luma.iter_mut().step_by(64).for_each(|dc| *dc = -*dc);
        (luma[0], luma[64]) = (1023, -1024);
        let written = jpeg.rewrite(luma.clone());
        let again = read(&written);
        assert!(again.luma.values == luma);
        assert!(again.file.coefficients == jpeg.file.coefficients);
        image::load_from_memory(&written).unwrap();
    }
}

#[test]
fn rewritten_values_out_of_range_are_clamped() {
    let jpeg = read(FILES[0]);
    let mut luma = jpeg.luma.values.clone();
    (luma[0], luma[1], luma[64], luma[65]) = (i16::MAX, i16::MAX, i16::MIN, i16::MIN);
    let again = read(&jpeg.rewrite(luma)).luma.values;
    assert_eq!((again[0], again[1], again[64], again[65]), (1023, 1023, -1024, -1023));
}

/// Returns a picture of zeros in three scans, which share two tables with only the code for zero.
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
fn scans_that_share_a_new_table_are_written_anew() {
    let jpeg = read(&three_scans(0x11));
    let luma: Vec<i16> = (0..64).collect();
    let again = read(&jpeg.rewrite(luma.clone()));
    assert!(again.luma.values == luma);
    assert!(again.file.coefficients == jpeg.file.coefficients);
}

#[test]
fn samples_equal_those_of_a_decoder() {
    let picture = image::GrayImage::from_fn(50, 31, |x, y| image::Luma([(x * 7 + y * y) as u8]));
    let mut bytes = std::io::Cursor::new(Vec::new());
    picture.write_to(&mut bytes, image::ImageFormat::Jpeg).unwrap();
    let bytes = bytes.into_inner();
    let decoded = image::load_from_memory(&bytes).unwrap().into_luma8().into_raw();
    let samples = read(&bytes).luma_samples().unwrap();
    assert_eq!(samples.len(), decoded.len());
    assert!(samples.iter().zip(&decoded).all(|(a, b)| a.abs_diff(*b) <= 1));
}

#[test]
fn pixels_change_as_asked() {
    for bytes in &FILES[..3] {
        let mut jpeg = read(bytes);
        // Small steps lose little.
        jpeg.luma.steps = [1; 64];
        let wanted = |x: usize, y: usize| (x * 2 + y) as f32 - 30.0;
        let written = jpeg.with_changes(|y, row| {
            row.iter_mut().enumerate().for_each(|(x, change)| *change += wanted(x, y));
        });
        let mut again = read(&written.unwrap());
        again.luma.steps = [1; 64];
        let (old, new) = (jpeg.luma_samples().unwrap(), again.luma_samples().unwrap());
        for (i, (old, new)) in old.into_iter().zip(new).enumerate() {
            let expected = (f32::from(old) + wanted(i % 17, i / 17)).clamp(0.0, 255.0);
            assert!((f32::from(new) - expected).abs() < 3.0);
        }
    }
}

#[test]
fn pixels_without_own_brightness_are_refused() {
    let unsupported = |bytes: &[u8]| {
        let jpeg = read(bytes);
        assert!(matches!(jpeg.with_changes(|_, _| ()), Err(JpegError::Unsupported(_))));
        assert!(matches!(jpeg.luma_samples(), Err(JpegError::Unsupported(_))));
    };
    unsupported(FILES[3]);
    // Chroma has twice the resolution.
    unsupported(&three_scans(0x21));
    assert!(read(&three_scans(0x11)).luma_samples().is_ok());
    let bytes = encode_with_image_crate(16, 16);
    let find = |marker: [u8; 2]| bytes.windows(2).position(|two| two == marker).unwrap();
    let (frame, scan) = (find([0xFF, 0xC0]), find([0xFF, 0xDA]));
    // RGB, first by the names of the components, then by an Adobe marker.
    let mut named = bytes.clone();
    for (i, name) in b"RGB".iter().enumerate() {
        (named[frame + 10 + 3 * i], named[scan + 5 + 2 * i]) = (*name, *name);
    }
    let jfif = named.windows(4).position(|four| four == b"JFIF").unwrap();
    named[jfif] = b'X';
    unsupported(&named);
    let mut marked = bytes.clone();
    marked[jfif] = b'X';
    marked.splice(2..2, *b"\xFF\xEE\0\x0EAdobe\0\x64\0\0\0\0\0");
    unsupported(&marked);
}

#[test]
fn pictures_over_the_limit_are_refused() {
    let error = Jpeg::read(FILES[0], 560).err();
    assert_eq!(error, Some(JpegError::TooLarge { pixels: 561, pixels_max: 560 }));
}

#[test]
fn other_kinds_of_jpeg_are_refused() {
    let frame = FILES[3].windows(2).position(|marker| marker == [0xFF, 0xC0]).unwrap();
    for (place, value) in [(1, 0xC3), (1, 0xC5), (1, 0xC9), (4, 12)] {
        let mut bytes = FILES[3].to_vec();
        bytes[frame + place] = value;
        assert!(matches!(Jpeg::read(&bytes, 1000), Err(JpegError::Unsupported(_))));
    }
    assert_eq!(Jpeg::read(b"\x89PNG", 1000).err(), Some(JpegError::NotJpeg));
}

#[test]
fn too_many_scans_are_refused() {
    // A grey block of zeros. One scan codes the DC, and two scans each AC coefficient.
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
fn truncated_files_are_refused() {
    for bytes in FILES {
        for length in 2..bytes.len() {
            assert_eq!(Jpeg::read(&bytes[..length], 1000).err(), Some(JpegError::Truncated));
        }
    }
}

#[test]
fn damaged_files_never_panic() {
    let mut random = rng(1);
    let mut readable = 0;
    for round in 0..8000 {
        let mut bytes = FILES[round % FILES.len()].to_vec();
        for _ in 0..=random.random_range(0..4) {
            let place = random.random_range(0..bytes.len());
            match random.random_range(0..4) {
                0 => bytes[place] = random.random_range(0..256) as u8,
                1 => bytes[place] ^= 1 << random.random_range(0..8),
                2 => drop(bytes.remove(place)),
                _ => bytes.insert(place, [0, 0xFF, 0xD0, 0xDA][random.random_range(0..4)]),
            }
        }
        if let Ok(jpeg) = Jpeg::read(&bytes, 1 << 16) {
            readable += 1;
            let luma = changed(&jpeg, 1);
            if let Ok(written) = write(&jpeg, &luma) {
                assert!(read(&written).luma.values == luma);
            }
            read(&jpeg.rewrite(luma));
        }
    }
    assert!(readable > 100);
}
