//! Hides payloads in the coefficients of a JPEG and finds them again. The result is a JPEG that
//! differs from its cover by 1 in a few coefficients of the brightness.
//!
//! The payload is encrypted and coded as by the method `adaptive`. Only the carriers differ: they
//! are the coefficients at [`PLACES`] in every block. The salt is a hash of coefficients that never
//! carry payload bits.

use std::borrow::Cow;
use std::sync::OnceLock;

use sha2::{Digest, Sha256};
use zeroize::Zeroizing;

use super::adaptive::{self, CostMap, Effort, FORBIDDEN, PLACES};
use super::lsb::Bits;
use crate::imaging::ImageError;
use crate::imaging::cache::Cached;
use crate::imaging::decode::{Shape, Source};
use crate::imaging::jpeg::{Jpeg, JpegError};
use crate::imaging::pdq::looks;
use crate::limits;
use crate::record::{Fingerprint, Method};
use crate::stego::capacity::{Plan, Room};
use crate::stego::error::StegoError;
use crate::stego::payload::compress::{self, Secret};
use crate::stego::payload::envelope::{self, Facts, HEAD_BYTES, Sealed, TAG_BYTES};
use crate::stego::payload::keys::{Draws, Master, Passphrase, SALT_BYTES};

const SALT_DOMAIN: &[u8] = b"stegcluster/2/jpeg salt";
const FRESH_DOMAIN: &[u8] = b"stegcluster/2/fresh jpeg salt";
/// The salt depends on this coefficient of each block, and on the block's mean.
const SALT_PLACE: usize = 48;
/// How many coefficients change to give a common cover a new salt.
const FRESH_PLACES: usize = 8;
/// The highest value of an AC coefficient in a baseline JPEG. The lowest is its negative.
const VALUE_MAX: i16 = 1023;
/// How often an embed is tried. If the Huffman tables lack codes for some changes, the next try
/// avoids these coefficients.
const ATTEMPTS: usize = 20;

/// A JPEG cover whose coefficients were read.
pub(crate) struct JpegCover {
    jpeg: Jpeg,
    file_bytes: usize,
    /// The shape of the picture when it is decoded and upright.
    shape: Shape,
    /// See [`lows`].
    lows: Vec<u8>,
    /// See [`JpegCover::safe_bytes`].
    safe_bytes: u64,
    costs: OnceLock<CostMap>,
    looks: OnceLock<Option<Fingerprint>>,
}

impl Cached for JpegCover {
    fn bytes(&self) -> usize {
        // The file, the coefficients of up to three components, the low bits of the carriers, and
        // their costs, which the first embed adds.
        let luma_bytes = self.jpeg.luma().values.len() * size_of::<i16>();
        let carriers = self.lows.len() * (1 + size_of::<u16>());
        let coefficients = luma_bytes * usize::from(self.shape.colours);
        self.file_bytes + coefficients + carriers + size_of::<Self>()
    }
}

/// What to hide in a [`JpegCover`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct JpegParams<'a> {
    pub secret: &'a [u8],
    /// The name of the secret's file, to be hidden with it.
    pub name: Option<&'a str>,
    pub passphrase: Option<&'a Passphrase>,
    /// A different seed gives different encryption keys.
    pub seed: &'a [u8],
    /// True for a cover that many people have.
    pub is_common: bool,
}

/// A JPEG with a secret in it.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct JpegStego {
    pub file: Vec<u8>,
    /// The size of the secret after compression.
    pub packed_bytes: u64,
}

impl JpegCover {
    /// # Errors
    /// [`StegoError::UnsuitableJpeg`] if nothing can be hidden in this kind of JPEG. Other errors
    /// if the file is damaged or too large.
    pub fn open(file: &[u8]) -> Result<Self, StegoError> {
        let shape = Source::open(file)?.upright_shape();
        let jpeg = read(file)?;
        let lows = lows(&jpeg.luma().values);
        let safe_bytes = safe_bytes(&jpeg).min(Room::new(&shape, &PLAN).capacity_bytes());
        let (costs, looks) = Default::default();
        Ok(Self { jpeg, file_bytes: file.len(), shape, lows, safe_bytes, costs, looks })
    }

