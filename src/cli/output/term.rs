//! Terminal support: width, colours and word wrapping.

use std::io::{self, IsTerminal as _};

use console::{Term, measure_text_width};

/// Returns the width at which text for `term` is wrapped: `COLUMNS`, or else that of the terminal.
/// A file or a pipe has no limit.
pub fn width(term: &Term) -> usize {
    match std::env::var("COLUMNS").ok().and_then(|columns| columns.parse().ok()) {
        Some(columns @ 1..) => columns,
        _ if term.is_term() => term.size().1.into(),
        _ => usize::MAX,
    }
}

/// Clears the screen, if stdout is a terminal.
pub fn clear() {
    if io::stdout().is_terminal() {
        // If the terminal is gone, the next output reports that.
        let _ = Term::stdout().clear_screen();
    }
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
    filled(text.split_whitespace(), width, indent)
}

/// Like [`wrapped`], for `words` that may have spaces.
pub fn filled<'a>(
    words: impl Iterator<Item = &'a str>,
    width: usize,
    indent: usize,
) -> Vec<String> {
    let mut lines = Vec::new();
    let mut line = String::new();
    for word in words {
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
}
