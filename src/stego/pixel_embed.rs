//! The steps of an embed that gives a PNG: load the cover, write the payload, judge the result.

use std::cell::LazyCell;
use std::sync::Arc;

use stegcluster_imaging::luma::luma;
use stegcluster_types::Background;

use super::cache::PixelCover;
use super::capacity::{Capacity, EmbedPlan};
use super::error::Result;
use super::method::adaptive::SearchEffort;
use super::method::robust;
use super::payload::compress;
use super::payload::envelope::{self, PayloadDescriptor};
use super::payload::header::HEADER_CARRIERS;
use super::payload::keys::MasterKey;
use super::safety::{self, Risk};
use super::warning::warnings;
use super::{Codec, EmbedParams, StegoImage, cover_info, embed};

impl Codec {
    /// Embeds with `plan`, whose method must not be `jpeg`.
    pub(super) fn embed_in_pixels(
        &self,
        params: &EmbedParams<'_>,
        plan: &EmbedPlan,
        padding: Option<&embed::Padding>,
    ) -> Result<StegoImage> {
        let mut source = None;
        let shape = match self.cache.peek::<PixelCover>(params.cover.sha256) {
            Some(cover) => cover.image.shape,
            None => source.insert(params.cover.open()?).upright_shape(),
        };
        let capacity = Capacity::new(&shape, plan);
        let packed = compress::pack(params.secret, params.name, capacity.secret_bytes_max());
        capacity.check(packed.bytes.len(), &shape, plan)?;
        let cover = self.cache.get_or_load(params.cover.sha256, || {
            // `source` is `None` if the cover was evicted meanwhile.
            let source = source.map_or_else(|| params.cover.open(), Ok)?;
            PixelCover::open(source, params.cover.sha256)
        })?;
        let background = shape.alpha.then_some(Background::White);
        robust::check_cover(params, &shape, || Ok(luma(&cover.image, background)))?;
        let keeps_structure = params.keeps_structure();
        let grey_capacity = Capacity::from_pixels(shape.pixels(), 1, plan);
        let may_be_grey = keeps_structure && grey_capacity.holds(packed.bytes.len() as u64);
        let cover = may_be_grey.then(|| cover.as_grey(&self.cache)).flatten().unwrap_or(cover);
        let mut risk = Risk::of_request(plan.encrypted, params.is_common);
        let mut overwrites = cover.has_open_payload();
        let file = if plan.is_plain() {
            let mut rows = embed::write_plain(&cover.image, plan.bits, &packed);
            if let Some(padding) = padding {
                let end = HEADER_CARRIERS + plan.bits.carriers(packed.bytes.len());
                embed::write_padding(&cover.image, &mut rows, end, padding);
            }
            cover.encode_plain(rows, params.metadata, &self.cache)
        } else {
            let shape = cover.image.shape;
            let cleared = embed::without_plain_payload(&cover.image);
            let image = cleared.as_ref().unwrap_or(&cover.image);
            let needs_new_salt = params.is_common && params.passphrase.is_some();
            let mut first_rows = Vec::new();
            if needs_new_salt {
                let rows = embed::salt_rows(&shape) as usize;
                first_rows.extend_from_slice(&image.raster[..rows * shape.row_bytes()]);
                embed::randomise_salt(&shape, &mut first_rows, params.seed);
            }
            let salted = if needs_new_salt { &first_rows } else { &image.raster };
            let master = MasterKey::new(params.passphrase, &embed::salt(&shape, salted));
            overwrites |= plan.encrypted && embed::has_keyed_payload(image, &master);
            let descriptor = PayloadDescriptor::new(&packed, plan.method, plan.bits);
            let ciphertext = envelope::seal(&master, params.seed, &descriptor, &packed.bytes);
            // Compute the costs from the original cover. `without_plain_payload` changes at most
            // one low bit, which makes no difference to them.
            let costs = LazyCell::new(|| cover.costs(&self.cache));
            let effort =
                if keeps_structure { SearchEffort::SparingBlanks } else { SearchEffort::Thorough };
            let mut rows = embed::write_ciphertext(
                image,
                || Arc::clone(&costs),
                plan,
                &master,
                &ciphertext,
                effort,
            );
            drop(ciphertext);
            if needs_new_salt {
                embed::randomise_salt(&shape, &mut rows, params.seed);
            }
            drop(cleared);
            risk = risk.or_else(|| {
                let adaptive = || cover.safe_size(&costs);
                let safe_size = safety::of_pixel_method(plan.method, params.cover.bytes, adaptive);
                Risk::of_size(packed.bytes.len() as u64, safe_size)
            });
            drop(costs);
            cover.encode(rows, params.metadata)
        };
        Ok(StegoImage {
            file,
            method: plan.method,
            warnings: warnings(risk, overwrites, &cover.losses(params.metadata)),
            cover_info: cover_info(&shape, plan),
            pdq: cover.pdq,
        })
    }
}