    pub fn shape(&self) -> Shape {
        self.shape
    }

    /// Returns the cost of changing each carrier. The costs are computed at the first call.
    fn costs(&self) -> &[u16] {
        self.costs.get_or_init(|| adaptive::coefficient_costs(self.jpeg.luma()))
    }

    /// Returns the cover's fingerprint. `None` if the cover has too little detail to be recognised,
    /// or if its first component is not brightness.
    pub fn looks(&self) -> Option<Fingerprint> {
        let look = || {
            let samples = self.jpeg.luma_samples().ok()?;
            let (width, height) = (self.jpeg.width().into(), self.jpeg.height().into());
            looks(width, height, &samples).fingerprint()
        };
        *self.looks.get_or_init(look)
    }

    /// Returns the size of the largest packed secret that trained detectors hardly find.
    pub fn safe_bytes(&self) -> u64 {
        self.safe_bytes
    }

    /// Returns the cover with the secret in it, as a JPEG.
    ///
    /// # Errors
    /// [`StegoError::CoverTooSmall`] if the secret does not fit, [`StegoError::UnsuitableJpeg`] if
    /// the file's Huffman tables lack codes for the changes.
    pub fn embed(&self, params: &JpegParams<'_>) -> Result<JpegStego, StegoError> {
        let plan = Plan { encrypted: params.passphrase.is_some(), ..PLAN };
        let room = Room::new(&self.shape, &plan);
        let packed = compress::pack(params.secret, params.name, room.capacity_bytes());
        room.check(packed.bytes.len(), &self.shape, &plan)?;
        let mut values = Cow::Borrowed(&self.jpeg.luma().values);
        let mut changes = Vec::new();
        if params.is_common && params.passphrase.is_some() {
            let places = freshen_salt(values.to_mut(), self.costs(), params.seed);
            changes = places.into_iter().map(|place| (place, values[place])).collect();
        }
        let master = master(&self.jpeg, &values, params.passphrase);
        let body_bytes = packed.bytes.len() + TAG_BYTES;
        let facts = Facts {
            how: packed.how,
            method: Method::Jpeg,
            bits: Bits::ONE,
            body_bytes: u32::try_from(body_bytes).expect("SECRET_BYTES_MAX is far below 4 GiB"),
        };
        let sealed = envelope::seal(&master, params.seed, &facts, &packed.bytes);
        let effort = if plan.encrypted { Effort::Covert } else { Effort::Open };
        let file = self.write(changes, &master, &sealed, effort)?;
        Ok(JpegStego { file, packed_bytes: packed.bytes.len() as u64 })
    }

    /// Writes head and body. `changes` lists the coefficients that already differ from the cover.
    /// None of them is a carrier.
    fn write(
        &self,
        mut changes: Vec<(usize, i16)>,
        master: &Master,
        sealed: &Sealed,
        effort: Effort,
    ) -> Result<Vec<u8>, StegoError> {
        let (values, others) = (&self.jpeg.luma().values, changes.len());
        let mut costs = Cow::Borrowed(self.costs());
        for _ in 0..ATTEMPTS {
            let flips = adaptive::flips(&self.lows, &costs, master, sealed, effort);
            let flips = flips.ok_or_else(no_codes)?;
            changes.truncate(others);
            changes.extend(flips.map(|(carrier, up)| {
                let place = place_of(carrier as usize);
                let value = values[place];
                let is_up = (up || value == -VALUE_MAX) && value != VALUE_MAX;
                (place, if is_up { value + 1 } else { value - 1 })
            }));
            match self.jpeg.write(&changes) {
                Err(JpegError::Uncodable { places }) => {
                    let carriers: Vec<usize> = places.into_iter().filter_map(carrier_at).collect();
                    // No carrier is the cause, so the next attempt would fail too.
                    if carriers.is_empty() {
                        break;
                    }
                    let costs = costs.to_mut();
                    carriers.into_iter().for_each(|at| costs[at] = FORBIDDEN);
                }
                written => return written.map_err(refused),
            }
        }
        Err(no_codes())
    }
}

