//! The characters that no name may have.

/// Returns true for control characters, line and paragraph separators, the blank Braille pattern,
/// annotation controls, and Unicode's `Default_Ignorable_Code_Point`, which includes the
/// bidirectional controls. The list is fixed here, so that no library update can invalidate a
/// stored name.
pub fn is_invisible(c: char) -> bool {
    c.is_control()
        || matches!(
            u32::from(c),
            0xAD | 0x34F | 0x61C | 0x115F..=0x1160 | 0x17B4..=0x17B5 | 0x180B..=0x180F
            | 0x200B..=0x200F | 0x2028..=0x202E | 0x2060..=0x206F | 0x2800 | 0x3164
            | 0xFE00..=0xFE0F | 0xFEFF | 0xFFA0 | 0xFFF0..=0xFFFC | 0x1BCA0..=0x1BCA3
            | 0x1D173..=0x1D17A | 0xE0000..=0xE0FFF
        )
}
