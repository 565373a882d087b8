//! Finds the pixels of pure white and pure black. Shops demand that a background stays so.

use crate::vision::plane::ImageView;

/// One bit for each pixel, which is set if it is pure.
#[derive(Default)]
pub(crate) struct PurePixels {
    words_wide: usize,
    words: Vec<u64>,
    /// The share of all pixels that are pure.
    pub share: f32,
}

impl PurePixels {
    pub fn new(image: &ImageView) -> Self {
        let word = |levels: &[u8]| {
            levels.iter().rfold(0, |word, level| word << 1 | u64::from(matches!(level, 0 | 255)))
        };
        let rows = image.samples.chunks_exact(image.width);
        let words = Vec::from_iter(rows.flat_map(|row| row.chunks(64).map(word)));
        let count: usize = words.iter().map(|word| word.count_ones() as usize).sum();
        let share = count as f32 / image.samples.len() as f32;
        Self { words_wide: image.width.div_ceil(64), words, share }
    }

    /// Returns the heap memory in bytes.
    pub fn bytes(&self) -> usize {
        size_of_val(&self.words[..])
    }

    /// Sets `delta` to 0 at the pure pixels of row `y`.
    pub fn clear(&self, y: usize, delta: &mut [f32]) {
        let words = &self.words[y * self.words_wide..];
        for (deltas, &word) in delta.chunks_mut(64).zip(words).filter(|(_, word)| **word != 0) {
            let pure = deltas.iter_mut().enumerate().filter(|(bit, _)| word >> bit & 1 == 1);
            pure.for_each(|(_, delta)| *delta = 0.0);
        }
    }
}
