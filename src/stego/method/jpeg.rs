//! Embeds and extracts payloads in the DCT domain. The stego JPEG differs from its cover by 1 in a
//! few luma coefficients.
//!
//! Encryption and coding are the same as for `adaptive`, but the carriers are the [`MODES`] of
//! every block. The salt is a hash of coefficients that never carry payload bits.

use std::borrow::Cow;
use std::sync::OnceLock;

use sha2::{Digest, Sha256};
use stegcluster_imaging::cache::Cacheable;
use stegcluster_imaging::decode::{Image, ImageFile, Shape};
use stegcluster_imaging::jpeg::{Jpeg, JpegError};
use stegcluster_imaging::pdq::hash_image;
use stegcluster_imaging::{limits, parallel};
use stegcluster_types::{Method, PdqHash};
use zeroize::Zeroizing;

use super::adaptive::{self, BLANK_COST, CostMap, MODES, SearchEffort, WET_COST};
use super::lsb::BitsPerSample;
use super::side_info::SideInfo;
use crate::EmbedParams;
use crate::capacity::{Capacity, EmbedPlan};
use crate::error::{Result, StegoError};
use crate::payload::compress::{self, ReserveFn, Secret};
use crate::payload::envelope::{self, Ciphertext, HEAD_BYTES, PayloadDescriptor};
use crate::payload::keys::{Keystream, MasterKey, Passphrase};
use crate::safety::{self, SafeSize};

const SALT_DOMAIN: &[u8] = b"stegcluster/2/jpeg salt";
const FRESH_DOMAIN: &[u8] = b"stegcluster/2/fresh jpeg salt";
/// The salt is a hash of two coefficients of each 8x8 block: the DC coefficient and the one at this
/// index.
const SALT_MODE: usize = 48;
/// How many coefficients are changed to randomise the salt of a widely shared cover.
const SALT_CHANGES: usize = 8;
/// The largest magnitude of an AC coefficient in a baseline JPEG.
const VALUE_MAX: i16 = 1023;
/// The maximum number of embed attempts. Each retry avoids the changes that had no Huffman code.
const ATTEMPTS: usize = 20;

/// A parsed JPEG cover, with lazily computed costs and perceptual hash.
pub(crate) struct JpegCover {
    jpeg: Jpeg,
    file_bytes: usize,
    /// Present if this program has compressed the cover.
    side_info: Option<SideInfo>,
    /// The shape of the image when it is decoded and upright.
    pub shape: Shape,
    /// The low byte of each carrier.
    lsbs: Vec<u8>,
    safe_size: OnceLock<SafeSize>,
    costs: OnceLock<CostMap>,
    pdq: OnceLock<Option<PdqHash>>,
}

impl Cacheable for JpegCover {
    fn bytes(&self) -> usize {
        // Count the costs too, although only the first embed computes them.
        let luma_bytes = self.jpeg.luma().values.len() * size_of::<i16>();
        let carriers = self.lsbs.len() * (1 + size_of::<u16>());
        let planes = usize::from(self.shape.colours) + usize::from(self.side_info.is_some());
        let coefficients = luma_bytes * planes;
        self.file_bytes + coefficients + carriers + size_of::<Self>()
    }
}

/// A stego JPEG.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct JpegStego {
    pub file: Vec<u8>,
    /// The size of the secret after compression.
    pub packed_bytes: u64,
    /// True if the cover had a payload with the same passphrase, or with none.
    pub overwrites: bool,
}

impl JpegCover {
    /// Parses a JPEG and decodes its coefficients.
    ///
    /// # Errors
    /// [`StegoError::UnsuitableJpeg`] if this kind of JPEG is unsupported, or [`StegoError::Image`]
    /// if the file is corrupt or too large.
    pub fn open(file: &[u8]) -> Result<Self> {
        let shape = ImageFile::open(file)?.upright_shape();
        let jpeg = read(file)?;
        let lsbs = lsbs(&jpeg.luma().values);

        Ok(Self {
            jpeg,
            file_bytes: file.len(),
            side_info: None,
            shape,
            lsbs,
            safe_size: OnceLock::new(),
            costs: OnceLock::new(),
            pdq: OnceLock::new(),
        })
    }

    /// Like [`Self::open`], but embeds with the rounding errors of the compression.
    pub fn with_side_info(file: &[u8], side_info: SideInfo) -> Result<Self> {
        Ok(Self { side_info: Some(side_info), ..Self::open(file)? })
    }

