//! Sets up text or JSON logging to standard error. See [`init`].
//!
//! All lines pass a [`LogQueue`], so logging never blocks. A process that logs must not write to
//! standard error in any other way, and must call [`flush`] before it exits.
//!
//! Fields that many log lines share have fixed names: `node peer leader term index record attempt
//! elapsed_ms cause`. So a search for `leader=n2` finds every line about that leader.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, Write};
use std::panic::PanicHookInfo;
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::filter::{FilterExt as _, Targets};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;

use super::log_queue::LogQueue;

/// The queue in front of standard error. [`init`] creates it.
static STDERR: OnceLock<Arc<LogQueue>> = OnceLock::new();

/// How log lines are written.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LogFormat {
    /// One line for each event, for people. Control characters are escaped.
    #[default]
    Text,
    /// One JSON object on each line, for log collectors.
    Json,
}

/// Silences noisy dependencies: openraft logs every internal step, and rustls would let any client
/// flood the log with failed handshakes.
const BASE_FILTER: &str = "openraft=error,hyper=warn,rustls=off";
/// A directive with one of these names a span.
const SPAN_SIGNS: [char; 2] = ['[', '{'];

/// The variable with which Rust's users turn on more of a log.
pub const ADDITIONS_VARIABLE: &str = "RUST_LOG";

/// Decides which lines are logged: each one that either of its two parts lets through.
#[derive(Debug, Clone, Copy)]
pub struct LogFilter<'a> {
    /// A level (`info`), or a list with levels for modules
    /// (`info,stegcluster_cluster::raft=debug`). Filters on span fields are not supported: they
    /// need a regular expression engine, which would add 0.9 MB to the binary.
    pub setting: &'a str,
    /// The value of [`ADDITIONS_VARIABLE`], or nothing. It may be meant for another program, so
    /// each directive that does not parse is ignored.
    pub additions: &'a str,
}

impl LogFilter<'_> {
    fn parse(self) -> Result<(Targets, Targets), String> {
        let with_base = |filter: &str| {
            Targets::from_str(&format!("{BASE_FILTER},{filter}"))
                .map_err(|error| format!("log filter {filter:?}: {error}"))
        };
        let is_usable = |directive: &&str| {
            !directive.is_empty() && !directive.contains(SPAN_SIGNS) && with_base(directive).is_ok()
        };
        let usable: Vec<&str> =
            self.additions.split(',').map(str::trim).filter(is_usable).collect();
        let additions =
            if usable.is_empty() { Targets::new() } else { with_base(&usable.join(","))? };
        Ok((with_base(self.setting)?, additions))
    }
}

/// Checks that [`init`] would accept `filter` as a [`LogFilter::setting`].
///
/// # Errors
/// The filter does not parse, names a span, or is a single word that is not a level. The parser
/// would take such a word for a module's name, and nothing would be logged.
pub fn check_filter(filter: &str) -> Result<(), String> {
    const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];
    let is_word = !filter.contains(['=', ',', ':', '[']);
    if is_word && !LEVELS.contains(&filter.to_ascii_lowercase().as_str()) {
        return Err(format!("{filter:?} is not a log level; known: {}", LEVELS.join(", ")));
    }
    if filter.contains(SPAN_SIGNS) {
        // The parser would treat a span as a module name, and nothing would be logged.
        return Err(format!("{filter:?} names a span; known: levels, and MODULE=LEVEL"));
    }
    match Targets::from_str(filter) {
        Ok(_) => Ok(()),
        Err(error) => Err(format!("{filter:?} does not parse: {error}")),
    }
}

/// Starts logging for the whole process.
///
/// Lines of the levels INFO and WARN are held back until [`release`]. So a start that is refused
/// prints only its reason, and no warning that has nothing to do with it.
pub fn init(format: LogFormat, filter: LogFilter<'_>, colour: bool) -> Result<(), String> {
    let queue = STDERR.get_or_init(|| Arc::new(LogQueue::new(io::stderr())));
    queue.hold();
    let subscriber = subscriber(format, filter, colour, Arc::clone(queue))?;
    subscriber.try_init().map_err(|error| error.to_string())?;
    std::panic::set_hook(Box::new(|panic| report_panic(queue, panic)));
    Ok(())
}

/// Returns the queue in front of standard error, or `None` if this process does not log.
pub fn stderr_queue() -> Option<&'static LogQueue> {
    STDERR.get().map(Arc::as_ref)
}

/// Writes the lines that were held back since [`init`], and all later ones. Call this once the
/// settings have proved usable: before any long wait, and before any change to the node's data.
pub fn release() {
    if let Some(queue) = stderr_queue() {
        queue.release();
    }
}

/// Waits until the queued lines are written, or briefly if standard error is blocked.
pub fn flush() {
    if let Some(queue) = stderr_queue() {
        queue.flush();
    }
}

/// Replaces the default panic hook, which would block on standard error. Ignores the log filter.
fn report_panic(queue: &LogQueue, panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("unnamed");
    let mut text = escape_controls(&format!("thread '{name}' {panic}\n"), "\n", false);
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    queue.release();
    queue.push(text.as_bytes());
    // The process ends with its main thread.
    if name == "main" {
        queue.flush();
    }
}

