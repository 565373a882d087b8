//! Runs a decoder in a child process, so that its panic, endless loop or memory use cannot stop a
//! node. Begin with [`enable`] and [`run_if_child`].
//!
//! The child is our own executable. It gets a `Task` as an argument and the file on stdin. It
//! limits its own resources before it reads the file. It writes a JSON `Response` and then the byte
//! strings of the result to stdout, each with a length prefix.
//!
//! The child also enters the `sandbox` before it reads the file, and on Linux it ends with the
//! thread that started it. With a path as a further argument, it checks its sandbox instead of
//! decoding.

use std::io::{self, Read, Write};
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use rustix::process::{Resource, Rlimit, Signal, getrlimit, setrlimit};
use serde::{Deserialize, Serialize};

use super::ImageError;
use super::codecs::{self, Header, Metadata};
use super::format::FileFormat;
use super::sandbox;
pub use super::sandbox::{Confinement, SandboxCheck};
use crate::{cancel, limits};

/// The first argument of a child.
const ARGUMENT: &str = "--internal-image-decoder";
/// Makes jemalloc unmap freed memory at once, because the data limit counts all mappings.
const MALLOC_CONF: &str = "thp:never,metadata_thp:disabled,retain:false,narenas:1,\
                           background_thread:false,dirty_decay_ms:0,muzzy_decay_ms:0";
/// Maximum size of a [`Response`].
const RESPONSE_BYTES_MAX: usize = 16 * 1024;
/// How often the parent checks whether its job was cancelled.
const CANCEL_POLL_INTERVAL: Duration = Duration::from_millis(20);

static EXECUTABLE: OnceLock<PathBuf> = OnceLock::new();

/// Makes this process decode all formats but PNG and JPEG in child processes, and also CMYK JPEGs.
/// `executable` must call [`run_if_child`] first when it starts. Only the first call has an effect.
pub fn enable(executable: PathBuf) {
    EXECUTABLE.get_or_init(|| executable);
}

/// Returns the path of this program, for [`enable`]. On Linux, the path remains valid after a
/// package upgrade has replaced the file.
pub fn own_executable() -> io::Result<PathBuf> {
    let link = Path::new("/proc/self/exe");
    if link.exists() { Ok(link.to_owned()) } else { std::env::current_exe() }
}

pub(super) fn is_enabled() -> bool {
    EXECUTABLE.get().is_some()
}

/// The work and the limits of a child.
#[derive(Debug, Serialize, Deserialize)]
struct Task {
    format: FileFormat,
    file_bytes: usize,
    /// The expected size of the raster. `None` asks for the header.
    raster_bytes: Option<usize>,
    memory_bytes: u64,
    cpu_s: u64,
}

/// The start of a child's output. A header is followed by the colour profile, EXIF and XMP.
/// `Ok(None)` is followed by the raster.
type Response = Result<Option<Header>, ImageError>;

/// A child's result.
#[derive(Debug)]
enum Output {
    Header(Header),
    Raster(Vec<u8>),
}

/// Like [`codecs::read_header`], but in a child process.
pub(super) fn read_header(format: FileFormat, file: &[u8]) -> Result<Header, ImageError> {
    let memory_bytes = header_memory_bytes(file);
    let file_bytes = file.len();
    let cpu_s = limits::DECODER_BASE_CPU_S;
    let task = Task { format, file_bytes, raster_bytes: None, memory_bytes, cpu_s };
    match run(command(&task), &task, file)? {
        Output::Header(header) => Ok(header),
        Output::Raster(_) => unreachable!("`receive` checks the kind of output"),
    }
}

/// Returns the memory limit in bytes of the child that reads the header of `file`.
pub(super) fn header_memory_bytes(file: &[u8]) -> u64 {
    // Some parsers copy the file while they index it.
    2 * limits::DECODER_BASE_BYTES + 3 * file.len() as u64
}

/// Like [`codecs::decode`], but in a child process.
pub(super) fn decode(
    format: FileFormat,
    file: &[u8],
    header: &Header,
) -> Result<Vec<u8>, ImageError> {
    let task = Task {
        format,
        file_bytes: file.len(),
        raster_bytes: Some(header.shape.raster_bytes()?),
        memory_bytes: memory_bytes(file, header),
        cpu_s: decoding_cpu_s(header.shape.pixels(), file.len() as u64),
    };
    match run(command(&task), &task, file)? {
        Output::Raster(raster) => Ok(raster),
        Output::Header(_) => unreachable!("`receive` checks the kind of output"),
    }
}