    /// See [`Jpeg::has_stray_data`].
    pub fn has_stray_data(&self) -> bool {
        self.jpeg.has_stray_data()
    }

    /// Returns the largest packed secret that trained detectors are unlikely to find.
    pub fn safe_size(&self) -> SafeSize {
        *self.safe_size.get_or_init(|| safety::jpeg::safe_size(self.jpeg.luma()))
    }

    /// Returns true if the cover has the head of a payload that `master` decrypts.
    fn has_payload(&self, master: &MasterKey) -> bool {
        adaptive::StcDecoder::new(Cow::Borrowed(&self.lsbs), master)
            .is_some_and(|decoder| envelope::is_head(master, &decoder.head(), Method::Jpeg))
    }

    /// Returns the cost of changing each carrier. The costs are computed at the first call.
    fn costs(&self) -> &[u16] {
        self.costs.get_or_init(|| match &self.side_info {
            Some(side_info) => side_info.costs(self.jpeg.luma()),
            None => adaptive::coefficient_costs(self.jpeg.luma()),
        })
    }

    /// Decodes the luma. Returns `None` if the file stores RGB or CMYK.
    pub fn luma_image(&self) -> Option<Image> {
        self.jpeg.luma_image().ok()
    }

    /// Returns the perceptual hash, or `None` if the cover is too flat or has no luma component.
    pub fn pdq(&self) -> Option<PdqHash> {
        *self.pdq.get_or_init(|| hash_image(&self.luma_image()?).hash())
    }

    /// Embeds a secret in a copy of the cover.
    ///
    /// # Errors
    /// [`StegoError::CoverTooSmall`] if the secret does not fit, [`StegoError::UnsuitableJpeg`] if
    /// the file's Huffman tables lack codes for the changes.
    pub fn embed(&self, params: &EmbedParams<'_>) -> Result<JpegStego> {
        let plan = EmbedPlan { encrypted: params.passphrase.is_some(), ..PLAN };
        let capacity = Capacity::new(&self.shape, &plan);
        let packed = compress::pack(params.secret, params.name, capacity.secret_bytes_max());
        capacity.check(packed.bytes.len(), &self.shape, &plan)?;
        let mut values = Cow::Borrowed(&self.jpeg.luma().values);
        let mut changes = Vec::new();
        if params.is_common && params.passphrase.is_some() {
            let positions = randomise_salt(values.to_mut(), self.costs(), params.seed);
            changes = positions.into_iter().map(|pos| (pos, values[pos])).collect();
        }
        let derive_key = || master_key(&self.jpeg, &values, params.passphrase);
        let (master, costs) = parallel::join(derive_key, || self.costs());
        let descriptor = PayloadDescriptor::new(&packed, Method::Jpeg, BitsPerSample::ONE);
        let ciphertext = envelope::seal(&master, params.seed, &descriptor, &packed.bytes);
        let effort = match plan.encrypted {
            true if self.side_info.is_some() => SearchEffort::Exact,
            true if !params.is_common => SearchEffort::SparingBlanks,
            true => SearchEffort::Thorough,
            false => SearchEffort::Fast,
        };
        let file = self.write(changes, costs, &master, &ciphertext, effort)?;
        let overwrites = self.has_payload(&master)
            || (plan.encrypted && self.has_payload(&MasterKey::well_known()));
        Ok(JpegStego { file, packed_bytes: packed.bytes.len() as u64, overwrites })
    }

