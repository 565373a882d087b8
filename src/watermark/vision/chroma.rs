//! The colours of an image, without its luma.

use stegcluster_imaging::decode::{Image, Shape};
use stegcluster_imaging::luma::chroma;

use crate::vision::homography::Homography;
use crate::vision::plane::{ImageView, Plane, downscale_grey};
use crate::vision::resample::{Flow, Resampler};

/// The chroma is reduced to at most this many pixels, squared.
const SIDE_MAX: f64 = 640.0;

/// The Cb and Cr of an upright image, at a low resolution.
pub(crate) struct Chroma {
    pub planes: [ChromaPlane; 2],
}

pub(crate) struct ChromaPlane {
    pub samples: Image,
    /// The samples per pixel of the image, along x and y.
    pub scale: [f64; 2],
}

/// The means of Y, Cb and Cr over the cells of a frame.
pub(crate) type ColourCells = [Plane; 3];

impl Chroma {
    /// Reduces the colours of `image`. Transparent pixels count as grey.
    pub fn new(image: &Image) -> Self {
        let factor = downscale_factor(image.shape);
        let scale = [f64::from(factor).recip(); 2];
        Self { planes: chroma(image, factor).map(|samples| ChromaPlane { samples, scale }) }
    }

    /// Reduces the Cb and Cr of an image that has this `shape`. They may be subsampled.
    pub fn from_planes(planes: [Image; 2], shape: Shape) -> Self {
        let reduce = |plane: Image| {
            let factor = f64::from(downscale_factor(plane.shape));
            let scale_x = f64::from(plane.shape.width) / f64::from(shape.width) / factor;
            let scale_y = f64::from(plane.shape.height) / f64::from(shape.height) / factor;
            ChromaPlane { samples: downscale_grey(&plane, factor), scale: [scale_x, scale_y] }
        };
        Self { planes: planes.map(reduce) }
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
        let extent = luma.size().map(|cells| cells as f64 * cell_units);
        let size = luma.size().map(|cells| 2 * cells);
        let [blue, red] = self.planes.each_ref().map(|plane| {
            let to_plane = to_image.then(&Homography::scaling(plane.scale));
            let samples = ImageView::from_grey(&plane.samples);
            let resampler = Resampler::new(&samples, &to_plane, extent, size)?;
            Some(resampler.resample(flow).luma.downscale(2.0))
        });
        Some([luma, blue?, red?])
    }
}

fn downscale_factor(shape: Shape) -> u32 {
    let factor = ((shape.pixels() as f64).sqrt() / SIDE_MAX).ceil() as u32;
    factor.clamp(1, shape.width.min(shape.height))
}
