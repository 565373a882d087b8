//! The embedding methods. Each decides which samples or DCT coefficients carry the payload's bits.
//! Begin with `lsb`, the simplest.

pub(crate) mod adaptive;
pub(crate) mod jpeg;
pub(crate) mod lsb;
pub(crate) mod robust;
pub(crate) mod side_info;

/// Maps any index into `0..length`. Index -1 repeats index 0.
#[inline(always)]
fn mirror(index: isize, length: usize) -> usize {
    if (index as usize) < length {
        return index as usize;
    }
    let index = index.rem_euclid(2 * length as isize) as usize;
    index.min(2 * length - 1 - index)
}