/// Returns the CPU time for decoding a file. Declaring pixels costs the sender nothing, so they
/// count in full only if the file is large enough to hold a photo of that size.
fn decoding_cpu_s(pixels: u64, file_bytes: u64) -> u64 {
    let declared_s = pixels / limits::DECODER_PIXELS_PER_CPU_S;
    let justified_s = pixels / limits::DECODER_FLAT_PIXELS_PER_CPU_S
        + file_bytes / limits::DECODER_FILE_BYTES_PER_CPU_S;
    (limits::DECODER_BASE_CPU_S + declared_s.min(justified_s)).min(limits::DECODER_CPU_S_MAX)
}

/// Returns the memory limit in bytes of the child that decodes `file`.
pub(super) fn memory_bytes(file: &[u8], header: &Header) -> u64 {
    let buffers = file.len() as u64 + header.raster_bytes() + header.working_bytes;
    // jemalloc rounds a large allocation up by as much as a quarter.
    limits::DECODER_BASE_BYTES + buffers + buffers / 4 + 2 * header.metadata.bytes()
}

fn command(task: &Task) -> Command {
    let mut command = Command::new(EXECUTABLE.get().expect("the caller checked `is_enabled`"));
    command.arg(ARGUMENT).arg(serde_json::to_string(task).expect("a task is valid JSON"));
    command.env_clear().env("MALLOC_CONF", MALLOC_CONF).env("_RJEM_MALLOC_CONF", MALLOC_CONF);
    command
}

/// Runs a child until it has responded, died or timed out, or until this thread's job is
/// cancelled. No process is left behind.
fn run(mut command: Command, task: &Task, file: &[u8]) -> Result<Output, ImageError> {
    let unavailable = |cause: String| ImageError::DecoderUnavailable { cause };
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
    let mut child = command.spawn().map_err(|error| unavailable(error.to_string()))?;
    let (mut stdin, stdout) = child.stdin.take().zip(child.stdout.take()).expect("both are piped");
    let timeout = Duration::from_secs(task.cpu_s * limits::DECODER_TIMEOUT_FACTOR);
    let (sender, receiver) = mpsc::sync_channel(1);
    let (received, status) = std::thread::scope(|scope| {
        let exchange = move || {
            // The child reads the whole file before it writes, so this cannot deadlock.
            let _ = sender.send(stdin.write_all(file).and_then(|()| receive(stdout, task)));
        };
        let thread = std::thread::Builder::new().name("decoder".to_owned());
        let received = thread.spawn_scoped(scope, exchange).map(|_| wait(&receiver, timeout));
        // This closes the pipes, which ends the thread. A dead child keeps its exit status.
        let _ = child.kill();
        (received, child.wait())
    });
    cancel::checkpoint();
    let too_slow = |limit_s| Err(ImageError::TooSlow { format: task.format, limit_s });
    let failed = |cause| Err(ImageError::unsupported(task.format, cause));
    let signal = status.ok().and_then(|status| status.signal()).and_then(Signal::from_named_raw);
    match (received.map_err(|error| unavailable(error.to_string()))?, signal) {
        (Some(Ok(response)), _) => response,
        (_, Some(Signal::XCPU)) => too_slow(task.cpu_s),
        (None, _) => too_slow(timeout.as_secs()),
        (_, Some(Signal::TERM | Signal::INT)) => Err(unavailable("it was stopped".to_owned())),
        _ => failed("its decoder crashed or ran out of memory"),
    }
}

/// Waits for a message. Returns `None` after `timeout`, or once this thread's job is cancelled.
fn wait<T>(receiver: &mpsc::Receiver<T>, timeout: Duration) -> Option<T> {
    let mut remaining = timeout;
    while !remaining.is_zero() && !cancel::is_requested() {
        match receiver.recv_timeout(CANCEL_POLL_INTERVAL) {
            Err(RecvTimeoutError::Timeout) => {
                remaining = remaining.saturating_sub(CANCEL_POLL_INTERVAL);
            }
            received => return received.ok(),
        }
    }
    None
}

