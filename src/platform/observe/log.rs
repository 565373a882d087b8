//! Sets up text or JSON logging to standard error and to a file. See [`init`].
//!
//! Each output has a [`LogQueue`] of its own, so logging never blocks. A process that logs must not write to
//! standard error in any other way, and must call [`flush`] before it exits.
//!
//! Fields that many log lines share have fixed names: `node peer leader term index record attempt
//! elapsed_ms cause`. So a search for `leader=n2` finds every line about that leader.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::{self, IsTerminal as _, Write};
use std::panic::PanicHookInfo;
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::sync::{Arc, OnceLock};

use stegcluster_api::limits::LOG_FILE_BYTES_MAX;
use tracing::{Level, Metadata, Subscriber};
use tracing_subscriber::filter::{FilterExt as _, LevelFilter, Targets, filter_fn};
use tracing_subscriber::fmt::{self, MakeWriter};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{Layer, Registry};

use super::log_file::{self, LogFile};
use super::log_queue::LogQueue;

/// The queue in front of standard error. [`init`] creates it.
static STDERR: OnceLock<Arc<LogQueue>> = OnceLock::new();
/// The log file, and the queue in front of it.
static FILE: OnceLock<(PathBuf, Arc<LogQueue>)> = OnceLock::new();

/// An event with this `name:` goes only to the file, and only if the lines have been released.
pub const FILE_ONLY: &str = "only for the file";

/// The targets of our own events begin with one of these.
const OWN_TARGETS: [&str; 2] = ["stegcluster", "messages"];

/// A place to which the log goes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr {
        /// True if the text has colour codes.
        colour: bool,
    },
    /// A file of bounded size.
    File(PathBuf),
}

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
pub fn init(
    format: LogFormat,
    filter: LogFilter<'_>,
    outputs: impl IntoIterator<Item = LogOutput>,
) -> Result<(), String> {
    let mut layers = Vec::new();
    for output in outputs {
        layers.push(match output {
            LogOutput::Stderr { colour } => {
                let queue =
                    Arc::clone(STDERR.get_or_init(|| Arc::new(LogQueue::new(io::stderr()))));
                layer(QueueWriter { queue, format, colour }, filter, is_for_stderr)?
            }
            LogOutput::File(path) => {
                let file = LogFile { path: path.clone(), bytes_max: LOG_FILE_BYTES_MAX };
                let queue =
                    Arc::clone(&FILE.get_or_init(|| (path, Arc::new(LogQueue::new(file)))).1);
                layer(QueueWriter { queue, format, colour: false }, filter, is_for_file)?
            }
        });
    }
    queues().for_each(LogQueue::hold);
    tracing_subscriber::registry().with(layers).try_init().map_err(|error| error.to_string())?;
    std::panic::set_hook(Box::new(report_panic));
    Ok(())
}

/// The name of an event that a terminal does not get, because the node's greeting says the same.
pub const IN_GREETING: &str = "in the greeting";

fn is_for_stderr(event: &Metadata<'_>) -> bool {
    event.name() != FILE_ONLY && (event.name() != IN_GREETING || !io::stderr().is_terminal())
}

/// The file gets only the errors of libraries, because their other lines may quote a request or a
/// record.
fn is_for_file(event: &Metadata<'_>) -> bool {
    let is_own = OWN_TARGETS.iter().any(|target| event.target().starts_with(target));
    is_own || *event.level() == Level::ERROR
}

/// Returns the path of the log file, if this process has one.
pub fn file() -> Option<&'static Path> {
    FILE.get().map(|(path, _)| path.as_path())
}

/// Logs where the log file is, or why it cannot be written. Blocks on the disk.
pub fn report_file() {
    let Some(file) = file() else { return };
    match log_file::open(file) {
        Ok(_) => tracing::info!(name: IN_GREETING, "this log is also in {}", file.display()),
        Err(cause) => tracing::warn!(
            machine_lacks = "a writable state directory", %cause,
            "cannot write the log to {}; XDG_STATE_HOME names another place", file.display()
        ),
    }
}