/// The plan for hiding in a JPEG. `encrypted` does not change the capacity.
const PLAN: Plan = Plan { method: Method::Jpeg, bits: Bits::ONE, encrypted: false };

/// Finds the secret that [`JpegCover::embed`] hid. For `grant` and the errors, see
/// [`crate::stego::Codec::extract_within`].
pub(crate) fn find(
    file: &[u8],
    passphrase: Option<&Passphrase>,
    grant: &mut dyn FnMut(u64) -> bool,
) -> Result<Secret, StegoError> {
    let jpeg = match read(file) {
        // Nothing can be hidden in such a file.
        Err(StegoError::UnsuitableJpeg { .. }) => return Err(StegoError::NoPayload),
        read => read?,
    };
    let plane = jpeg.luma();
    let master = master(&jpeg, &plane.values, passphrase);
    let cells = adaptive::Reader::new(lows(&plane.values).into(), &master);
    let cells = cells.ok_or(StegoError::NoPayload)?;
    let head = cells.head();
    let facts = envelope::open_head(&master, &head, Method::Jpeg)?;
    let (width, height) = (u32::from(jpeg.width()), u32::from(jpeg.height()));
    let shape = Shape { width, height, colours: 1, alpha: false, sample_bytes: 1 };
    // Whoever has the key can write any size into the head.
    if u64::from(facts.body_bytes) > Room::new(&shape, &PLAN).body_bytes_max(HEAD_BYTES) {
        return Err(StegoError::NoPayload);
    }
    let body = cells.body(&master, &envelope::nonce_of(&head), facts.body_bytes as usize);
    compress::unpack(envelope::open_body(&master, &head, body)?, facts.how, grant)
}

fn read(file: &[u8]) -> Result<Jpeg, StegoError> {
    let jpeg = Jpeg::read(file, limits::COVER_PIXELS_MAX).map_err(refused)?;
    let blocks = [jpeg.width(), jpeg.height()].map(|side| usize::from(side.div_ceil(8)));
    if [jpeg.luma().blocks_wide, jpeg.luma().blocks_high] != blocks {
        return Err(unsuitable("its brightness has a lower resolution than its colours"));
    }
    Ok(jpeg)
}

fn refused(error: JpegError) -> StegoError {
    match error {
        JpegError::TooLarge { pixels, pixels_max } => {
            StegoError::Image(ImageError::TooManyPixels { pixels, max: pixels_max })
        }
        JpegError::Unsupported(cause) => unsuitable(cause),
        JpegError::Uncodable { .. } => no_codes(),
        JpegError::NotJpeg | JpegError::Truncated | JpegError::Damaged(_) => {
            StegoError::Image(ImageError::NotAPicture { cause: error.to_string() })
        }
    }
}

fn unsuitable(cause: &str) -> StegoError {
    StegoError::UnsuitableJpeg { cause: cause.to_owned() }
}

fn no_codes() -> StegoError {
    unsuitable("its Huffman tables have no codes for changes")
}

/// Returns the position of a carrier in [`Plane::values`].
fn place_of(carrier: usize) -> usize {
    carrier / PLACES.len() * 64 + usize::from(PLACES[carrier % PLACES.len()])
}

/// Reverses [`place_of`]. Returns `None` if the coefficient carries nothing.
fn carrier_at(place: usize) -> Option<usize> {
    let index = PLACES.iter().position(|&carrier| usize::from(carrier) == place % 64)?;
    Some(place / 64 * PLACES.len() + index)
}

/// Returns how many packed bytes trained detectors hardly find: 0.05 bits for each AC coefficient
/// that is not 0.
fn safe_bytes(jpeg: &Jpeg) -> u64 {
    let is_set = |values: &[i16; 64]| values[1..].iter().filter(|value| **value != 0).count();
    let set: usize = jpeg.luma().values.as_chunks().0.iter().map(is_set).sum();
    (set as u64 / 20 / 8).saturating_sub((HEAD_BYTES + TAG_BYTES) as u64)
}

