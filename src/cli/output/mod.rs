//! Prints results and errors of all commands: tables, JSON, errors and warnings.

pub mod destination;
mod message;
mod rounding;
pub mod term;

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::fmt::Display;
use std::io::{IsTerminal as _, Write as _};
use std::path::Path;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use console::{Alignment, Term, measure_text_width, pad_str};
use indicatif::{ProgressBar, ProgressStyle};
use itertools::Itertools as _;
use parking_lot::Mutex;
use serde::Serialize;
use stegcluster_api::failover::format_ms;
use stegcluster_api::record::{MarkOptions, classify_chars};
use stegcluster_ops::client::{ClientError, RetryError, StopSignal};
use stegcluster_ops::discovery::DiscoveryError;
use stegcluster_platform::clock;
use stegcluster_platform::observe::log::{self, escape_controls};
use stegcluster_types::Metadata;

use self::destination::Content;
use self::message::Message;
use self::rounding::Rounding;
use self::term::Style;
use crate::exit;
use crate::files::{self, EscapedPath as _};
use crate::interrupt;

/// The bar that [`progress_bar`] created. Other output is printed above it.
static PROGRESS_BAR: OnceLock<ProgressBar> = OnceLock::new();

/// The hints and the warnings that this process has printed. Each is printed once.
static PRINTED: Mutex<BTreeSet<Vec<String>>> = Mutex::new(BTreeSet::new());

/// What this command can do without a quorum, if anything. It completes the hint of such an error.
static WITHOUT_QUORUM: OnceLock<&str> = OnceLock::new();

/// How often a progress bar or a spinner is drawn again.
const TICK: Duration = Duration::from_millis(100);

/// With `as_json`, sends all later text to standard error. Only [`emit_json`] still uses standard
/// output.
pub fn reserve_stdout_for_json(as_json: bool) {
    if as_json {
        destination::reserve_stdout(Content::Json);
    }
}

/// Shows a progress bar of `length` steps, if stderr is a terminal. A process has only one.
pub fn progress_bar(length: usize) -> &'static ProgressBar {
    let style = ProgressStyle::with_template("{bar:30} {pos}/{len} {elapsed} {wide_msg}");
    let style = style.expect("the template is valid");
    PROGRESS_BAR.get_or_init(|| ProgressBar::new(length as u64).with_style(style))
}

/// Passes `items` on. While they take long, says every few seconds how many are done, such as
/// `{what}: 40 of 200`. Unlike the progress bar, this can run within a batch.
pub fn with_progress<T>(
    what: &str,
    items: impl ExactSizeIterator<Item = T>,
) -> impl Iterator<Item = T> {
    const INTERVAL: Duration = Duration::from_secs(3);
    let total = items.len();
    let mut shown_at = clock::now();
    items.enumerate().map(move |(done, item)| {
        if shown_at.elapsed() >= INTERVAL {
            eprint(&format!("{what}: {done} of {total}"));
            shown_at = clock::now();
        }
        item
    })
}

/// Says why a slow request is being retried. Until it is `done`, shows its time on a terminal, and
/// leaves nothing behind.
pub fn show_slow_request(retry_reason: Option<&str>, done: &StopSignal) {
    if let Some(reason) = retry_reason {
        eprint(reason);
    }
    let style = ProgressStyle::with_template("{spinner} working, {elapsed}");
    let spinner = ProgressBar::new_spinner().with_style(style.expect("the template is valid"));
    let shown = PROGRESS_BAR.get().unwrap_or(&spinner);
    while !shown.is_hidden() && !done.wait(TICK) {
        shown.tick();
    }
    if PROGRESS_BAR.get().is_none() {
        spinner.finish_and_clear();
    }
}

/// Calls `write` while the progress bar is hidden.
fn above_progress_bar<T>(write: impl FnOnce() -> T) -> T {
    match PROGRESS_BAR.get() {
        Some(bar) => bar.suspend(write),
        None => write(),
    }
}