fn file_queue() -> Option<&'static LogQueue> {
    FILE.get().map(|(_, queue)| queue.as_ref())
}

fn queues() -> impl Iterator<Item = &'static LogQueue> {
    file_queue().into_iter().chain(stderr_queue())
}

/// Returns the queue in front of standard error, or `None` if this process does not log.
pub fn stderr_queue() -> Option<&'static LogQueue> {
    STDERR.get().map(Arc::as_ref)
}

/// Writes the lines that were held back since [`init`], and all later ones. Call this once the
/// settings have proved usable: before any long wait, and before any change to the node's data.
pub fn release() {
    queues().for_each(LogQueue::release);
}

/// Waits until the queued lines are written, or briefly if an output is blocked.
pub fn flush() {
    queues().for_each(LogQueue::flush);
}

/// Replaces the default panic hook, which would block on standard error. Ignores the log filter.
fn report_panic(panic: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let name = thread.name().unwrap_or("unnamed");
    let mut text = escape_controls(&format!("thread '{name}' {panic}\n"), "\n", false);
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        text += &backtrace.to_string();
    }
    release();
    if let Some(queue) = stderr_queue() {
        queue.push(text.as_bytes());
    }
    if let (Some(queue), Some(place)) = (file_queue(), panic.location()) {
        // The panic's message may quote a name.
        queue.push(format!("thread '{name}' panicked at {place}\n").as_bytes());
    }
    // The process ends with its main thread.
    if name == "main" {
        flush();
    }
}

/// Returns a subscriber that writes to `queue` what [`init`] writes to standard error.
pub fn subscriber(
    format: LogFormat,
    filter: LogFilter<'_>,
    colour: bool,
    queue: Arc<LogQueue>,
) -> Result<impl Subscriber + Send + Sync + use<>, String> {
    let layer = layer(QueueWriter { queue, format, colour }, filter, is_for_stderr)?;
    Ok(tracing_subscriber::registry().with(layer))
}

/// Returns a layer that gives `writer` the events which pass both `filter` and `is_wanted`.
fn layer(
    writer: QueueWriter,
    filter: LogFilter<'_>,
    is_wanted: fn(&Metadata<'_>) -> bool,
) -> Result<Box<dyn Layer<Registry> + Send + Sync>, String> {
    let QueueWriter { format, colour, .. } = writer;
    let (setting, additions) = filter.parse()?;
    let layer = fmt::layer().with_target(false).with_writer(writer);
    let layer = match format {
        LogFormat::Text => layer.with_ansi(colour).boxed(),
        LogFormat::Json => layer.json().flatten_event(true).with_current_span(false).boxed(),
    };
    // Without a hint, this filter would hide that of the others.
    let is_wanted = filter_fn(is_wanted).with_max_level_hint(LevelFilter::TRACE);
    Ok(layer.with_filter(setting.or(additions).and(is_wanted)).boxed())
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
        if ![Level::INFO, Level::WARN].contains(event.level()) && event.name() != FILE_ONLY {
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
    fn file_gets_no_line_that_may_have_a_secret_or_a_name() {
        let (reader, writer) = io::pipe().unwrap();
        let queue = Arc::new(LogQueue::new(writer));
        let writer =
            QueueWriter { queue: Arc::clone(&queue), format: LogFormat::Text, colour: false };
        let filter = LogFilter { setting: "trace,openraft=trace", additions: "" };
        let subscriber = Registry::default().with(layer(writer, filter, is_for_file).unwrap());
        tracing::subscriber::with_default(subscriber, || {
            tracing::debug!(target: "openraft::core", "record");
            tracing::error!(target: "openraft::core", "error");
            tracing::debug!("own");
        });
        let lines = io::BufReader::new(reader).lines().take(2).map(Result::unwrap);
        assert!(lines.zip(["error", "own"]).all(|(line, end)| line.ends_with(end)));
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
