//! The CSV file that lists the copies in a directory, for a mail merge.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::recipients::{ListedRecipient, MANIFEST_NAME, starts_formula};
use stegcluster_api::record::Recipient;

use crate::files::{self, EscapedPath as _};
use crate::output::destination::Destination;

const HEADER: [&str; 4] = ["recipient", "email", "file", "record"];
const RECIPIENT_COLUMN: usize = 0;
const EMAIL_COLUMN: usize = 1;
const FILE_COLUMN: usize = 2;
const RECORD_COLUMN: usize = 3;
/// A spreadsheet that expects another separator than the comma ignores our quotes. It then begins a
/// new cell after each of these.
const CELL_ENDS: [char; 4] = [';', '\t', '\r', '\n'];

type Row = [String; HEADER.len()];

/// The copies below one directory, of this run and of earlier ones.
pub struct Manifest {
    dir: PathBuf,
    /// By the copy's path, relative to `dir`.
    rows: BTreeMap<String, Row>,
}

impl Manifest {
    /// Reads the manifest in `dir`, if there is one, without the rows whose files are gone.
    ///
    /// # Errors
    /// It cannot be read or written. It is never replaced then, because only its rows have the
    /// addresses.
    pub fn open(dir: &Path) -> Result<Self> {
        let mut manifest = Self { dir: dir.to_owned(), rows: BTreeMap::new() };
        manifest.load()?;
        Destination::open(&manifest.path(), true)?;
        Ok(manifest)
    }

    /// Adds the rows of the file whose copies exist.
    fn load(&mut self) -> Result<()> {
        for row in read_rows(&self.path())? {
            let file = &row[FILE_COLUMN];
            if self.rows.contains_key(file) || self.dir.join(file).exists() {
                self.rows.insert(file.clone(), row);
            }
        }
        Ok(())
    }

    /// Returns true if it lists no copy.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join(MANIFEST_NAME)
    }

    /// Lists the copy at `path`, which begins with the manifest's directory.
    pub fn insert(&mut self, recipient: &ListedRecipient, path: &Path, record: &RecordId) {
        let file = self.relative(path);
        let earlier =
            self.rows.get(&file).filter(|row| row[RECIPIENT_COLUMN] == recipient.name.as_str());
        let known_email = || Some(earlier?[EMAIL_COLUMN].clone());
        let email = recipient.email.clone().or_else(known_email).unwrap_or_default();
        self.rows
            .insert(file.clone(), [recipient.name.to_string(), email, file, record.to_string()]);
    }

    /// Checks that no recipient would inherit the copies of a namesake, or get a second set.
    ///
    /// # Errors
    /// A name is listed with another address, or an address only with another name.
    pub fn check_addresses(&self, recipients: &[ListedRecipient]) -> Result<()> {
        let addressed = || recipients.iter().filter_map(|it| Some((&it.name, it.email.as_ref()?)));
        let emails: BTreeMap<String, &String> =
            addressed().map(|(name, email)| (name.as_str().to_lowercase(), email)).collect();
        let names: BTreeMap<String, &Recipient> =
            addressed().map(|(name, email)| (email.to_lowercase(), name)).collect();
        let path = self.path().escaped();
        for [name, email, ..] in self.rows.values().filter(|row| !row[EMAIL_COLUMN].is_empty()) {
            match (emails.get(&name.to_lowercase()), names.get(&email.to_lowercase())) {
                (Some(new), _) => ensure!(
                    new.eq_ignore_ascii_case(email),
                    "{path} lists {name} with the address {email}, not {new}. If these are two \
                     people, give the new person a different name in your list. If the address \
                     has changed, correct it in {path}"
                ),
                (None, Some(new)) => bail!(
                    "{path} lists {email} as {name}, not as {new}, so this address would get its \
                     copies twice. Change the name in your list back to {name}. If another person \
                     in the list is also called {name}, give that person a different name. Or, to \
                     use the name {new}, first delete the image files that were made for {name}"
                ),
                (None, None) => {}
            }
        }
        Ok(())
    }

    /// Returns the listed names that are not among `recipients`.
    pub fn other_names(&self, recipients: &[ListedRecipient]) -> Vec<&str> {
        let current: BTreeSet<&str> = recipients.iter().map(|it| it.name.as_str()).collect();
        let names = self.rows.values().map(|row| row[RECIPIENT_COLUMN].as_str());
        names.filter(|name| !current.contains(name)).unique().collect()
    }

    /// Removes the row of `path`, unless it has `record`, which is that of the file now there.
    pub fn remove_if_swapped(&mut self, path: &Path, record: Option<&RecordId>) {
        let file = self.relative(path);
        let listed = self.rows.get(&file).map(|row| row[RECORD_COLUMN].as_str());
        if listed != record.map(RecordId::as_str) {
            self.rows.remove(&file);
        }
    }

    fn relative(&self, path: &Path) -> String {
        path.strip_prefix(&self.dir).unwrap_or(path).to_string_lossy().into_owned()
    }

    /// Calls `change`, and replaces the file atomically. Keeps the rows that another run has added
    /// meanwhile.
    pub fn update(&mut self, change: impl FnOnce(&mut Self)) -> Result<()> {
        // Some network file systems have no locks. Only simultaneous runs need this one.
        let lock = File::open(Path::new(".").join(&self.dir));
        let _ = lock.as_ref().map(File::lock);
        self.load()?;
        change(self);
        write_rows(&self.path(), self.rows.values())
    }
}

