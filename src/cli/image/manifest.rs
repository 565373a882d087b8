//! The CSV file that lists the copies in a directory, for a mail merge. Begin with
//! [`Manifest::open`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use itertools::Itertools as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::recipients::{ListedRecipient, MANIFEST_NAME};

use crate::files::{self, EscapedPath as _};

const HEADER: [&str; 4] = ["recipient", "email", "file", "record"];
const RECIPIENT_COLUMN: usize = 0;
const EMAIL_COLUMN: usize = 1;
const FILE_COLUMN: usize = 2;
/// A spreadsheet runs a cell with such a start as a formula.
const FORMULA_STARTS: [char; 4] = ['=', '+', '-', '@'];

type Row = [String; HEADER.len()];

/// The copies below one directory, of this run and of earlier ones.
pub struct Manifest {
    dir: PathBuf,
    /// By the copy's path, relative to `dir`.
    rows: BTreeMap<String, Row>,
    /// True if an earlier run wrote to this directory.
    pub is_resumed: bool,
}

impl Manifest {
    /// Reads the manifest in `dir`, without the rows whose files are gone. Creates it if needed.
    ///
    /// # Errors
    /// It cannot be written, or another file has its name and `force` is not set.
    pub fn open(dir: &Path, force: bool) -> Result<Self> {
        let mut manifest = Self { dir: dir.to_owned(), rows: BTreeMap::new(), is_resumed: false };
        let path = manifest.path();
        let rows = if path.exists() { parse(&files::read(&path)?) } else { None };
        manifest.is_resumed = rows.is_some();
        if !manifest.is_resumed {
            files::check_overwrite(&path, force).context("another file has the manifest's name")?;
        }
        for row in rows.unwrap_or_default() {
            if dir.join(&row[FILE_COLUMN]).exists() {
                manifest.rows.insert(row[FILE_COLUMN].clone(), row);
            }
        }
        manifest.save()?;
        Ok(manifest)
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join(MANIFEST_NAME)
    }

    /// Lists the copy at `path`, which begins with the manifest's directory.
    pub fn insert(&mut self, recipient: &ListedRecipient, path: &Path, record: &RecordId) {
        let file = self.relative(path);
        let known_email = || Some(self.rows.get(&file)?[EMAIL_COLUMN].clone());
        let email = recipient.email.clone().or_else(known_email).unwrap_or_default();
        self.rows
            .insert(file.clone(), [recipient.name.to_string(), email, file, record.to_string()]);
    }

    /// Checks that no recipient would inherit the copies of a namesake.
    ///
    /// # Errors
    /// A name is listed with another address.
    pub fn check_addresses(&self, recipients: &[ListedRecipient]) -> Result<()> {
        let emails =
            recipients.iter().filter_map(|it| Some((it.name.as_str(), it.email.as_ref()?)));
        let emails: BTreeMap<&str, &String> = emails.collect();
        for [name, old, ..] in self.rows.values().filter(|row| !row[EMAIL_COLUMN].is_empty()) {
            let Some(new) = emails.get(name.as_str()) else { continue };
            ensure!(
                new.eq_ignore_ascii_case(old),
                "{} lists {name} with the address {old}, not {new}; give another person another \
                 name, or correct the address in that file",
                self.path().escaped()
            );
        }
        Ok(())
    }

    /// Returns the listed names that are not among `recipients`.
    pub fn other_names(&self, recipients: &[ListedRecipient]) -> Vec<&str> {
        let current: BTreeSet<&str> = recipients.iter().map(|it| it.name.as_str()).collect();
        let names = self.rows.values().map(|row| row[RECIPIENT_COLUMN].as_str());
        names.filter(|name| !current.contains(name)).unique().collect()
    }

    /// Stops listing the file at `path`.
    pub fn remove(&mut self, path: &Path) {
        self.rows.remove(&self.relative(path));
    }

    fn relative(&self, path: &Path) -> String {
        path.strip_prefix(&self.dir).unwrap_or(path).to_string_lossy().into_owned()
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self) -> Result<()> {
        let path = self.path();
        let mut writer = csv::Writer::from_writer(Vec::new());
        writer.write_record(HEADER)?;
        for row in self.rows.values() {
            writer.write_record(row.iter().map(|cell| as_text(cell)))?;
        }
        let file =
            writer.into_inner().with_context(|| format!("cannot write {}", path.escaped()))?;
        files::write(&path, &file, true)
    }
}

/// Returns the rows of `file`, or `None` if it is no manifest.
fn parse(file: &[u8]) -> Option<Vec<Row>> {
    let mut reader = csv::Reader::from_reader(file);
    reader.headers().ok().filter(|header| header.iter().eq(HEADER))?;
    let rows = reader.deserialize().map(|row: csv::Result<Row>| Some(row.ok()?.map(from_text)));
    rows.collect()
}

/// Makes a spreadsheet show `cell` as text.
fn as_text(cell: &str) -> String {
    if cell.starts_with(FORMULA_STARTS) { format!("'{cell}") } else { cell.to_owned() }
}

/// Reverts [`as_text`].
fn from_text(cell: String) -> String {
    let formula = cell.strip_prefix('\'').filter(|rest| rest.starts_with(FORMULA_STARTS));
    formula.map(str::to_owned).unwrap_or(cell)
}

#[cfg(test)]
mod tests {
    use stegcluster_api::recipients::RecipientList;

    use super::*;

    #[test]
    fn rows_last_as_long_as_their_files_and_are_no_formulas() {
        let dir = tempfile::tempdir().unwrap();
        let list = RecipientList::parse(b"name,email\n\"=1,2\",a@x.org", &[]).unwrap();
        let mut manifest = Manifest::open(dir.path(), false).unwrap();
        for name in ["-kept", "gone"] {
            manifest.insert(&list.recipients[0], &dir.path().join(name), &"r1".parse().unwrap());
        }
        manifest.save().unwrap();
        std::fs::write(dir.path().join("-kept"), "").unwrap();
        assert!(!manifest.is_resumed && Manifest::open(dir.path(), false).unwrap().is_resumed);
        let expected = "recipient,email,file,record\n\"'=1,2\",a@x.org,'-kept,r1\n";
        assert_eq!(std::fs::read_to_string(manifest.path()).unwrap(), expected);
    }

    #[test]
    fn foreign_file_is_replaced_only_by_force() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(MANIFEST_NAME), "name,email\n").unwrap();
        assert!(Manifest::open(dir.path(), false).is_err());
        assert!(!Manifest::open(dir.path(), true).unwrap().is_resumed);
    }
}
