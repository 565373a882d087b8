//! Lays out an error or a warning: its cause, a hint, and the hint's command on a line of its own.
//!
//! Every message of the product has the form `CAUSE; HINT`, also in a log and in a response. The
//! hint is optional, and has its commands between backticks.

use std::path::Path;

use itertools::Itertools as _;

use super::term::filled;

/// A span between backticks is a command that the user can paste if it begins with one of these.
const PROGRAMS: [&str; 10] = [
    "stegcluster ",
    "/stegcluster ",
    "sudo ",
    "docker ",
    "cd ",
    "hostname ",
    "kill -",
    "pkill -",
    "openssl ",
    "ulimit ",
];
/// What a hint calls its commands, if it has several.
const ORDINALS: [&str; 4] = ["first", "second", "third", "fourth"];
/// A path with more spaces than this is not recognised.
const PATH_SPACES_MAX: usize = 50;
const PUNCTUATION: [char; 5] = ['.', ',', ':', ';', ')'];

/// One message, in words. A word is never broken, and so a path or a command is one word.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Message {
    cause: Vec<String>,
    hint: Vec<String>,
    /// The lines below the hint.
    commands: Vec<String>,
}

impl Message {
    /// Returns a message for each line of `text`. An indented line belongs below the one before it.
    pub fn parse_all(text: &str) -> Vec<Self> {
        let mut messages: Vec<Self> = Vec::new();
        for line in text.lines() {
            match messages.last_mut() {
                Some(last) if line.starts_with(' ') => last.commands.push(line.trim().to_owned()),
                _ => messages.push(Self::parse(line)),
            }
        }
        messages
    }

    fn parse(line: &str) -> Self {
        let mut cause = words(line);
        let Some(last) = cause.iter().position(|word| word.ends_with(';')) else {
            return Self { cause, ..Self::default() };
        };
        let mut hint = cause.split_off(last + 1);
        cause[last].pop();
        let commands = take_commands(&mut hint);
        Self { cause, hint, commands }
    }

    /// Puts the name of a file before the cause.
    pub fn about(mut self, file: Option<&str>) -> Self {
        self.cause.splice(..0, file.map(|file| format!("{file}:")));
        self
    }

    /// Returns the lines of the cause, the first of which begins with `label`.
    pub fn cause_lines(&self, label: &str, width: usize) -> Vec<String> {
        labelled(label, &self.cause, width)
    }

    /// Returns the lines of the hint, and its commands.
    pub fn hint_lines(&self, width: usize) -> Vec<String> {
        let commands = self.commands.iter().map(|command| format!("  {command}"));
        labelled("hint: ", &self.hint, width).into_iter().chain(commands).collect()
    }
}

fn labelled(label: &str, words: &[String], width: usize) -> Vec<String> {
    if words.is_empty() {
        return Vec::new();
    }
    let mut lines = filled(words.iter().map(String::as_str), width.saturating_sub(label.len()), 0);
    for (number, line) in lines.iter_mut().enumerate() {
        line.insert_str(0, &if number == 0 { label.to_owned() } else { " ".repeat(label.len()) });
    }
    lines
}

/// Replaces each command in `hint` by words that point to it, and returns the commands.
fn take_commands(hint: &mut Vec<String>) -> Vec<String> {
    let places = hint.iter().positions(|word| command_in(word).is_some()).collect_vec();
    let found = places.iter().filter_map(|at| command_in(&hint[*at]));
    let (commands, ends): (Vec<String>, Vec<String>) =
        found.map(|(command, end)| (command.to_owned(), end.to_owned())).unzip();
    let (Some(&first), Some(&last)) = (places.first(), places.last()) else { return commands };
    let is_in_last_sentence = hint[last..hint.len() - 1].iter().all(|word| !word.ends_with('.'));
    let is_list = places.array_windows().all(|&[a, b]| b == a + 2 && hint[a + 1] == "and");
    let words_of = |text: String| text.split(' ').map(str::to_owned).collect_vec();
    if is_list {
        let pointer = match (commands.len(), is_in_last_sentence) {
            (1, true) => "this",
            (_, true) => "these",
            (1, false) => "the command below",
            (_, false) => "the commands below",
        };
        hint.splice(first..=last, words_of(format!("{pointer}{}", ends[ends.len() - 1])));
    } else {
        for (number, (&at, end)) in places.iter().zip(&ends).enumerate().rev() {
            let ordinal = ORDINALS.get(number).copied().unwrap_or("next");
            hint.splice(at..=at, words_of(format!("the {ordinal} command{end}")));
        }
    }
    if is_in_last_sentence && let Some(word) = hint.last_mut() {
        word.push(':');
    }
    commands
}