/// Escapes invisible and control characters except newlines and tabs, so that text from a server or
/// a file can neither control the terminal nor hide or reorder a part of a line. JSON keeps its
/// value.
pub fn sanitize(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for (c, is_hidden) in classify_chars(text) {
        // These characters may occur in JSON strings, so use JSON's escapes.
        if c > '~' && is_hidden {
            escaped.extend(c.encode_utf16(&mut [0; 2]).iter().map(|unit| format!("\\u{unit:04x}")));
        } else {
            escaped.push(c);
        }
    }
    escape_controls(&escaped, "\n\t", false)
}

/// Prints a result. If that fails, the command goes on, and fails at its end.
pub fn print(text: &str) {
    try_print(text);
}

/// Like [`print()`], for output that can go on for long. Returns false if nobody gets it any more.
pub fn try_print(text: &str) -> bool {
    write_result(Content::Text, &sanitize(text))
}

/// Like [`print()`], in colour if standard output is a terminal.
pub fn print_styled(text: &str, style: Style) {
    write_result(Content::Text, &term::styled(&sanitize(text), style));
}

fn write_result(content: Content, text: &str) -> bool {
    above_progress_bar(|| destination::write_stdout(content, text.as_bytes()))
}

/// What a message on standard error is.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Severity {
    Error,
    Warning,
}

/// Prints an error to stderr. `text` has the form that `message` describes.
pub fn error(text: &dyn Display) {
    print_messages(Severity::Error, None, &text.to_string());
}

/// Prints a warning about the whole run to stderr, unless it was printed before.
pub fn warning(text: &dyn Display) {
    print_messages(Severity::Warning, None, &text.to_string());
}

/// Prints a warning about the file at `path` to stderr.
pub fn warn(path: &Path, text: &str) {
    print_messages(Severity::Warning, Some(path), text);
}

/// In a node, the lines follow its queued log lines.
fn print_messages(severity: Severity, file: Option<&Path>, text: &str) {
    let (label, style) = match severity {
        Severity::Error => ("error: ", console::Style::new().red()),
        Severity::Warning => ("warning: ", console::Style::new().yellow()),
    };
    let file = file.map(|file| sanitize(&file.escaped()));
    let width = term::width(&Term::stderr());
    let mut shown = String::new();
    for message in Message::parse_all(&sanitize(text)) {
        let message = message.about(file.as_deref());
        let cause = message.cause_lines(label, width);
        if severity == Severity::Warning && !PRINTED.lock().insert(cause.clone()) {
            continue;
        }
        shown += &coloured(&cause, label, &style);
        let hint = message.hint_lines(width);
        // In a batch, many files may need the same remedy.
        if file.is_none() || PRINTED.lock().insert(hint.clone()) {
            shown += &coloured(&hint, "hint: ", &console::Style::new().cyan());
        }
    }
    match log::stderr_queue() {
        Some(queue) => queue.push(shown.as_bytes()),
        // An error has no other place to go.
        None => _ = above_progress_bar(|| std::io::stderr().write_all(shown.as_bytes())),
    }
}

/// Joins `lines`, and gives their `label` this `style` if stderr has colours.
fn coloured(lines: &[String], label: &str, style: &console::Style) -> String {
    let text: String = lines.iter().map(|line| format!("{line}\n")).collect();
    match text.strip_prefix(label) {
        Some(rest) => format!("{}{rest}", style.clone().bold().for_stderr().apply_to(label)),
        None => text,
    }
}

/// Prints a message that is a part of the result, so its cause has no label.
pub fn print_message(text: &str, style: Style) {
    const WIDTH_MAX: usize = 80;
    let width = term::width(&Term::stdout()).min(WIDTH_MAX);
    for message in Message::parse_all(&sanitize(text)) {
        for line in message.cause_lines("", width) {
            write_result(Content::Text, &(term::styled(&line, style) + "\n"));
        }
        message.hint_lines(width).iter().for_each(|line| print(&format!("{line}\n")));
    }
}