    /// Embeds `ciphertext` and encodes the file. Also applies `changes`, which must not touch any
    /// carrier.
    fn write(
        &self,
        mut changes: Vec<(usize, i16)>,
        costs: &[u16],
        master: &MasterKey,
        ciphertext: &Ciphertext,
        effort: SearchEffort,
    ) -> Result<Vec<u8>> {
        let values = &self.jpeg.luma().values;
        let salt_changes = changes.len();
        let mut costs = Cow::Borrowed(costs);
        if matches!(effort, SearchEffort::SparingBlanks) {
            for block in safety::jpeg::blank_blocks(self.jpeg.luma()) {
                costs.to_mut()[block * MODES.len()..][..MODES.len()].fill(BLANK_COST);
            }
        }
        for _ in 0..ATTEMPTS {
            let flips = adaptive::flips(&self.lsbs, &costs, master, ciphertext, effort);
            let flips = flips.ok_or_else(uncodable)?;
            changes.truncate(salt_changes);
            changes.extend(flips.map(|(carrier, up)| {
                let pos = carrier_pos(carrier as usize);
                let value = values[pos];
                let side_info = self.side_info.as_ref();
                let up =
                    side_info.and_then(|it| it.is_increment(self.jpeg.luma(), pos)).unwrap_or(up);
                let is_up = (up || value == -VALUE_MAX) && value != VALUE_MAX;
                (pos, if is_up { value + 1 } else { value - 1 })
            }));
            match self.jpeg.write(&changes) {
                Err(JpegError::Uncodable { positions }) => {
                    let carriers: Vec<_> = positions.into_iter().filter_map(carrier_at).collect();
                    // A retry can only avoid changes to carriers. If only salt coefficients lack a
                    // Huffman code, give up.
                    if carriers.is_empty() {
                        break;
                    }
                    let costs = costs.to_mut();
                    carriers.into_iter().for_each(|i| costs[i] = WET_COST);
                }
                written => return written.map_err(from_jpeg_error),
            }
        }
        Err(uncodable())
    }
}

/// The plan for computing a JPEG's capacity, which does not depend on `encrypted`.
const PLAN: EmbedPlan =
    EmbedPlan { method: Method::Jpeg, bits: BitsPerSample::ONE, encrypted: false };

/// Extracts the secret from a stego JPEG. For `reserve` and the errors, see
/// [`crate::Codec::extract_from_file`].
pub(crate) fn extract(
    file: &[u8],
    passphrase: Option<&Passphrase>,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    match read(file) {
        // Embedding rejects such a file, so it cannot have a payload.
        Err(StegoError::UnsuitableJpeg { .. }) => Err(StegoError::NoPayload),
        read => extract_parsed(&read?, passphrase, reserve),
    }
}

/// Returns true if `file` is a JPEG with a secret, open or with this `passphrase`.
pub(crate) fn has_secret(file: &[u8], passphrase: Option<&Passphrase>) -> bool {
    let Ok(jpeg) = read(file) else { return false };
    let opens = |passphrase| {
        // The secret is not needed, so it gets no memory.
        let result = extract_parsed(&jpeg, passphrase, &mut |_| false);
        matches!(result, Ok(_) | Err(StegoError::OutOfMemory))
    };
    opens(None) || (passphrase.is_some() && opens(passphrase))
}

fn extract_parsed(
    jpeg: &Jpeg,
    passphrase: Option<&Passphrase>,
    reserve: ReserveFn<'_>,
) -> Result<Secret> {
    let plane = jpeg.luma();
    let master = master_key(jpeg, &plane.values, passphrase);
    let decoder = adaptive::StcDecoder::new(lsbs(&plane.values).into(), &master);
    let decoder = decoder.ok_or(StegoError::NoPayload)?;
    let head = decoder.head();
    let descriptor = envelope::open_head(&master, &head, Method::Jpeg)?;
    let shape = Shape::grey(jpeg.width().into(), jpeg.height().into());
    // The size is untrusted, because anyone with the key can forge the payload's header.
    if u64::from(descriptor.body_bytes) > Capacity::new(&shape, &PLAN).body_bytes_max(HEAD_BYTES) {
        return Err(StegoError::NoPayload);
    }
    let body = decoder.body(&master, &envelope::head_nonce(&head), descriptor.body_bytes as usize);
    compress::unpack(envelope::open_body(&master, &head, body)?, descriptor.flags, reserve)
}

fn read(file: &[u8]) -> Result<Jpeg> {
    let jpeg = Jpeg::read(file, limits::COVER_PIXELS_MAX).map_err(from_jpeg_error)?;
    let blocks = [jpeg.width(), jpeg.height()].map(|side| usize::from(side.div_ceil(8)));
    if [jpeg.luma().blocks_wide, jpeg.luma().blocks_high] != blocks {
        return Err(unsuitable("its luma is subsampled"));
    }
    Ok(jpeg)
}

fn from_jpeg_error(error: JpegError) -> StegoError {
    match error {
        JpegError::Unsupported(cause) => unsuitable(cause),
        JpegError::Uncodable { .. } => uncodable(),
        other => StegoError::Image(other.into()),
    }
}

