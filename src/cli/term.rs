//! The terminal: its size, colours, and a full-screen view that restores the terminal when it ends.

use std::io::{self, IsTerminal, Write as _};
use std::time::Duration;

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::termios::{
    LocalModes, OptionalActions, SpecialCodeIndex, Termios, tcgetattr, tcgetwinsize, tcsetattr,
};

use crate::clock;
use crate::observe::log::without_controls;
use crate::tools::client::Stop;

/// How often to check the stop signal while waiting for a key.
const KEY_WAIT: Duration = Duration::from_millis(50);
/// The size to assume if the terminal does not report one.
const COLUMNS: usize = 80;
const LINES: usize = 24;

/// Returns the width of the terminal on standard output, or `None` if standard output is not a
/// terminal.
pub fn columns() -> Option<usize> {
    io::stdout().is_terminal().then(|| size().0)
}

/// Returns columns and lines.
pub fn size() -> (usize, usize) {
    match tcgetwinsize(io::stdout()) {
        Ok(size) if size.ws_col > 0 && size.ws_row > 0 => (size.ws_col.into(), size.ws_row.into()),
        // A serial console does not report its size.
        Ok(_) | Err(_) => (COLUMNS, LINES),
    }
}

/// How important a line is. This decides its colour.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Style {
    #[default]
    Plain,
    Good,
    /// Something to look at.
    Warning,
    /// Something to fix.
    Bad,
    /// Less important details.
    Faint,
}

/// Returns whether `stream` is a terminal that supports colours, and the user wants them: an empty
/// `NO_COLOR` counts as unset (<https://no-color.org>).
pub fn takes_colour(stream: &impl IsTerminal) -> bool {
    let no_color = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty());
    let dumb = std::env::var_os("TERM").is_some_and(|value| value == "dumb");
    !no_color && !dumb && stream.is_terminal()
}

/// Returns `text` in colour if standard output takes colours.
pub fn styled(text: &str, style: Style) -> String {
    if !takes_colour(&io::stdout()) {
        return text.to_owned();
    }
    // Select Graphic Rendition (ECMA-48, section 8.3.117).
    let code = match style {
        Style::Plain => return text.to_owned(),
        Style::Good => "32",
        Style::Warning => "33",
        Style::Bad => "1;31",
        Style::Faint => "2",
    };
    format!("\x1b[{code}m{text}\x1b[0m")
}

/// Breaks `text` at spaces into lines of at most `width` characters. Lines after the first begin
/// with `indent` spaces. A word that is too long stays whole.
pub fn wrapped(text: &str, width: usize, indent: usize) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in text.split_whitespace() {
        let taken = line.chars().count();
        let empty = line.trim().is_empty();
        if !empty && taken + 1 + word.chars().count() > width {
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
    before: Option<Termios>,
}

impl Screen {
    /// Switches the terminal to the full-screen view.
    ///
    /// # Errors
    /// The terminal's settings cannot be read or changed.
    pub fn open() -> io::Result<Self> {
        let stdin = io::stdin();
        let mut screen = Self { before: None };
        if stdin.is_terminal() {
            let before = tcgetattr(&stdin)?;
            let mut keys = before.clone();
            keys.local_modes.remove(LocalModes::ICANON | LocalModes::ECHO);
            // Disable Ctrl-Z: it would suspend the process and leave the terminal in this state.
            keys.special_codes[SpecialCodeIndex::VSUSP] = 0;
            tcsetattr(&stdin, OptionalActions::Now, &keys)?;
            screen.before = Some(before);
        }
        // Switch to the alternate screen and hide the cursor (xterm's private modes 1049 and 25).
        write("\x1b[?1049h\x1b[?25l")?;
        Ok(screen)
    }

    /// Shows as many of `lines` as fit on the screen. Longer lines are cut.
    ///
    /// # Errors
    /// The terminal is gone.
    pub fn show(&self, lines: &[(String, Style)]) -> io::Result<()> {
        write(&frame(lines, size()))
    }

    /// Waits for `time`. Returns true if q or Escape is pressed or `stop` trips meanwhile.
    pub fn quits_within(&self, time: Duration, stop: &Stop) -> bool {
        let (stdin, until) = (io::stdin(), clock::now() + time);
        while !stop.is_tripped() {
            let left = until.saturating_duration_since(clock::now());
            if left.is_zero() {
                return false;
            }
            // Without a keyboard, pass nothing to watch: `poll` then only waits.
            let mut keys = [PollFd::new(&stdin, PollFlags::IN)];
            let watched = if self.before.is_some() { &mut keys[..] } else { &mut keys[..0] };
            let timeout = Timespec::try_from(left.min(KEY_WAIT)).ok();
            // A signal ends the wait early. Treat that like a timeout.
            let pressed = poll(watched, timeout.as_ref()).unwrap_or(0) > 0;
            let mut keys = [0; 64];
            // Read the descriptor directly: `poll` does not see bytes in the buffer of `Stdin`.
            if pressed
                && let Ok(count) = rustix::io::read(&stdin, &mut keys)
                && quits(&keys[..count])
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
        if let Some(before) = &self.before {
            let _ = tcsetattr(io::stdin(), OptionalActions::Now, before);
        }
    }
}

/// Returns whether the last key is q or Escape. Other keys, such as arrows, send several bytes that
/// begin with Escape, so only the last byte counts. F2 sends `ESC O Q`.
fn quits(keys: &[u8]) -> bool {
    matches!(keys, [.., b'q' | b'Q' | b'\x1b']) && !keys.ends_with(b"\x1bOQ")
}

/// Returns the text that fills a screen of this size with `lines`. Escapes control characters,
/// because some lines come from servers.
fn frame(lines: &[(String, Style)], (columns, rows): (usize, usize)) -> String {
    let mut text = String::from("\x1b[H");
    for (number, (line, style)) in lines.iter().take(rows).enumerate() {
        if number > 0 {
            text.push_str("\r\n");
        }
        let line: String = without_controls(line, "", false).chars().take(columns).collect();
        text.push_str(&styled(&line, *style));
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
            assert!(quits(keys.as_bytes()), "{keys:?}");
        }
        for keys in ["\x1b[B", "\x1bOQ", "x", ""] {
            assert!(!quits(keys.as_bytes()), "{keys:?}");
        }
    }
}
