//! The example tables of ITU-T T.81, annex K, which most encoders use.

use super::huffman::HuffmanTable;

/// Table K.1, in row-major order.
const LUMA_STEPS: [[u8; 8]; 8] = [
    [16, 11, 10, 16, 24, 40, 51, 61],
    [12, 12, 14, 19, 26, 58, 60, 55],
    [14, 13, 16, 24, 40, 57, 69, 56],
    [14, 17, 22, 29, 51, 87, 80, 62],
    [18, 22, 37, 56, 68, 109, 103, 77],
    [24, 35, 55, 64, 81, 104, 113, 92],
    [49, 64, 78, 87, 103, 121, 120, 101],
    [72, 92, 95, 98, 112, 100, 103, 99],
];
/// Table K.2.
const CHROMA_STEPS: [[u8; 8]; 8] = [
    [17, 18, 24, 47, 99, 99, 99, 99],
    [18, 21, 26, 66, 99, 99, 99, 99],
    [24, 26, 56, 99, 99, 99, 99, 99],
    [47, 66, 99, 99, 99, 99, 99, 99],
    [99; 8],
    [99; 8],
    [99; 8],
    [99; 8],
];

/// Returns libjpeg's luma quantisation table for a `quality` of 1 to 100, in row-major order.
pub fn luma_steps(quality: u8) -> [u16; 64] {
    scale(&LUMA_STEPS, quality)
}

/// Like [`luma_steps`], for both chroma components.
pub(super) fn chroma_steps(quality: u8) -> [u16; 64] {
    scale(&CHROMA_STEPS, quality)
}

fn scale(steps: &[[u8; 8]; 8], quality: u8) -> [u16; 64] {
    let quality = u32::from(quality.clamp(1, 100));
    let percent = if quality < 50 { 5000 / quality } else { 200 - 2 * quality };
    let scaled = |step: u8| ((u32::from(step) * percent + 50) / 100).clamp(1, 255) as u16;
    std::array::from_fn(|mode| scaled(steps[mode / 8][mode % 8]))
}

/// Returns the Huffman tables K.3 to K.6, in the order luma DC, luma AC, chroma DC, chroma AC.
pub(super) fn huffman_tables() -> [HuffmanTable; 4] {
    let luma_ac = [
        0x01, 0x02, 0x03, 0x00, 0x04, 0x11, 0x05, 0x12, 0x21, 0x31, 0x41, 0x06, 0x13, 0x51, 0x61,
        0x07, 0x22, 0x71, 0x14, 0x32, 0x81, 0x91, 0xa1, 0x08, 0x23, 0x42, 0xb1, 0xc1, 0x15, 0x52,
        0xd1, 0xf0, 0x24, 0x33, 0x62, 0x72, 0x82,
    ];
    let chroma_ac = [
        0x00, 0x01, 0x02, 0x03, 0x11, 0x04, 0x05, 0x21, 0x31, 0x06, 0x12, 0x41, 0x51, 0x07, 0x61,
        0x71, 0x13, 0x22, 0x32, 0x81, 0x08, 0x14, 0x42, 0x91, 0xa1, 0xb1, 0xc1, 0x09, 0x23, 0x33,
        0x52, 0xf0, 0x15, 0x62, 0x72, 0xd1, 0x0a, 0x16, 0x24, 0x34, 0xe1, 0x25, 0xf1,
    ];
    [
        dc_table([0, 1, 5, 1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 0, 0, 0]),
        ac_table([0, 2, 1, 3, 3, 2, 4, 3, 5, 5, 4, 4, 0, 0, 1, 125], &luma_ac),
        dc_table([0, 3, 1, 1, 1, 1, 1, 1, 1, 1, 1, 0, 0, 0, 0, 0]),
        ac_table([0, 2, 1, 2, 4, 4, 3, 4, 7, 5, 4, 4, 0, 1, 2, 119], &chroma_ac),
    ]
}

fn dc_table(lengths: [u8; 16]) -> HuffmanTable {
    HuffmanTable { lengths, symbols: (0..=11).collect() }
}

/// `frequent` are the symbols with codes of under 16 bits. The others follow in ascending order.
fn ac_table(lengths: [u8; 16], frequent: &[u8]) -> HuffmanTable {
    let is_rare = |symbol: &u8| matches!(symbol & 15, 1..=10) && !frequent.contains(symbol);
    let symbols = frequent.iter().copied().chain((0..=255).filter(is_rare)).collect();
    HuffmanTable { lengths, symbols }
}
