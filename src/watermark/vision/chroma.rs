//! The colours of an image, without its luma. Begin with [`Chroma::new`].

use stegcluster_imaging::decode::{Image, Shape};
use stegcluster_imaging::luma::chroma;

use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane};
use crate::vision::resample::{Flow, Resampler};

/// The chroma is reduced to at most this many pixels, squared.
const SIDE_MAX: f64 = 640.0;

/// The Cb and Cr of an upright image, at a low resolution.
pub(crate) struct Chroma {
    planes: [Image; 2],
    /// The image's pixels per pixel of the planes, along one side.
    factor: f64,
}

/// The means of Y, Cb and Cr over the cells of a frame.
pub(crate) type ColourCells = [Plane; 3];

impl Chroma {
    /// Reduces the colours of `image`. Transparent pixels count as grey.
    pub fn new(image: &Image) -> Self {
        let Shape { width, height, .. } = image.shape;
        let factor = ((image.shape.pixels() as f64).sqrt() / SIDE_MAX).ceil() as u32;
        let factor = factor.clamp(1, width.min(height));
        Self { planes: chroma(image, factor), factor: factor.into() }
    }

    /// Adds the chroma to the cells of a `luma`. They begin at the origin and have a side of
    /// `cell_units`. `to_image` maps units to the image's pixels.
    pub fn cells(
        &self,
        luma: Plane,
        cell_units: f64,
        to_image: &Homography,
        flow: Option<&Flow>,
    ) -> Option<ColourCells> {
        let to_planes = to_image.then(&Homography::scaling([1.0 / self.factor; 2]));
        let extent = luma.size().map(|cells| cells as f64 * cell_units);
        let size = luma.size().map(|cells| 2 * cells);
        let [blue, red] = self.planes.each_ref().map(|plane| {
            let resampler = Resampler::new(&ImageView::from_grey(plane), &to_planes, extent, size)?;
            Some(resampler.resample(flow).luma.downscale(2.0))
        });
        Some([luma, blue?, red?])
    }
}