fn unsuitable(cause: &str) -> StegoError {
    StegoError::UnsuitableJpeg { cause: cause.to_owned() }
}

fn uncodable() -> StegoError {
    unsuitable("its Huffman tables have no codes for changes")
}

/// Returns the index of a carrier in `DctPlane::values`.
fn carrier_pos(carrier: usize) -> usize {
    carrier / MODES.len() * 64 + usize::from(MODES[carrier % MODES.len()])
}

/// Reverses [`carrier_pos`]. Returns `None` if the coefficient is not a carrier.
fn carrier_at(pos: usize) -> Option<usize> {
    let index = MODES.iter().position(|&carrier| usize::from(carrier) == pos % 64)?;
    Some(pos / 64 * MODES.len() + index)
}

/// Returns the low byte of each carrier. Only its LSB matters.
fn lsbs(values: &[i16]) -> Vec<u8> {
    let mut lsbs = vec![0; values.len() / 64 * MODES.len()];
    let blocks = values.as_chunks::<64>().0.iter();
    for (lsbs, block) in lsbs.as_chunks_mut::<{ MODES.len() }>().0.iter_mut().zip(blocks) {
        // `MODES.map` would compile to a function call for each coefficient.
        lsbs.iter_mut().zip(MODES).for_each(|(lsb, mode)| *lsb = block[usize::from(mode)] as u8);
    }
    lsbs
}

fn master_key(jpeg: &Jpeg, values: &[i16], passphrase: Option<&Passphrase>) -> MasterKey {
    let Some(passphrase) = passphrase else { return MasterKey::well_known() };
    let mut bytes = SALT_DOMAIN.to_vec();
    bytes.extend([jpeg.width(), jpeg.height()].iter().flat_map(|size| size.to_be_bytes()));
    bytes.extend(jpeg.luma().steps.iter().flat_map(|step| step.to_be_bytes()));
    let salted = values.as_chunks::<64>().0.iter().flat_map(|block| [block[0], block[SALT_MODE]]);
    bytes.extend(salted.flat_map(i16::to_be_bytes));
    let digest = Sha256::digest(&bytes);
    MasterKey::new(Some(passphrase), digest.first_chunk().expect("a digest is longer than a salt"))
}

/// Changes a few salt coefficients, chosen by `seed`, and returns their indices. Otherwise all
/// users of a common cover would share a salt, and one precomputed dictionary could attack them
/// all.
fn randomise_salt(values: &mut [i16], costs: &[u16], seed: &[u8]) -> Vec<usize> {
    let key = Sha256::new().chain_update(FRESH_DOMAIN).chain_update(seed).finalize();
    let mut keystream = Keystream::new(&Zeroizing::new(key.into()));
    let blocks = (values.len() / 64) as u32;
    let change = |_| {
        // Change the cheapest of 32 random blocks, to minimise distortion.
        let candidates = (0..32).map(|_| keystream.next_below(blocks) as usize);
        let cheapest =
            candidates.min_by_key(|block| costs[(block + 1) * MODES.len() - 1]).unwrap_or(0);
        let pos = cheapest * 64 + SALT_MODE;
        values[pos] += if values[pos] > 0 { -1 } else { 1 };
        pos
    };
    (0..SALT_CHANGES).map(change).collect()
}

#[cfg(test)]
mod tests {
    use image::codecs::jpeg::JpegEncoder;
    use stegcluster_fixtures::images::noise;

    use super::*;

    /// Returns a part of the built-in cover as a JPEG.
    fn file(width: u32, height: u32, quality: u8) -> Vec<u8> {
        let image = image::load_from_memory(crate::default_cover()).unwrap();
        let image = image.crop_imm(100, 100, width, height).to_rgb8();
        let mut file = Vec::new();
        JpegEncoder::new_with_quality(&mut file, quality).encode_image(&image).unwrap();
        file
    }

    fn capacity(cover: &JpegCover) -> u64 {
        Capacity::new(&cover.shape, &PLAN).secret_bytes_max()
    }

