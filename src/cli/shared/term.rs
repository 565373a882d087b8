//! Terminal support: size, colours, word wrapping and a full-screen view.

use std::io::{self, IsTerminal as _, Write as _};
use std::time::Duration;

use console::{Term, measure_text_width, truncate_str};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcsetattr,
};
use stegcluster_api::record::escape_invisible;
use stegcluster_ops::client::StopSignal;
use stegcluster_platform::clock;

/// How often to check the stop signal while waiting for a key.
const KEY_POLL: Duration = Duration::from_millis(50);

/// Returns the terminal width, or `None` if stdout is not a terminal.
pub fn columns() -> Option<usize> {
    io::stdout().is_terminal().then(|| size().0)
}

/// Returns the terminal size as `(columns, rows)`. It is 80 by 24 if the terminal reports none.
pub fn size() -> (usize, usize) {
    let (rows, columns) = Term::stdout().size();
    (columns.into(), rows.into())
}

/// The semantic colour of a piece of text.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Style {
    #[default]
    Plain,
    Good,
    /// Yellow.
    Warning,
    /// Bold red.
    Bad,
    /// Dimmed, for secondary details.
    Faint,
}

/// Wraps `text` in ANSI colour codes if colour is enabled for stdout.
pub fn styled(text: &str, style: Style) -> String {
    let plain = console::style(text);
    let styled = match style {
        Style::Plain => plain,
        Style::Good => plain.green(),
        Style::Warning => plain.yellow(),
        Style::Bad => plain.red().bold(),
        Style::Faint => plain.dim(),
    };
    styled.to_string()
}

/// Word-wraps `text` to `width` columns, and indents continuation lines by `indent` spaces.
/// Never splits a word.
pub fn wrapped(text: &str, width: usize, indent: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text.split_whitespace() {
        let used = measure_text_width(&line);
        let empty = line.trim().is_empty();
        if !empty && used + 1 + measure_text_width(word) > width {
            lines.push(std::mem::replace(&mut line, " ".repeat(indent)));
        } else if !empty {
            line.push(' ');
        }
        line.push_str(word);
    }
    lines.push(line);
    lines
}

/// A full-screen view: it uses the alternate screen, hides the cursor, and reads keys without
/// waiting for Enter. Dropping it restores the terminal, also during a panic.
pub struct Screen {
    /// The terminal settings to restore; `None` if standard input is not a terminal.
    saved: Option<Termios>,
}

impl Screen {
    /// Switches the terminal to the full-screen view.
    ///
    /// # Errors
    /// The terminal's settings cannot be read or changed.
    pub fn open() -> io::Result<Self> {
        let stdin = io::stdin();
        let mut screen = Self { saved: None };
        if stdin.is_terminal() {
            let saved = tcgetattr(&stdin)?;
            let mut raw = saved.clone();
            raw.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            // Disable Ctrl-Z, which would suspend the process without restoring the terminal.
            raw.special_codes[SpecialCodeIndex::VSUSP] = 0;
            tcsetattr(&stdin, OptionalActions::Now, &raw)?;
            screen.saved = Some(saved);
        }
        // Switch to the alternate screen and hide the cursor (xterm's private modes 1049 and 25).
        write("\x1b[?1049h\x1b[?25l")?;
        Ok(screen)
    }

    /// Redraws the screen with `lines`, clipped to the terminal size.
    ///
    /// # Errors
    /// Writing to the terminal failed.
    pub fn show(&self, lines: &[(String, Style)]) -> io::Result<()> {
        write(&frame(lines, size()))
    }

    /// Waits up to `timeout`. Returns true if the user presses q or Escape, or `stop` is triggered.
    pub fn wait_for_quit(&self, timeout: Duration, stop: &StopSignal) -> bool {
        let stdin = io::stdin();
        let deadline = clock::now() + timeout;
        while !stop.is_triggered() {
            let left = deadline.saturating_duration_since(clock::now());
            if left.is_zero() {
                return false;
            }
            // If stdin is not a terminal, poll an empty set, which just sleeps.
            let mut fds = [PollFd::new(&stdin, PollFlags::IN)];
            let watched = if self.saved.is_some() { &mut fds[..] } else { &mut fds[..0] };
            let slice = Timespec::try_from(left.min(KEY_POLL)).ok();
            // Treat `EINTR` as a timeout.
            let pressed = poll(watched, slice.as_ref()).unwrap_or(0) > 0;
            let mut keys = [0; 64];
            // Read the descriptor directly: `poll` does not see bytes in the buffer of `Stdin`.
            if pressed
                && let Ok(count) = rustix::io::read(&stdin, &mut keys)
                && is_quit_key(&keys[..count])
            {
                return true;
            }
        }
        true
    }
}

impl Drop for Screen {
    fn drop(&mut self) {
        // Ignore errors: the terminal may be gone.
        let _ = write("\x1b[?25h\x1b[?1049l");
        if let Some(saved) = &self.saved {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, saved);
        }
    }
}

/// Returns true if the input ends with q, Q or Escape. Only the last byte counts, because keys such
/// as the arrows send sequences that start with Escape. Ignores F2, which sends `ESC O Q`.
fn is_quit_key(keys: &[u8]) -> bool {
    matches!(keys, [.., b'q' | b'Q' | b'\x1b']) && !keys.ends_with(b"\x1bOQ")
}

/// Renders `lines` as one screen update. Escapes control characters, which servers could inject.
fn frame(lines: &[(String, Style)], (columns, rows): (usize, usize)) -> String {
    let mut text = String::from("\x1b[H");
    for (number, (line, style)) in lines.iter().take(rows).enumerate() {
        if number > 0 {
            text.push_str("\r\n");
        }
        let line = escape_invisible(line);
        text.push_str(&styled(&truncate_str(&line, columns, ""), *style));
        text.push_str("\x1b[K");
    }
    text + "\x1b[J"
}

fn write(text: &str) -> io::Result<()> {
    let mut stdout = io::stdout().lock();
    stdout.write_all(text.as_bytes())?;
    stdout.flush()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_broken_at_spaces_and_indented() {
        let text = "n1 cannot reach the Raft port of n3";
        assert_eq!(wrapped(text, 16, 2), ["n1 cannot reach", "  the Raft port", "  of n3"]);
        assert_eq!(wrapped("a averyverylongword", 6, 2), ["a", "  averyverylongword"]);
        assert_eq!(wrapped("王小明 ab", 6, 0), ["王小明", "ab"]);
        assert_eq!(wrapped("", 6, 2), [""]);
    }

    #[test]
    fn lines_cannot_control_the_terminal() {
        let lines = ["\x1b]0;title\x07", "cut off"].map(|line| (line.to_owned(), Style::Plain));
        let expected = "\x1b[H\\u{1b}]0;title\\u{7}\x1b[K\x1b[J";
        assert_eq!(frame(&lines, (80, 1)), expected);
    }

    #[test]
    fn only_q_and_escape_quit() {
        for keys in ["q", "Q", "\x1b", "\x1b[Bq"] {
            assert!(is_quit_key(keys.as_bytes()), "{keys:?}");
        }
        for keys in ["\x1b[B", "\x1bOQ", "x", ""] {
            assert!(!is_quit_key(keys.as_bytes()), "{keys:?}");
        }
    }
}
