//! Judges whether a passphrase can be guessed, and makes one that cannot.

use itertools::Itertools as _;

use super::keys::Passphrase;
use crate::error::{Result, StegoError};

/// A passphrase should withstand this many guesses. Twelve random characters do, and
/// so do most phrases of three uncommon words.
const GUESSES_MIN: u64 = 1_000_000_000_000;
/// zxcvbn tries every way of reading symbols as letters. These rare ones would multiply its time.
const COSTLY_SYMBOLS: [char; 4] = ['{', '[', '<', '|'];
/// zxcvbn counts 10 guesses for any character that it does not know. A Chinese character or a
/// Korean syllable is one of thousands, and counts for this many times as much. Eight uncommon ones
/// then pass.
const LARGE_SCRIPT_FACTOR: u64 = 4;
/// Numerals, and characters that are frequent in everyday phrases, count for no more than letters.
const COMMON_CHINESE: &str = "零一二三四五六七八九十百千万我你他她它们的了是不在有和也都就要会能可以这那个\
    上下中大小多少前后天地日月年时明光人民国华家世生心爱好快乐永远事如意来去说到为密码";

fn is_rare(c: &char) -> bool {
    matches!(c, '\u{3400}'..='\u{9fff}' | '\u{ac00}'..='\u{d7a3}') && !COMMON_CHINESE.contains(*c)
}

/// Each syllable of a generated passphrase has 6 bits: a consonant and a vowel.
const CONSONANTS: &[u8; 16] = b"bdfghjkmnprstvwz";
const VOWELS: &[u8; 4] = b"aiou";
const SYLLABLES_PER_WORD: usize = 3;
const SYLLABLES: usize = 4 * SYLLABLES_PER_WORD;

impl Passphrase {
    /// Makes a passphrase of 72 bits that is easy to read aloud, and to type on a phone, such as
    /// `bafuki domisa wotuha zigano`. `random` must come from a secure generator.
    pub fn generate(random: [u8; SYLLABLES]) -> Self {
        let mut text = String::with_capacity(3 * SYLLABLES);
        for (index, byte) in random.into_iter().map(usize::from).enumerate() {
            if index > 0 && index % SYLLABLES_PER_WORD == 0 {
                text.push(' ');
            }
            text.push(CONSONANTS[byte % CONSONANTS.len()].into());
            text.push(VOWELS[byte / CONSONANTS.len() % VOWELS.len()].into());
        }
        Self::new(text).expect("the text is neither empty nor long")
    }

    /// Checks that this passphrase is strong enough for a robust secret.
    pub fn check_for_robust(&self) -> Result<()> {
        if self.is_guessable() { Err(StegoError::GuessablePassphrase) } else { Ok(()) }
    }

    /// Returns true if an attacker can find this passphrase. The estimate is that of zxcvbn (Wheeler
    /// 2016), which knows common passwords, English words, dates and keyboard patterns.
    pub(crate) fn is_guessable(&self) -> bool {
        // The time of the estimate grows with the square of the length, so it sees only an excerpt.
        let guesses = zxcvbn::zxcvbn(&self.excerpt.replace(COSTLY_SYMBOLS, "~"), &[]).guesses();
        let rare_count = self.excerpt.chars().filter(is_rare).unique().count();
        let factor = LARGE_SCRIPT_FACTOR.saturating_pow(rare_count as u32);
        guesses.saturating_mul(factor) < GUESSES_MIN
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_accepted(text: &str) -> bool {
        Passphrase::new(text.to_owned()).unwrap().check_for_robust().is_ok()
    }

    #[test]
    fn long_passphrases_can_be_guessable_too() {
        for text in [
            "1",
            "open sesame",
            "P@ssw0rd2024!",
            "passwordpasswordpassword",
            "qwertyuiopasdfghjkl",
            "abcdefghijklmnopqrstuvwxyz",
            "12345678901234567890",
            "iloveyouforever",
            "我爱你一生一世",
            "我爱你我爱你我爱你我爱你",
            "一二三四五六七八九十",
            "中华人民共和国万岁",
            "祝你生日快乐万事如意",
            "a\nb",
            &"\u{e9}".repeat(100),
            &"a".repeat(2000),
        ] {
            assert!(!is_accepted(text), "{text}");
        }
        for text in [
            "ladder violet oyster mango quartz",
            "xK9#mP2$vL8qR",
            "梯子紫罗兰牡蛎芒果石英",
            "梯子牡蛎芒果石英",
            &("#".repeat(50) + "\nxK9mP2vL8qRt5Z"),
        ] {
            assert!(is_accepted(text), "{text}");
        }
        let check_file =
            |content: &[u8]| Passphrase::from_file(content.to_vec()).unwrap().check_for_robust();
        assert_eq!(check_file(&stegcluster_fixtures::images::noise(1, 32)), Ok(()));
        for content in [&[0x80; 32][..], b"passw\xf6rd"] {
            assert_eq!(check_file(content), Err(StegoError::GuessablePassphrase));
        }
    }

    #[test]
    fn a_generated_passphrase_uses_six_bits_of_each_byte() {
        let generated = Passphrase::generate([0, 1, 15, 16, 32, 63, 64, 77, 200, 130, 41, 255]);
        assert_eq!(generated.as_str(), "badaza bibozu bavana fapozu");
        generated.check_for_robust().unwrap();
    }
}
