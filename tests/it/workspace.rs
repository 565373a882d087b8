//! A temporary directory in which tests run `embed` and `extract`, as a user would in a shell.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use stegcluster_fixtures::images::PHOTO;
use stegcluster_fixtures::known_command;
use tempfile::TempDir;

use crate::cli::{stderr, stdout};

/// The directory starts with a small `cover.png`, and `note.txt` with the text `noon`.
pub(crate) struct Workspace(TempDir);

impl Workspace {
    pub fn new() -> Self {
        let workspace = Self(tempfile::tempdir().unwrap());
        let cover = image::load_from_memory(PHOTO).unwrap().crop_imm(150, 50, 128, 128);
        cover.save(workspace.path("cover.png")).unwrap();
        workspace.write("note.txt", "noon");
        workspace
    }

    pub fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    /// Writes a file, and creates its directories.
    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, content).unwrap();
    }

    /// Prepares `program` to run here. `$S` is the binary. `$EMBED`, `$EMBED_PLAIN`, `$EXTRACT`
    /// and `$CAPACITY` are the commands.
    pub fn command(&self, program: &str) -> Command {
        // The shell splits these variables into words, so they cannot hold a path with a space.
        let bin = Path::new(env!("CARGO_BIN_EXE_stegcluster")).parent().unwrap().display();
        let mut command = known_command(program);
        command.current_dir(self.0.path());
        command.env("PATH", format!("{bin}:{}", std::env::var("PATH").unwrap()));
        command.env("S", "stegcluster");
        command.env("EMBED", "stegcluster embed --cover cover.png");
        command.env("EMBED_PLAIN", "stegcluster embed --cover cover.png --no-passphrase");
        command.env("EXTRACT", "stegcluster extract");
        command.env("CAPACITY", "stegcluster capacity");
        command
    }

    pub fn run(&self, script: &str) -> Output {
        self.command("sh").args(["-ec", script]).output().unwrap()
    }

    /// Runs a script that must succeed, and returns its standard output.
    pub fn ok(&self, script: &str) -> String {
        let output = self.run(script);
        assert!(output.status.success(), "{script}: {}", stderr(&output));
        stdout(&output)
    }

    /// Runs a script that must fail with `message`.
    pub fn fails(&self, script: &str, message: &str) {
        let output = self.run(script);
        assert_eq!(output.status.code(), Some(1), "{script}: {}", stderr(&output));
        assert!(stderr(&output).contains(message), "{script}: {}", stderr(&output));
    }
}