/// Returns one byte for each carrier. Only its lowest bit matters.
fn lows(values: &[i16]) -> Vec<u8> {
    let mut lows = vec![0; values.len() / 64 * PLACES.len()];
    let blocks = values.as_chunks::<64>().0.iter();
    for (lows, block) in lows.as_chunks_mut::<{ PLACES.len() }>().0.iter_mut().zip(blocks) {
        // `PLACES.map` would compile to a function call for each coefficient.
        lows.iter_mut().zip(PLACES).for_each(|(low, place)| *low = block[usize::from(place)] as u8);
    }
    lows
}

fn master(jpeg: &Jpeg, values: &[i16], passphrase: Option<&Passphrase>) -> Master {
    let Some(passphrase) = passphrase else { return Master::open() };
    let mut bytes = SALT_DOMAIN.to_vec();
    bytes.extend([jpeg.width(), jpeg.height()].iter().flat_map(|size| size.to_be_bytes()));
    bytes.extend(jpeg.luma().steps.iter().flat_map(|step| step.to_be_bytes()));
    let salted = values.as_chunks::<64>().0.iter().flat_map(|block| [block[0], block[SALT_PLACE]]);
    bytes.extend(salted.flat_map(i16::to_be_bytes));
    let digest: [u8; 32] = Sha256::digest(&bytes).into();
    let mut salt = [0; SALT_BYTES];
    salt.copy_from_slice(&digest[..SALT_BYTES]);
    Master::new(Some(passphrase), &salt)
}

/// Changes a few coefficients that the salt depends on, as `seed` decides. This is for covers that
/// many people have: if all of them had the same salt, an attacker could use one precomputed
/// dictionary of passphrases for all. Returns the indices of the changed values.
fn freshen_salt(values: &mut [i16], costs: &[u16], seed: &[u8]) -> Vec<usize> {
    let key = Sha256::new().chain_update(FRESH_DOMAIN).chain_update(seed).finalize();
    let mut draws = Draws::new(&Zeroizing::new(key.into()));
    let blocks = (values.len() / 64) as u32;
    let change = |_| {
        // Draw 32 blocks and take the one with the lowest cost: it hides the change best.
        let drawn = (0..32).map(|_| draws.below(blocks) as usize);
        let busiest = drawn.min_by_key(|block| costs[(block + 1) * PLACES.len() - 1]).unwrap_or(0);
        let place = busiest * 64 + SALT_PLACE;
        values[place] += if values[place] > 0 { -1 } else { 1 };
        place
    };
    (0..FRESH_PLACES).map(change).collect()
}

#[cfg(test)]
mod tests {
    use image::codecs::jpeg::JpegEncoder;

    use super::*;
    use crate::imaging::testing::noise;

    /// Returns a part of the built-in cover as a JPEG.
    fn file(width: u32, height: u32, quality: u8) -> Vec<u8> {
        let picture = image::load_from_memory(crate::stego::default_cover()).unwrap();
        let picture = picture.crop_imm(100, 100, width, height).to_rgb8();
        let mut file = Vec::new();
        JpegEncoder::new_with_quality(&mut file, quality).encode_image(&picture).unwrap();
        file
    }

    fn capacity(cover: &JpegCover) -> u64 {
        Room::new(&cover.shape, &PLAN).capacity_bytes()
    }