fn write_rows<'a>(path: &Path, rows: impl IntoIterator<Item = &'a Row>) -> Result<()> {
    let mut writer = csv::Writer::from_writer(Vec::new());
    writer.write_record(HEADER)?;
    for row in rows {
        writer.write_record(row.iter().map(|cell| as_text(cell)))?;
    }
    let file = writer.into_inner().with_context(|| format!("cannot write {}", path.escaped()))?;
    Destination::open(path, true)?.private().write(&file)
}

/// Returns no rows if there is no file at `path`.
fn read_rows(path: &Path) -> Result<Vec<Row>> {
    if !path.exists() {
        return Ok(Vec::new());
    }
    parse(&files::read(path, u64::MAX)?).with_context(|| {
        format!(
            "{} is not CSV with the columns {}; correct or rename that file",
            path.escaped(),
            HEADER.join(",")
        )
    })
}

/// Returns the rows of `file`, or `None` if it is no manifest.
fn parse(file: &[u8]) -> Option<Vec<Row>> {
    let mut reader = csv::Reader::from_reader(file);
    reader.headers().ok().filter(|header| header.iter().eq(HEADER))?;
    let rows = reader.deserialize().map(|row: csv::Result<Row>| Some(row.ok()?.map(from_text)));
    rows.collect()
}

/// Makes a spreadsheet show `cell` as text, wherever it splits the row. `csvField` in the
/// dashboard's `delivery.js` does the same.
fn as_text(cell: &str) -> String {
    let escape = |part: &str| if starts_formula(part) { format!("'{part}") } else { part.into() };
    cell.split_inclusive(CELL_ENDS).map(escape).collect()
}

/// Reverts [`as_text`].
fn from_text(cell: String) -> String {
    let unescaped = cell.split_inclusive(CELL_ENDS).map(|part| match part.strip_prefix('\'') {
        Some(rest) if starts_formula(rest) => rest,
        _ => part,
    });
    unescaped.collect()
}

#[cfg(test)]
mod tests {
    use stegcluster_api::recipients::RecipientList;

    use super::*;

    #[test]
    fn rows_last_as_long_as_their_files_and_are_no_formulas() {
        let dir = tempfile::tempdir().unwrap();
        let list = RecipientList::parse(b"name,email\n\"=1,2\",a@x.org", &[]).unwrap();
        let mut manifest = Manifest::open(dir.path()).unwrap();
        for name in ["-kept", "gone"] {
            manifest.insert(&list.recipients[0], &dir.path().join(name), &"r1".parse().unwrap());
        }
        manifest.update(|_| ()).unwrap();
        std::fs::write(dir.path().join("-kept"), "").unwrap();
        Manifest::open(dir.path()).unwrap().update(|_| ()).unwrap();
        let expected = "recipient,email,file,record\n\"'=1,2\",a@x.org,'-kept,r1\n";
        assert_eq!(std::fs::read_to_string(manifest.path()).unwrap(), expected);
    }

    #[test]
    fn simultaneous_runs_keep_each_others_rows() {
        let dir = tempfile::tempdir().unwrap();
        let list = RecipientList::parse(b"ida\ntom", &[]).unwrap();
        let runs = [(); 2].map(|()| Manifest::open(dir.path()).unwrap());
        for (mut manifest, to) in runs.into_iter().zip(&list.recipients) {
            let path = dir.path().join(&to.directory);
            std::fs::write(&path, "").unwrap();
            manifest.update(|it| it.insert(to, &path, &"r1".parse().unwrap())).unwrap();
        }
        assert_eq!(Manifest::open(dir.path()).unwrap().rows.len(), 2);
    }

    #[test]
    fn foreign_file_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(MANIFEST_NAME), "name,email\n").unwrap();
        assert!(Manifest::open(dir.path()).is_err());
    }

    #[test]
    fn no_separator_starts_a_formula() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(MANIFEST_NAME);
        for cell in ["Tom;=1+2;", "a; +1", "a;\"=1", "a\n@b", "a\t-1", " =1", "'=1", "a,=1;\t=2"] {
            let row: Row = std::array::from_fn(|_| cell.to_owned());
            write_rows(&path, [&row]).unwrap();
            for separator in *b",;\t" {
                let mut reader = csv::ReaderBuilder::new();
                let reader = reader.delimiter(separator).flexible(true).from_path(&path).unwrap();
                for read in reader.into_records().map(Result::unwrap) {
                    let is_formula = |it: &str| it.trim_start().starts_with(['=', '+', '-', '@']);
                    assert!(!read.iter().any(is_formula), "{read:?}");
                }
            }
            assert_eq!(read_rows(&path).unwrap(), [row]);
        }
    }

    #[test]
    fn row_is_removed_only_if_its_file_is_another_copy() {
        let dir = tempfile::tempdir().unwrap();
        let people = RecipientList::parse(b"ida", &[]).unwrap().recipients;
        let path = dir.path().join("a.ida.png");
        let mut manifest = Manifest::open(dir.path()).unwrap();
        manifest.insert(&people[0], &path, &"r1".parse().unwrap());
        manifest.remove_if_swapped(&path, Some(&"r1".parse().unwrap()));
        assert!(!manifest.is_empty());
        manifest.remove_if_swapped(&path, Some(&"r2".parse().unwrap()));
        assert!(manifest.is_empty());
    }
}
