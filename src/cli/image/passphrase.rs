//! Gets a passphrase from a file, standard input or the terminal. It is never the value of a flag,
//! which other users see in the process list.

use std::fs::File;
use std::io::{self, IsTerminal as _, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow};
use itertools::Itertools as _;
use rustix::process::getpgrp;
use rustix::termios::tcgetpgrp;
use stegcluster_platform::rt::sleep_blocking;
use stegcluster_stego::limits::PASSPHRASE_BYTES_MAX;
use stegcluster_stego::{Passphrase, PassphraseKind, StegoError};
use zeroize::Zeroizing;

use crate::files::{EscapedPath as _, is_stdin, open};
use crate::{interrupt, output};

/// A key file up to this size is read without reallocation, which would leave copies in memory.
const KEY_BUFFER_BYTES: usize = 64 * 1024;

/// How long to wait for the handler of a signal.
const HANDLER_TIMEOUT: Duration = Duration::from_secs(5);

/// Flags that say where the passphrase comes from.
#[derive(Debug, clap::Args)]
pub struct PassphraseArgs {
    /// Ask for the passphrase on the terminal, even if standard input is redirected
    #[arg(long, short, conflicts_with = "passphrase_file")]
    passphrase: bool,
    /// Read the passphrase from this file, or `-` for standard input. The whole file is the
    /// passphrase, even if it has several lines. A newline at the end of a text is ignored
    #[arg(long, value_name = "FILE")]
    pub passphrase_file: Option<PathBuf>,
}

impl PassphraseArgs {
    /// Returns where the passphrase comes from.
    ///
    /// # Errors
    /// There is no terminal to ask on, or `-p` seems to be followed by a passphrase.
    pub fn source(&self) -> Result<Option<PassphraseSource<'_>>> {
        if let Some(file) = self.file() {
            return Ok(Some(PassphraseSource::File(file)));
        }
        if !self.passphrase && self.passphrase_file.is_none() {
            return Ok(None);
        }
        check_no_value()?;
        anyhow::ensure!(
            terminal().is_ok(),
            "there is no terminal to ask on; use --passphrase-file"
        );
        Ok(Some(PassphraseSource::Prompt))
    }

    /// Returns the file to read. A terminal is not read as a file, because it would echo.
    fn file(&self) -> Option<&Path> {
        let is_terminal = |file: &Path| is_stdin(file) && io::stdin().is_terminal();
        self.passphrase_file.as_deref().filter(|file| !is_terminal(file))
    }
}

/// Checks that no passphrase follows `-p` on the command line.
///
/// # Errors
/// One seems to. The error does not repeat it.
pub fn check_no_value() -> Result<()> {
    anyhow::ensure!(
        !is_flag_followed_by_word(),
        "-p takes no value, because other users of this machine could see a passphrase on the \
         command line; remove the word after -p, and the command asks for the passphrase. If that \
         word is a file, check its spelling"
    );
    Ok(())
}

/// Returns true if the argument after `-p` is no flag, and names no file.
fn is_flag_followed_by_word() -> bool {
    std::env::args_os().tuple_windows().any(|(flag, next)| {
        let is_flag = next.as_encoded_bytes().starts_with(b"-");
        ["-p", "-fp", "--passphrase"].iter().any(|spelling| flag == *spelling)
            && !is_flag
            && !Path::new(&next).exists()
    })
}

/// Where a passphrase comes from.
pub enum PassphraseSource<'a> {
    File(&'a Path),
    Prompt,
}

/// The passphrase of a new stego image.
pub enum NewPassphrase {
    /// The user has typed it, or has it in a file.
    Known(Passphrase),
    /// The user has not seen it yet.
    Generated(Passphrase),
}

impl NewPassphrase {
    pub fn get(&self) -> &Passphrase {
        match self {
            Self::Known(passphrase) | Self::Generated(passphrase) => passphrase,
        }
    }

    /// Shows a generated passphrase, on the terminal only.
    pub fn show_if_generated(&self) -> Result<()> {
        let Self::Generated(passphrase) = self else { return Ok(()) };
        let note = "The passphrase is shown only this once. Send it another way than the image:";
        terminal()
            .and_then(|mut terminal| write!(terminal, "{note}\n\n    {}\n\n", passphrase.as_str()))
            .context("cannot show the passphrase")
    }
}

