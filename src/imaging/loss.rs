//! What an output image lacks, compared with its input. Each loss becomes a warning for the user.

use serde::{Deserialize, Serialize};
use stegcluster_types::{Remedy, Warning};

/// A part of the input that a user would miss in the output. Thumbnails, previews and maker notes
/// are not reported.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
pub enum Loss {
    /// All frames or pages but the first.
    #[display("the file has several frames or pages, and only the first was used")]
    Frames,
    /// Images that have the sizes of a pyramid, but no such label. They could be pages.
    #[display("the file's further images were left out, as smaller versions of the first")]
    Pyramid,
    /// The further views of one scene, such as the second image of a stereo pair.
    #[display("the photo has several views, and only the first was used")]
    Views,
    /// The CMYK inks, which became sRGB.
    #[display("the CMYK colours were converted to sRGB, and may look different")]
    Cmyk,
    /// The L*a*b* colours, which became sRGB.
    #[display("the Lab colours were converted to sRGB, and may look different")]
    Lab,
    /// A colour space other than sRGB, such as Display P3.
    #[display(
        "the colours were converted to sRGB, because a messenger's conversion would destroy the secret"
    )]
    WideGamut,
    /// A tone curve that is far from that of sRGB, such as linear light.
    #[display("the tone curve was converted to that of sRGB, in which a watermark is evenly faint")]
    ToneCurve,
    /// The high dynamic range of the samples.
    #[display("the HDR colours were converted to standard dynamic range")]
    Hdr,
    /// An HDR gain map.
    #[display("the HDR gain map was removed, so highlights are less bright on HDR displays")]
    GainMap,
    /// The video of a motion photo.
    #[display("the embedded video was removed")]
    Video,
    /// A C2PA manifest, or the link to one.
    #[display("the C2PA manifest was removed, because it no longer validates; sign the result")]
    C2pa,
    /// The GPS position.
    #[display("the GPS position was removed")]
    Gps,
    /// Unused data in a JPEG's scans, which suggests corruption.
    #[display("the JPEG has unused image data, so a part of it may be corrupt; look at the result")]
    StrayData,
    /// The agreement between the file and a length or an offset that the camera wrote into it.
    #[display(
        "the camera data state a length that is no longer true, which shows that the file \
         was changed"
    )]
    CameraNumbers,
    /// A depth map.
    #[display("the depth map was removed, so the background blur can no longer be edited")]
    DepthMap,
    /// Metadata that may have held a credit or a caption.
    #[display(
        "a credit or caption may be missing, because some metadata is corrupt, is too long, or \
         has a position"
    )]
    Caption,
    /// The ICC profile.
    #[display("the colour profile was removed, because it is corrupt or too large")]
    ColourProfile,
    /// A gamma, primaries or an HDR transfer function that only a PNG can declare.
    #[display("the colours may look different, because a JPEG cannot declare their colour space")]
    ColourSpace,
    /// The alpha channel, if it was not opaque.
    #[display("transparent areas became white, because a JPEG has no transparency")]
    Transparency,
    /// The low byte of 16-bit samples.
    #[display("the samples were reduced from 16 to 8 bits, because a JPEG has no more")]
    BitDepth,
}

impl From<&Loss> for Warning {
    fn from(loss: &Loss) -> Self {
        let (code, remedy) = match loss {
            Loss::Frames | Loss::Pyramid | Loss::Views => ("frames_ignored", None),
            Loss::Cmyk | Loss::Lab | Loss::WideGamut | Loss::ToneCurve => {
                ("converted_to_srgb", None)
            }
            Loss::Hdr | Loss::GainMap => ("hdr_removed", None),
            Loss::Video => ("video_removed", None),
            Loss::C2pa => ("c2pa_removed", None),
            Loss::Gps => ("location_removed", Some(Remedy::KeepLocation)),
            Loss::StrayData => ("stray_data", None),
            Loss::CameraNumbers => ("camera_data_outdated", Some(Remedy::RemoveMetadata)),
            Loss::DepthMap => ("depth_map_removed", None),
            Loss::Caption => ("caption_removed", None),
            Loss::ColourProfile | Loss::ColourSpace => ("colour_space_lost", None),
            Loss::Transparency => ("transparency_removed", None),
            Loss::BitDepth => ("bit_depth_reduced", None),
        };
        Self { remedy, ..Self::new(code, loss) }
    }
}