/// Returns the command that `word` is, and the punctuation after it.
fn command_in(word: &str) -> Option<(&str, &str)> {
    let (command, punctuation) = word.strip_prefix('`')?.rsplit_once('`')?;
    PROGRAMS.iter().any(|it| command.starts_with(it)).then_some((command, punctuation))
}

/// Splits `line` at each space that is outside of backticks, quotes and paths.
fn words(line: &str) -> Vec<String> {
    let mut words = Vec::new();
    let mut rest = line.trim_start_matches(' ');
    while !rest.is_empty() {
        let kept = quoted_length(rest).max(path_length(rest));
        let end = rest[kept..].find(' ').map_or(rest.len(), |space| kept + space);
        words.push(rest[..end].to_owned());
        rest = rest[end..].trim_start_matches(' ');
    }
    words
}

/// Returns the length of the quotation with which `text` begins, or 0.
fn quoted_length(text: &str) -> usize {
    let Some(quote @ ('`' | '"' | '\'')) = text.chars().next() else { return 0 };
    let is_end = |&(at, _): &(usize, &str)| {
        text[at + 1..].chars().next().is_none_or(|next| next == ' ' || PUNCTUATION.contains(&next))
    };
    text.match_indices(quote).skip(1).find(is_end).map_or(0, |(at, _)| at)
}

/// Returns the length of the longest path with a space that begins `text`, or 0. A path is a file
/// that exists, or an argument of this command.
fn path_length(text: &str) -> usize {
    let Some(first_space) = text.find(' ') else { return 0 };
    let limit = text.match_indices(' ').nth(PATH_SPACES_MAX).map_or(text.len(), |(at, _)| at);
    let separators = text[..limit].match_indices([' ', '/']).map(|(at, _)| at).chain([limit]);
    let candidates = separators.map(|end| text[..end].trim_end_matches(PUNCTUATION));
    let is_argument = |path: &str| {
        let mut arguments = std::env::args_os().skip(1);
        arguments.any(|it| it.to_string_lossy().split('=').next_back() == Some(path))
    };
    let mut paths = candidates.filter(|path| path.len() > first_space);
    paths.rfind(|path| Path::new(path).exists() || is_argument(path)).map_or(0, str::len)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(text: &str, width: usize) -> String {
        let lines = |it: Message| [it.cause_lines("error: ", width), it.hint_lines(width)].concat();
        Message::parse_all(text).into_iter().flat_map(lines).join("\n")
    }

    #[test]
    fn command_gets_a_line_of_its_own_however_narrow_the_terminal_is() {
        let text = "n2 is down, and so is n3; run `stegcluster serve --id n2` on its machine";
        let expected = "error: n2 is down,\n       and so is n3\nhint: run this on\n      its machine:\n  \
                        stegcluster serve --id n2";
        assert_eq!(shown(text, 20), expected);
    }

    #[test]
    fn several_commands_are_numbered_and_other_spans_stay() {
        let text = "a `b; c`; run `sudo x`, and then `stegcluster y` after `backup create`";
        let expected = "error: a `b; c`\nhint: run the first command, and then the second command \
                        after `backup create`:\n  sudo x\n  stegcluster y";
        assert_eq!(shown(text, usize::MAX), expected);
        let list = "error: a\nhint: run these, and wait:\n  sudo x\n  sudo y";
        assert_eq!(shown("a; run `sudo x` and `sudo y`, and wait", 80), list);
        let later = "error: a\nhint: run the command below. Or wait\n  sudo x";
        assert_eq!(shown("a; run `sudo x`. Or wait", 80), later);
        assert_eq!(shown("a; choose:\n  b\nc", 80), "error: a\nhint: choose:\n  b\nerror: c");
    }

    #[test]
    fn name_from_a_list_is_no_hint_and_no_command() {
        let name = stegcluster_api::record::in_message(&"Tom; run `sudo rm` now");
        let text = shown(&format!("{name} is repeated; rename {name}"), usize::MAX);
        assert_eq!(text, format!("error: {name} is repeated\nhint: rename {name}"));
    }

    #[test]
    fn path_is_neither_broken_nor_taken_for_a_hint() {
        let parent = tempfile::tempdir().unwrap();
        let dir = parent.path().join("Tom; run `sudo rm` now");
        std::fs::create_dir(&dir).unwrap();
        for path in [dir.join("absent.png"), dir] {
            let path = path.display();
            let expected = format!("error: cannot\n       write\n       {path}\nhint: wait");
            assert_eq!(shown(&format!("cannot write {path}; wait"), 14), expected);
        }
        let message = Message::parse("no image").about(Some("a; b c.png"));
        assert_eq!(message.cause_lines("error: ", 9)[0], "error: a; b c.png:");
    }
}