/// Prints `message` to standard error, and returns `code` as exit code.
pub fn fail(code: exit::Code, message: &dyn Display) -> exit::Code {
    error(message);
    code
}

/// Lets each later error about a missing quorum end with `alternative`.
pub fn offer_without_quorum(alternative: &'static str) {
    WITHOUT_QUORUM.get_or_init(|| alternative);
}

/// Prints `error`, which may be about a `file`, and returns its exit code. After Ctrl-C, says so
/// instead of blaming the node for the cancelled request.
pub fn report(file: Option<&Path>, error: &anyhow::Error) -> exit::Code {
    report_after(file, "", error)
}

/// Like [`report`], with a `prefix` before the error.
pub fn report_after(file: Option<&Path>, prefix: &str, error: &anyhow::Error) -> exit::Code {
    let is_cancelled = |it: &(dyn std::error::Error + 'static)| {
        let is_request =
            it.is::<RetryError>() || it.is::<ClientError>() || it.is::<DiscoveryError>();
        is_request || it.downcast_ref().is_some_and(interrupt::is_error)
    };
    let (code, text) = match (exit::from_error(error), WITHOUT_QUORUM.get()) {
        _ if interrupt::is_raised() => {
            let causes = error.chain().take_while(|&it| !is_cancelled(it));
            let context: String = causes.map(|it| format!("{it}: ")).collect();
            (exit::INTERRUPTED, format!("{context}interrupted"))
        }
        // A stale read would fail in the same way as discovery.
        (code @ exit::NO_QUORUM, Some(alternative)) if !error.is::<DiscoveryError>() => {
            (code, format!("{error:#}, or {alternative}"))
        }
        (code, _) => (code, format!("{error:#}")),
    };
    print_messages(Severity::Error, file, &format!("{prefix}{text}"));
    code
}

/// Asks `question` on the terminal. Returns false if the user does not agree, or if standard input
/// is no terminal.
pub fn confirm(question: &str) -> std::io::Result<bool> {
    if !std::io::stdin().is_terminal() {
        return Ok(false);
    }
    write!(std::io::stderr(), "{question} [y/N] ")?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(["y", "yes"].contains(&line.trim().to_lowercase().as_str()))
}

/// Returns `value` as pretty-printed JSON with a trailing newline.
fn json(value: &impl Serialize) -> anyhow::Result<String> {
    let mut bytes = Vec::new();
    value
        .serialize(&mut serde_json::Serializer::with_formatter(&mut bytes, Rounding::default()))?;
    Ok(String::from_utf8(bytes)? + "\n")
}

/// Returns the line of JSON about one `input` of a batch, with `fields`. Its `file` is the one that
/// was `written`, or else the input.
pub fn json_line(
    input: Option<&Path>,
    written: Option<&Path>,
    fields: &impl Serialize,
) -> anyhow::Result<String> {
    #[derive(Serialize)]
    struct Line<'a, Fields> {
        file: Option<Cow<'a, str>>,
        input: Option<Cow<'a, str>>,
        #[serde(flatten)]
        fields: &'a Fields,
    }
    let file = written.or(input).map(Path::to_string_lossy);
    Ok(serde_json::to_string(&Line { file, input: input.map(Path::to_string_lossy), fields })?
        + "\n")
}

/// Prints `value`: as JSON if `as_json` is set, otherwise as the text that `render` returns.
pub fn emit<T: Serialize>(
    as_json: bool,
    value: &T,
    render: impl FnOnce(&T) -> String,
) -> anyhow::Result<()> {
    print(&if as_json { json(value)? } else { render(value) });
    Ok(())
}