/// Reads a child's output, and checks its kind and its sizes. `ImageFile::open` checks the limits.
fn receive(mut stdout: impl Read, task: &Task) -> io::Result<Result<Output, ImageError>> {
    let response: Response = serde_json::from_slice(&read_part(&mut stdout, RESPONSE_BYTES_MAX)?)?;
    match (response, task.raster_bytes) {
        (Err(error), _) => Ok(Err(error)),
        (Ok(None), Some(size)) => Ok(Ok(Output::Raster(read_part(&mut stdout, size)?))),
        (Ok(Some(header)), None)
            if matches!((header.shape.colours, header.shape.sample_bytes), (1 | 3, 1 | 2)) =>
        {
            let mut next = || {
                let part = read_part(&mut stdout, limits::IMAGE_METADATA_BYTES_MAX);
                part.map(|part| Some(part).filter(|part| !part.is_empty()))
            };
            let metadata = Metadata { icc_profile: next()?, exif: next()?, xmp: next()? };
            Ok(Ok(Output::Header(Header { metadata, ..header })))
        }
        _ => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn read_part(input: &mut impl Read, bytes_max: usize) -> io::Result<Vec<u8>> {
    let mut size = [0; size_of::<usize>()];
    input.read_exact(&mut size)?;
    let size = usize::from_be_bytes(size);
    if size > bytes_max {
        return Err(io::ErrorKind::InvalidData.into());
    }
    let mut part = vec![0; size];
    input.read_exact(&mut part)?;
    Ok(part)
}

fn write_part(output: &mut impl Write, part: &[u8]) -> io::Result<()> {
    output.write_all(&part.len().to_be_bytes())?;
    output.write_all(part)
}

/// Decodes an image and returns the exit code, if this process was started as a decoder. Returns
/// `None` in any other process. Call it before starting any thread.
pub fn run_if_child() -> Option<ExitCode> {
    let mut arguments = std::env::args_os().skip(1);
    if arguments.next()? != ARGUMENT {
        return None;
    }
    let task: Task = serde_json::from_slice(arguments.next()?.as_encoded_bytes()).ok()?;
    let checked_path = arguments.next();
    let served = limit_resources(&task).and_then(|()| {
        // `Stdout` would search the raster for line ends.
        let stdout = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned()?;
        sandbox::end_with_parent(&stdout)?;
        if let Some(path) = checked_path {
            return serve_sandbox_check(Path::new(&path), stdout.into());
        }
        sandbox::enter(&stdout);
        serve(&task, io::stdin().lock(), std::fs::File::from(stdout))
    });
    Some(if served.is_ok() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn limit_resources(task: &Task) -> io::Result<()> {
    let lower = |resource, soft: u64, hard: u64| {
        let hard = getrlimit(resource).maximum.map_or(hard, |inherited| inherited.min(hard));
        setrlimit(resource, Rlimit { current: Some(soft.min(hard)), maximum: Some(hard) })
    };
    lower(Resource::Core, 0, 0)?;
    // The soft limit sends SIGXCPU, which tells the parent what happened.
    lower(Resource::Cpu, task.cpu_s, task.cpu_s + 1)?;
    // Only Linux counts mapped memory as data.
    if cfg!(target_os = "linux") {
        lower(Resource::Data, task.memory_bytes, task.memory_bytes)?;
        // Pages that a compromised decoder makes read-only no longer count as data.
        let address_space = task.memory_bytes + program_bytes() + limits::DECODER_STACK_BYTES;
        lower(Resource::As, address_space, address_space)?;
        // If the machine runs out of memory, the kernel should kill this process, not the node.
        let _ = std::fs::write("/proc/self/oom_score_adj", "1000");
    }
    Ok(())
}

/// Returns how much of this process's address space is neither data nor stack: the code and the
/// constants of the program and its libraries.
fn program_bytes() -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let kib = |field: &str| {
        let line = status.lines().find_map(|line| line.strip_prefix(field))?;
        line.trim().strip_suffix(" kB")?.parse::<u64>().ok()
    };
    match (kib("VmSize:"), kib("VmData:"), kib("VmStk:")) {
        (Some(all), Some(data), Some(stack)) => all.saturating_sub(data + stack) * 1024,
        _ => limits::DECODER_PROGRAM_BYTES_MAX,
    }
}

fn serve(task: &Task, mut stdin: impl Read, mut stdout: impl Write) -> io::Result<()> {
    let mut file = vec![0; task.file_bytes];
    stdin.read_exact(&mut file)?;
    let result = match task.raster_bytes {
        Some(_) => codecs::decode(task.format, &file).map(|raster| (None, vec![raster])),
        None => codecs::read_header(task.format, &file).map(|mut header| {
            let Metadata { icc_profile, exif, xmp } = std::mem::take(&mut header.metadata);
            (Some(header), [icc_profile, exif, xmp].map(Option::unwrap_or_default).into())
        }),
    };
    let (response, parts): (Response, _) = match result {
        Ok((header, parts)) => (Ok(header), parts),
        Err(error) => (Err(error), Vec::new()),
    };
    write_part(&mut stdout, &serde_json::to_vec(&response)?)?;
    parts.iter().try_for_each(|part| write_part(&mut stdout, part))
}

/// Starts a decoder's process that tries to read the file at `path`, and to open a socket. Returns
/// `None` without [`enable`], or if the process fails.
pub fn check_sandbox(path: &Path) -> Option<SandboxCheck> {
    EXECUTABLE.get()?;
    let task = Task {
        // Only errors name the format, and they are dropped.
        format: FileFormat::Png,
        file_bytes: 0,
        // The result is JSON, in the place of the raster.
        raster_bytes: Some(RESPONSE_BYTES_MAX),
        memory_bytes: limits::DECODER_BASE_BYTES,
        cpu_s: limits::DECODER_BASE_CPU_S,
    };
    let mut command = command(&task);
    command.arg(path);
    let Ok(Output::Raster(json)) = run(command, &task, &[]) else { return None };
    serde_json::from_slice(&json).ok()
}

/// Returns the mechanisms that confine the decoders on this machine, or `None` like
/// [`check_sandbox`]. Waits for a child process.
pub fn confinement() -> Option<Confinement> {
    Some(check_sandbox(EXECUTABLE.get()?)?.confinement)
}

fn serve_sandbox_check(path: &Path, mut stdout: std::fs::File) -> io::Result<()> {
    let json = serde_json::to_vec(&sandbox::enter_and_check(&stdout, path))?;
    write_part(&mut stdout, &serde_json::to_vec(&Response::Ok(None))?)?;
    write_part(&mut stdout, &json)
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::known_command;

    use super::*;

    const FILE: &[u8] = include_bytes!("codecs/testdata/turned.heic");

    fn task(raster_bytes: Option<usize>, cpu_s: u64) -> Task {
        let (format, file_bytes) = (FileFormat::Heic, FILE.len());
        Task { format, file_bytes, raster_bytes, memory_bytes: 0, cpu_s }
    }

    fn exchange(served: &Task, expected: &Task) -> io::Result<Result<Output, ImageError>> {
        let mut output = Vec::new();
        serve(served, FILE, &mut output).unwrap();
        receive(&output[..], expected)
    }

    #[test]
    fn header_and_raster_cross_the_pipe() {
        let header = codecs::read_header(FileFormat::Heic, FILE).unwrap();
        let raster = codecs::decode(FileFormat::Heic, FILE).unwrap();
        let (probe, decode) = (task(None, 1), task(Some(raster.len()), 1));
        assert!(matches!(exchange(&probe, &probe), Ok(Ok(Output::Header(got))) if got == header));
        assert!(matches!(exchange(&decode, &decode), Ok(Ok(Output::Raster(got))) if got == raster));
        assert!(exchange(&decode, &task(Some(10), 1)).is_err(), "too much output");
        assert!(exchange(&probe, &decode).is_err(), "the wrong kind of output");
    }

    #[test]
    fn cpu_limit_does_not_trust_the_declared_size() {
        assert!(decoding_cpu_s(100_000_000, 140_000) < 30, "a small file with many pixels");
        assert!(decoding_cpu_s(48_000_000, 3_000_000) >= 120, "a photo from a phone");
        assert_eq!(decoding_cpu_s(1 << 28, 1 << 27), limits::DECODER_CPU_S_MAX);
        assert_eq!(decoding_cpu_s(1000, 1 << 27), limits::DECODER_BASE_CPU_S, "padding");
    }

    #[test]
    fn cancelled_job_kills_its_child() {
        let mut command = known_command("sleep");
        command.arg("3600");
        let flag = cancel::CancelFlag::default();
        flag.cancel();
        let outcome = flag.run(|| run(command, &task(None, 3600), FILE));
        assert!(matches!(outcome, Err(cancel::Cancelled)), "{outcome:?}");
    }

    #[test]
    fn failing_children_become_errors() {
        let fail = |script: &str, cpu_s| {
            let mut command = known_command("sh");
            command.args(["-c", script]);
            run(command, &task(None, cpu_s), FILE).unwrap_err().to_string()
        };
        assert!(fail("kill -KILL $$", 60).contains("crashed"));
        assert!(fail("echo this is no response", 60).contains("crashed"));
        assert!(fail("while :; do :; done", 0).contains("exceeded its limit"));
        assert!(fail("kill -XCPU $$", 60).contains("its limit of 60 s"));
        assert!(fail("kill -TERM $$", 60).contains("try again"));
        let missing = run(Command::new("/nonexistent"), &task(None, 1), FILE);
        assert!(matches!(missing, Err(ImageError::DecoderUnavailable { .. })));
    }
}