    fn params(secret: &[u8]) -> EmbedParams<'_> {
        EmbedParams {
            cover: crate::CoverFile::new(&[]),
            secret,
            name: None,
            passphrase: None,
            method: None,
            format: crate::OutputFormat::Auto,
            bits: None,
            seed: b"seed",
            metadata: crate::MetadataPolicy::Drop,
            is_common: false,
        }
    }

    fn extract_bytes(file: &[u8], passphrase: Option<&Passphrase>) -> Result<Vec<u8>> {
        extract(file, passphrase, &mut |_| true).map(|secret| secret.bytes)
    }

    #[test]
    fn secrets_round_trip_and_coefficients_change_by_one() {
        let passphrase = Passphrase::new("correct horse".to_owned()).unwrap();
        for (width, height, quality) in
            [(64, 64, 50), (57, 111, 75), (203, 64, 90), (256, 256, 100)]
        {
            let file = file(width, height, quality);
            let cover = JpegCover::open(&file).unwrap();
            let max = usize::try_from(capacity(&cover)).unwrap();
            for bytes in [0, 1, max / 9, max] {
                let secret = noise(7, bytes);
                let keyed = EmbedParams { passphrase: Some(&passphrase), ..params(&secret) };
                let encrypted = cover.embed(&keyed).unwrap().file;
                assert_eq!(
                    cover.embed(&keyed).unwrap().file,
                    encrypted,
                    "a retry gives the same file"
                );
                assert_eq!(extract_bytes(&encrypted, Some(&passphrase)).unwrap(), secret);
                assert_eq!(extract_bytes(&encrypted, None), Err(StegoError::NoPayload));
                let result = cover.embed(&params(&secret)).unwrap().file;
                assert_eq!(extract_bytes(&result, None).unwrap(), secret);
                assert_eq!(extract_bytes(&result, Some(&passphrase)), Err(StegoError::NoPayload));
                let result = read(&result).unwrap();
                let pairs = cover.jpeg.luma().values.iter().zip(&result.luma().values);
                for (pos, (before, after)) in pairs.enumerate() {
                    let max = u16::from(carrier_at(pos).is_some());
                    assert!(before.abs_diff(*after) <= max, "coefficient {pos}");
                }
            }
        }
    }

    #[test]
    fn oversized_secret_is_rejected_with_both_sizes() {
        // If the cover is too small even for the header, `needed_bytes` includes the shortfall.
        for (side, available_bytes, needed_bytes) in [(8, 0, 65), (48, 0, 65), (100, 144, 145)] {
            let cover = JpegCover::open(&file(side, side, 80)).unwrap();
            assert_eq!(capacity(&cover), available_bytes);
            let result = cover.embed(&params(&noise(7, available_bytes as usize + 1)));
            let Err(StegoError::CoverTooSmall {
                needed_bytes: needed,
                available_bytes: available,
                ..
            }) = result
            else {
                panic!("{result:?}");
            };
            assert_eq!((needed, available), (needed_bytes, available_bytes), "{side}x{side}");
        }
    }

    #[test]
    fn common_cover_gets_a_new_salt_per_seed() {
        let passphrase = Passphrase::new("correct horse".to_owned()).unwrap();
        let cover = JpegCover::open(&file(256, 128, 85)).unwrap();
        let salted = |seed: &[u8]| {
            let passphrase = Some(&passphrase);
            let params = EmbedParams { seed, passphrase, is_common: true, ..params(b"secret") };
            let result = cover.embed(&params).unwrap().file;
            assert_eq!(extract_bytes(&result, passphrase).unwrap(), b"secret");
            let luma = read(&result).unwrap().luma().values.clone();
            luma.into_iter().skip(SALT_MODE).step_by(64).collect::<Vec<_>>()
        };
        assert_ne!(salted(b"one"), salted(b"two"));
    }

    #[test]
    fn coefficients_stay_in_baseline_range() {
        let file = file(256, 256, 75);
        let cover = JpegCover::open(&file).unwrap();
        let mut values = cover.jpeg.luma().values.clone();
        for (i, value) in values.iter_mut().enumerate().filter(|(i, _)| i % 64 != 0) {
            *value = if i % 2 == 0 { VALUE_MAX } else { -VALUE_MAX };
        }
        let cover = JpegCover::open(&cover.jpeg.rewrite(&values)).unwrap();
        let result = read(&cover.embed(&params(&noise(7, 500))).unwrap().file).unwrap();
        let before = &cover.jpeg.luma().values;
        let changed = result.luma().values.iter().zip(before).filter(|(a, b)| a != b);
        assert!(changed.clone().count() > 500);
        assert!(changed.clone().all(|(value, _)| value.abs() == VALUE_MAX - 1));
    }
}