/// Prints `value` if `as_json` is set. For a command that has printed its text already.
pub fn emit_json(as_json: bool, value: &impl Serialize) -> anyhow::Result<()> {
    if as_json {
        write_result(Content::Json, &sanitize(&json(value)?));
    }
    Ok(())
}

/// Parses the value of `--report`. It is no `PathBuf`, because those all get one common parser.
pub fn html_path(text: &str) -> Result<Arc<Path>, &'static str> {
    let path = files::parse_path(text.into());
    if ["html", "htm"].contains(&files::extension(&path).as_str()) || files::is_stdio(&path) {
        Ok(path.into())
    } else {
        Err("a report is a web page; use a name that ends with .html")
    }
}

/// Formats a progress line, prefixed with the elapsed time in milliseconds.
pub fn step(ms: f64, text: &str) -> String {
    format!("{:>10}  {text}\n", format_ms(ms))
}

/// Returns a table. Each column is as wide as its widest cell, with two spaces between columns.
pub fn table(header: &[&str], rows: &[Vec<String>]) -> String {
    let width = |column: usize| {
        let cells =
            rows.iter().filter_map(|row| row.get(column)).map(|cell| measure_text_width(cell));
        cells.max().unwrap_or(0).max(measure_text_width(header[column]))
    };
    let widths: Vec<usize> = (0..header.len()).map(width).collect();
    let line = |cells: &mut dyn Iterator<Item = &str>| {
        let mut padded =
            cells.zip(&widths).map(|(cell, width)| pad_str(cell, *width, Alignment::Left, None));
        padded.join("  ").trim_end().to_owned() + "\n"
    };
    let mut text = line(&mut header.iter().copied());
    for row in rows {
        text += &line(&mut row.iter().map(String::as_str));
    }
    text
}

/// Prints a line to stderr if stderr is a terminal.
pub fn progress(text: &str) {
    if std::io::stderr().is_terminal() {
        eprint(text);
    }
}

/// Prints a line to stderr.
pub fn eprint(text: &str) {
    // An error has no other place to go.
    let _ = above_progress_bar(|| writeln!(std::io::stderr().lock(), "{}", sanitize(text)));
}

/// Returns the flags of `mark` that give these options.
pub fn mark_flags(options: MarkOptions) -> String {
    let mut flags = vec![format!("--format {}", options.format)];
    flags.extend(options.background.map(|colour| format!("--background {colour}")));
    flags.extend(
        options.keep_metadata.map(|keep| format!("--metadata {}", Metadata::from_keep(keep))),
    );
    flags.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_are_as_wide_as_their_widest_cell() {
        let rows = [vec!["n1".into(), "Leader".into()], vec!["long-name".into(), "-".into()]];
        let text = table(&["NODE", "ROLE"], &rows);
        assert_eq!(text, "NODE       ROLE\nn1         Leader\nlong-name  -\n");
        let rows = [vec!["王小明".into(), "1".into()]];
        assert_eq!(table(&["FOR", "N"], &rows), "FOR     N\n王小明  1\n");
    }

    #[test]
    fn sanitized_json_keeps_its_value() {
        let name = "a\u{202e}\u{9b}\u{7f}\u{e0041}\u{1b}[8m\n.png";
        let text = sanitize(&json(&name).unwrap());
        assert!(text.trim_end().bytes().all(|byte| byte.is_ascii_graphic()), "{text:?}");
        assert_eq!(serde_json::from_str::<String>(&text).unwrap(), name);
    }

    #[test]
    fn json_has_no_needless_digits() {
        let text = json(&[1_939.546_524_500_004_6, 0.000_123_456_7, 2.0]).unwrap();
        assert_eq!(text, "[\n  1939.547,\n  0.0001235,\n  2.0\n]\n");
    }

    #[test]
    fn colour_codes_are_escaped() {
        assert_eq!(sanitize("a\x1b[8mb\r\n"), "a\\u{1b}[8mb\\r\n");
    }
}
