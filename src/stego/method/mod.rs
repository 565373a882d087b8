//! The embedding methods. Each decides which samples or DCT coefficients carry the payload's bits.
//! Begin with `lsb`, the simplest.

pub(crate) mod adaptive;
pub(crate) mod jpeg;
pub(crate) mod lsb;
pub(crate) mod robust;
pub(crate) mod side_info;
pub(crate) mod spread;