/// Returns the subscriber that [`init`] installs, but with any `queue`.
pub fn subscriber(
    format: LogFormat,
    filter: LogFilter<'_>,
    colour: bool,
    queue: Arc<LogQueue>,
) -> Result<impl Subscriber + Send + Sync + use<>, String> {
    let writer = QueueWriter { queue, format, colour };
    let (setting, additions) = filter.parse()?;
    let layer = fmt::layer().with_target(false).with_writer(writer);
    let layer = match format {
        LogFormat::Text => layer.with_ansi(colour).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).with_current_span(false).boxed(),
    };
    Ok(tracing_subscriber::registry().with(layer.with_filter(setting.or(additions))))
}

/// Queues each write as one line.
struct QueueWriter {
    queue: Arc<LogQueue>,
    format: LogFormat,
    colour: bool,
}

impl<'a> MakeWriter<'a> for QueueWriter {
    type Writer = &'a Self;

    fn make_writer(&'a self) -> Self::Writer {
        self
    }

    fn make_writer_for(&'a self, event: &Metadata<'_>) -> Self::Writer {
        // An error must never be lost, and whoever turns on DEBUG wants to see every line.
        if ![Level::INFO, Level::WARN].contains(event.level()) {
            self.queue.release();
        }
        self
    }
}

impl Write for &QueueWriter {
    /// Each call gets one whole event, including its newline.
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        match self.format {
            LogFormat::Text => {
                let line = escape(&String::from_utf8_lossy(event), self.colour);
                self.queue.push_or_hold(line.as_bytes());
            }
            LogFormat::Json => self.queue.push_or_hold(event),
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Escapes control characters in text logs, so that untrusted input can neither forge a log line
/// nor control the terminal. Keeps colour codes if `colour` is true.
fn escape(event: &str, colour: bool) -> String {
    let text = event.strip_suffix('\n').unwrap_or(event);
    escape_controls(text, "", colour) + "\n"
}

/// Escapes the control characters in `text` that are not in `allowed`. Preserves ANSI colour codes
/// if `colour` is true.
pub fn escape_controls(text: &str, allowed: &str, colour: bool) -> String {
    let mut escaped = String::with_capacity(text.len() + 16);
    for (at, character) in text.char_indices() {
        let is_colour = colour && character == '\u{1b}' && starts_with_sgr(&text[at..]);
        if !character.is_control() || allowed.contains(character) || is_colour {
            escaped.push(character);
        } else {
            escaped.extend(character.escape_default());
        }
    }
    escaped
}

/// Returns true if `text` begins with a colour code: `ESC [`, digits and semicolons, `m` (ECMA-48,
/// SGR).
fn starts_with_sgr(text: &str) -> bool {
    let Some(rest) = text.strip_prefix("\u{1b}[") else { return false };
    rest.trim_start_matches(|c: char| c.is_ascii_digit() || c == ';').starts_with('m')
}

#[cfg(test)]
mod tests {
    use std::io::BufRead as _;

    use super::*;

    #[test]
    fn held_lines_appear_only_with_an_error_and_keep_their_order() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = Arc::new(LogQueue::new(writer));
        queue.hold();
        let filter = LogFilter { setting: "info", additions: "" };
        let subscriber = subscriber(LogFormat::Text, filter, false, Arc::clone(&queue)).unwrap();
        tracing::subscriber::with_default(subscriber, || {
            tracing::warn!("held");
            queue.push(b"reason\n");
            tracing::error!("error");
            tracing::info!("later");
        });
        let lines = io::BufReader::new(reader).lines().take(4).map(Result::unwrap);
        let last_words: Vec<_> =
            lines.map(|line| line.rsplit(' ').next().unwrap().to_owned()).collect();
        assert_eq!(last_words, ["reason", "held", "error", "later"]);
    }

    #[test]
    fn additions_only_add_lines_and_what_does_not_parse_is_ignored() {
        let logs = |additions, target, level| {
            let (setting, additions) = LogFilter { setting: "info", additions }.parse().unwrap();
            setting.would_enable(target, &level) || additions.would_enable(target, &level)
        };
        for additions in ["", "off", "error", "other=debug", "a=b=c", "a[b]=trace", ","] {
            assert!(logs(additions, "messages", Level::INFO), "{additions}");
            assert!(!logs(additions, "messages", Level::DEBUG), "{additions}");
        }
        for additions in ["debug", "debug,", "messages", "a=b=c, messages=debug"] {
            assert!(logs(additions, "messages", Level::DEBUG), "{additions}");
            assert!(!logs(additions, "openraft", Level::WARN), "{additions}");
        }
    }

    #[test]
    fn an_event_is_one_line_without_controls() {
        for (event, expected) in [
            ("plain é\n", "plain é\n"),
            ("a\nERROR forged\n", "a\\nERROR forged\n"),
            ("a\r\n", "a\\r\n"),
            ("nul \0 bell \x07\n", "nul \\u{0} bell \\u{7}\n"),
            ("\u{1b}[2J\u{9b}1m\n", "\\u{1b}[2J\\u{9b}1m\n"),
            ("\u{1b}[31mred\n", "\\u{1b}[31mred\n"),
        ] {
            assert_eq!(escape(event, false), expected, "{event:?}");
        }
        assert_eq!(
            escape("\u{1b}[31mred\u{1b}[0m \u{1b}[2J\n", true),
            "\u{1b}[31mred\u{1b}[0m \\u{1b}[2J\n"
        );
    }
}
