//! What an output image lacks, compared with its input. Each loss becomes a warning for the user.

use serde::{Deserialize, Serialize};

/// A part of the input that a user would miss in the output. Thumbnails, previews and maker notes
/// are not reported.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize, derive_more::Display)]
pub enum Loss {
    #[display("the file has several frames or pages, and only the first was used")]
    Frames,
    #[display("the CMYK colours were converted to sRGB")]
    Cmyk,
    #[display("the HDR colours were converted to standard dynamic range")]
    Hdr,
    #[display("the HDR gain map was removed, so highlights are less bright on HDR displays")]
    GainMap,
    #[display("the embedded video was removed")]
    Video,
    #[display("the C2PA manifest was removed, because it no longer validates; sign the result")]
    C2pa,
    #[display("the GPS position was removed; --keep-metadata keeps it")]
    Gps,
    #[display("the JPEG has unused image data, so a part of it may be corrupt; look at the result")]
    StrayData,
    #[display("the depth map was removed, so the background blur can no longer be edited")]
    DepthMap,
    #[display("a credit or caption was removed, because it is corrupt, too long or not text")]
    Caption,
    #[display("the colour profile was removed, because it is corrupt or too large")]
    ColourProfile,
}