    fn params(secret: &[u8]) -> JpegParams<'_> {
        JpegParams { secret, name: None, passphrase: None, seed: b"seed", is_common: false }
    }

    fn found(file: &[u8], passphrase: Option<&Passphrase>) -> Result<Vec<u8>, StegoError> {
        find(file, passphrase, &mut |_| true).map(|secret| secret.bytes)
    }

    #[test]
    fn secrets_come_back_and_coefficients_change_by_one() {
        let passphrase = Passphrase::new("correct horse".to_owned()).unwrap();
        for (width, height, quality) in
            [(64, 64, 50), (57, 111, 75), (203, 64, 90), (256, 256, 100)]
        {
            let file = file(width, height, quality);
            let cover = JpegCover::open(&file).unwrap();
            let most = usize::try_from(capacity(&cover)).unwrap();
            for bytes in [0, 1, most / 9, most] {
                let secret = noise(7, bytes);
                let keyed = JpegParams { passphrase: Some(&passphrase), ..params(&secret) };
                let sealed = cover.embed(&keyed).unwrap().file;
                assert_eq!(
                    cover.embed(&keyed).unwrap().file,
                    sealed,
                    "a retry gives the same file"
                );
                assert_eq!(found(&sealed, Some(&passphrase)).unwrap(), secret);
                assert_eq!(found(&sealed, None), Err(StegoError::NoPayload));
                let result = cover.embed(&params(&secret)).unwrap().file;
                assert_eq!(found(&result, None).unwrap(), secret);
                assert_eq!(found(&result, Some(&passphrase)), Err(StegoError::NoPayload));
                let result = read(&result).unwrap();
                let pairs = cover.jpeg.luma().values.iter().zip(&result.luma().values);
                for (place, (before, after)) in pairs.enumerate() {
                    let most = u16::from(carrier_at(place).is_some());
                    assert!(before.abs_diff(*after) <= most, "coefficient {place}");
                }
            }
        }
    }

    #[test]
    fn what_does_not_fit_is_refused_with_both_sizes() {
        // If not even the head fits, the bytes that it lacks are added to the needed bytes.
        for (side, available_bytes, needed_bytes) in [(8, 0, 65), (48, 0, 65), (100, 144, 145)] {
            let cover = JpegCover::open(&file(side, side, 80)).unwrap();
            assert_eq!(capacity(&cover), available_bytes);
            let refused = cover.embed(&params(&noise(7, available_bytes as usize + 1)));
            let Err(StegoError::CoverTooSmall {
                needed_bytes: needed, available_bytes: held, ..
            }) = refused
            else {
                panic!("{refused:?}");
            };
            assert_eq!((needed, held), (needed_bytes, available_bytes), "{side}x{side}");
        }
    }

    #[test]
    fn a_common_cover_has_another_salt_for_each_secret() {
        let passphrase = Passphrase::new("correct horse".to_owned()).unwrap();
        let cover = JpegCover::open(&file(256, 128, 85)).unwrap();
        let salted = |seed: &[u8]| {
            let passphrase = Some(&passphrase);
            let params = JpegParams { seed, passphrase, is_common: true, ..params(b"secret") };
            let result = cover.embed(&params).unwrap().file;
            assert_eq!(found(&result, passphrase).unwrap(), b"secret");
            let luma = read(&result).unwrap().luma().values.clone();
            luma.into_iter().skip(SALT_PLACE).step_by(64).collect::<Vec<_>>()
        };
        assert_ne!(salted(b"one"), salted(b"two"));
    }

    #[test]
    fn values_stay_within_a_baseline_jpeg() {
        let file = file(256, 256, 75);
        let cover = JpegCover::open(&file).unwrap();
        let mut values = cover.jpeg.luma().values.clone();
        for (at, value) in values.iter_mut().enumerate().filter(|(at, _)| at % 64 != 0) {
            *value = if at % 2 == 0 { VALUE_MAX } else { -VALUE_MAX };
        }
        let cover = JpegCover::open(&cover.jpeg.rewrite(values)).unwrap();
        let result = read(&cover.embed(&params(&noise(7, 500))).unwrap().file).unwrap();
        let before = &cover.jpeg.luma().values;
        let changed = result.luma().values.iter().zip(before).filter(|(a, b)| a != b);
        assert!(changed.clone().count() > 500);
        assert!(changed.clone().all(|(value, _)| value.abs() == VALUE_MAX - 1));
    }
}