impl PassphraseSource<'_> {
    /// Returns the passphrase for embedding.
    ///
    /// # Errors
    /// The passphrase cannot be read, is empty, or is too weak although the secret `is_robust`. Or
    /// the two answers differ.
    pub fn for_embedding(self, is_robust: bool) -> Result<NewPassphrase> {
        let check = |passphrase: &Passphrase| {
            if is_robust { passphrase.check_for_robust() } else { Ok(()) }
        };
        if let Self::File(file) = self {
            let passphrase = read_for_embedding(file)?;
            check(&passphrase).with_context(|| file.escaped())?;
            return Ok(NewPassphrase::Known(passphrase));
        }
        let line = read_line("An empty answer generates a passphrase.\nPassphrase: ")?;
        let line = line.context("the passphrase is empty")?;
        if line.is_empty() {
            return generate().map(NewPassphrase::Generated);
        }
        let passphrase = Passphrase::new(line.as_str().to_owned())?;
        anyhow::ensure!(passphrase.kind() != PassphraseKind::Blank, "the passphrase is empty");
        check(&passphrase)?;
        // A typo would lose the secret.
        let repeated = ask("Repeat the passphrase: ")?;
        let agrees = repeated.is_some_and(|it| it.as_str() == passphrase.as_str());
        anyhow::ensure!(agrees, "the passphrases differ, so nothing was embedded");
        Ok(NewPassphrase::Known(passphrase))
    }

    /// Returns the passphrase for extracting.
    pub fn for_extracting(self) -> Result<Passphrase> {
        match self {
            Self::File(file) => read(file),
            Self::Prompt => ask("Passphrase: ")?.context("the passphrase is empty"),
        }
    }
}

fn generate() -> Result<Passphrase> {
    let mut random = Zeroizing::new([0; _]);
    getrandom::fill(random.as_mut_slice())
        .map_err(|cause| anyhow!("cannot generate a passphrase: {cause}"))?;
    Ok(Passphrase::generate(*random))
}

/// Like [`read`], but warns if the receiver needs the file itself.
fn read_for_embedding(file: &Path) -> Result<Passphrase> {
    let passphrase = read(file)?;
    let reason = match passphrase.kind() {
        PassphraseKind::Blank => anyhow::bail!("{} has no passphrase", file.escaped()),
        PassphraseKind::Line => return Ok(passphrase),
        PassphraseKind::Lines => "it has several lines",
        PassphraseKind::Binary => "it is not UTF-8 text",
    };
    output::warn(
        file,
        &format!(
            "{reason}, so the whole file is the key; the receiver needs this same file for \
             `extract --passphrase-file`"
        ),
    );
    Ok(passphrase)
}

/// Reads a passphrase or a key from a file, or from standard input.
pub fn read(path: &Path) -> Result<Passphrase> {
    let context = || format!("cannot read {}", path.escaped());
    let file = open(path)?;
    let mut content = Vec::with_capacity(KEY_BUFFER_BYTES);
    file.take(PASSPHRASE_BYTES_MAX as u64 + 1).read_to_end(&mut content).with_context(context)?;
    match Passphrase::from_file(content) {
        Err(StegoError::PassphraseLength { bytes: 0, .. }) => {
            anyhow::bail!("{} has no passphrase", path.escaped())
        }
        Err(StegoError::PassphraseLength { max_bytes, .. }) => {
            anyhow::bail!("{} is too large for a key: over {max_bytes} bytes", path.escaped())
        }
        result => Ok(result?),
    }
}

/// Returns true if a user is there to answer a prompt that no flag has asked for. A redirected
/// standard input indicates a script, unless it carries one of the command's files.
pub fn can_ask(stdin_has_file: bool) -> bool {
    let is_attended = io::stdin().is_terminal() || stdin_has_file && io::stderr().is_terminal();
    // A prompt would suspend a background job.
    let is_in_foreground = terminal().is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
    is_attended && is_in_foreground
}

/// Asks for a passphrase. Returns `None` if the user types nothing.
pub fn ask(prompt: &str) -> Result<Option<Passphrase>> {
    match read_line(prompt)? {
        Some(line) if !line.is_empty() => Ok(Some(Passphrase::new(line.as_str().to_owned())?)),
        _ => Ok(None),
    }
}

/// Shows `prompt` on the terminal, and reads a line without echo. Returns `None` after Ctrl-D.
fn read_line(prompt: &str) -> Result<Option<Zeroizing<String>>> {
    let ask = |terminal| interrupt::restoring(terminal, || rpassword::prompt_password(prompt));
    let line = match terminal().and_then(ask) {
        Ok(line) => Zeroizing::new(line),
        Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Ok(None),
        Err(error) => {
            if interrupt::is_error(&error) {
                // Ctrl-C has raised SIGINT. Its handler runs on another thread, and ends the
                // process.
                sleep_blocking(HANDLER_TIMEOUT);
            }
            return Err(error).context("cannot read the passphrase");
        }
    };
    // rpassword replaces all invalid input with this one character, which would weaken the
    // passphrase.
    anyhow::ensure!(
        !line.contains(char::REPLACEMENT_CHARACTER),
        "the terminal's input is not UTF-8; use --passphrase-file"
    );
    Ok(Some(line))
}

/// Opens the controlling terminal, on which rpassword asks.
fn terminal() -> io::Result<File> {
    File::options().write(true).open("/dev/tty")
}
