//! The CSV file that lists the copies in a directory, for a mail merge. Begin with
//! [`Manifest::open`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::recipients::{ListedRecipient, MANIFEST_NAME, starts_formula};
use stegcluster_api::record::Recipient;

use crate::shared::destination::Destination;
use crate::shared::files::{self, EscapedPath as _};

/// The file that names the copies that are being requested. It stays behind if a run is interrupted.
const PENDING_NAME: &str = ".stegcluster-pending";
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
    /// The copies that an earlier run has recorded or requested, but whose files are missing.
    missing: Vec<Row>,
    /// The copies that a run has requested, but not written. By their paths, like `rows`.
    pending: BTreeMap<String, Row>,
}

impl Manifest {
    /// Reads the manifest in `dir`, without the rows whose files are gone. Creates it if needed.
    ///
    /// # Errors
    /// It cannot be written, or another file has its name and `force` is not set.
    pub fn open(dir: &Path, force: bool) -> Result<Self> {
        let mut manifest = Self {
            dir: dir.to_owned(),
            rows: BTreeMap::new(),
            missing: Vec::new(),
            pending: BTreeMap::new(),
        };
        let path = manifest.path();
        let rows = read_rows(&path)?;
        if rows.is_none() {
            Destination::open(&path, force).context("another file has the manifest's name")?;
        }
        for row in rows.unwrap_or_default() {
            if dir.join(&row[FILE_COLUMN]).exists() {
                manifest.rows.insert(row[FILE_COLUMN].clone(), row);
            } else {
                manifest.missing.push(row);
            }
        }
        for row in read_rows(&dir.join(PENDING_NAME))?.unwrap_or_default() {
            manifest.pending.insert(row[FILE_COLUMN].clone(), row.clone());
            manifest.missing.push(row);
        }
        manifest.save()?;
        Ok(manifest)
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join(MANIFEST_NAME)
    }

    /// Lists the copy at `path`, which begins with the manifest's directory.
    pub fn insert(&mut self, recipient: &ListedRecipient, path: &Path, record: &RecordId) {
        let row = self.row(recipient, path, record);
        self.rows.insert(row[FILE_COLUMN].clone(), row);
    }

    fn row(&self, recipient: &ListedRecipient, path: &Path, record: &RecordId) -> Row {
        let file = self.relative(path);
        let known_email = || Some(self.rows.get(&file)?[EMAIL_COLUMN].clone());
        let email = recipient.email.clone().or_else(known_email).unwrap_or_default();
        [recipient.name.to_string(), email, file, record.to_string()]
    }

    /// Returns the record that an earlier run in this directory has used for the missing copy at
    /// `path`. The ledger cannot tell: its record for this name may be that of a namesake.
    pub fn missing_record(&self, recipient: &ListedRecipient, path: &Path) -> Option<RecordId> {
        let email = recipient.email.as_deref().unwrap_or_default();
        let wanted = [recipient.name.as_str(), email, &self.relative(path)];
        let row = self.missing.iter().rfind(|row| row[..RECORD_COLUMN] == wanted)?;
        row[RECORD_COLUMN].parse().ok()
    }

    /// Notes that the copy for `path` is about to be requested with the id `record`. Until
    /// [`Self::clear_pending`], the next run gets that id from [`Self::missing_record`].
    ///
    /// # Errors
    /// The directory cannot be written.
    pub fn set_pending(
        &mut self,
        to: &ListedRecipient,
        path: &Path,
        record: &RecordId,
    ) -> Result<()> {
        self.pending.insert(self.relative(path), self.row(to, path, record));
        self.save_pending()
    }

    /// Ends [`Self::set_pending`] for `record`, once its copy is written or rejected.
    pub fn clear_pending(&mut self, record: &RecordId) {
        if self.pending.extract_if(.., |_, row| row[RECORD_COLUMN] == record.as_str()).count() > 0 {
            // A row that stays behind does no harm.
            let _ = self.save_pending();
        }
    }

    fn save_pending(&self) -> Result<()> {
        let path = self.dir.join(PENDING_NAME);
        if self.pending.is_empty() {
            return Ok(std::fs::remove_file(path)?);
        }
        write_rows(&path, self.pending.values())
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
                    "{path} lists {name} with the address {email}, not {new}; give another person \
                     another name, or correct the address in that file"
                ),
                (None, Some(new)) => bail!(
                    "{path} lists {email} as {name}, not as {new}, so this address would get its \
                     copies twice; give a new namesake another name, or delete the copies for {name}"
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

    /// Stops listing the file at `path` for `recipient`. The row of somebody else stays, because two
    /// names may ask for the same path.
    pub fn remove(&mut self, recipient: &Recipient, path: &Path) {
        let file = self.relative(path);
        if self.rows.get(&file).is_some_and(|row| row[RECIPIENT_COLUMN] == recipient.as_str()) {
            self.rows.remove(&file);
        }
    }

    fn relative(&self, path: &Path) -> String {
        path.strip_prefix(&self.dir).unwrap_or(path).to_string_lossy().into_owned()
    }

    /// Replaces the file atomically.
    ///
    /// # Errors
    /// The file cannot be written.
    pub fn save(&self) -> Result<()> {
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
    Destination::open(path, true)?.write(&file)
}

/// Returns `None` if there is no manifest at `path`.
fn read_rows(path: &Path) -> Result<Option<Vec<Row>>> {
    Ok(if path.exists() { parse(&files::read(path, u64::MAX)?) } else { None })
}

/// Returns the rows of `file`, or `None` if it is no manifest.
fn parse(file: &[u8]) -> Option<Vec<Row>> {
    let mut reader = csv::Reader::from_reader(file);
    reader.headers().ok().filter(|header| header.iter().eq(HEADER))?;
    let rows = reader.deserialize().map(|row: csv::Result<Row>| Some(row.ok()?.map(from_text)));
    rows.collect()
}

/// Makes a spreadsheet show `cell` as text, wherever it splits the row. `csvField` in the dashboard's
/// `delivery.js` does the same.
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
        let mut manifest = Manifest::open(dir.path(), false).unwrap();
        for name in ["-kept", "gone"] {
            manifest.insert(&list.recipients[0], &dir.path().join(name), &"r1".parse().unwrap());
        }
        manifest.save().unwrap();
        std::fs::write(dir.path().join("-kept"), "").unwrap();
        Manifest::open(dir.path(), false).unwrap();
        let expected = "recipient,email,file,record\n\"'=1,2\",a@x.org,'-kept,r1\n";
        assert_eq!(std::fs::read_to_string(manifest.path()).unwrap(), expected);
    }

    #[test]
    fn pending_ids_survive_a_second_interruption() {
        let dir = tempfile::tempdir().unwrap();
        let list = RecipientList::parse(b"ida", &[]).unwrap();
        let ida = &list.recipients[0];
        let open = || Manifest::open(dir.path(), false).unwrap();
        let id = |name: &str| name.parse::<RecordId>().unwrap();
        for name in ["a", "b"] {
            open().set_pending(ida, &dir.path().join(name), &id(name)).unwrap();
        }
        open().clear_pending(&id("b"));
        let missing = ["a", "b"].map(|name| open().missing_record(ida, &dir.path().join(name)));
        assert_eq!(missing, [Some(id("a")), None]);
    }

    #[test]
    fn foreign_file_is_replaced_only_by_force() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join(MANIFEST_NAME), "name,email\n").unwrap();
        assert!(Manifest::open(dir.path(), false).is_err());
        assert!(Manifest::open(dir.path(), true).unwrap().rows.is_empty());
    }

    #[test]
    fn pending_record_is_only_for_the_same_person_and_file() {
        let dir = tempfile::tempdir().unwrap();
        let person = |list: &str| RecipientList::parse(list.as_bytes(), &[]).unwrap().recipients;
        let (tom, namesake) =
            (&person("name,email\nTom,a@x.org")[0], &person("name,email\nTom,b@x.org")[0]);
        let path = dir.path().join("a.png");
        let record: RecordId = "r1".parse().unwrap();
        Manifest::open(dir.path(), false).unwrap().set_pending(tom, &path, &record).unwrap();
        let resumed = Manifest::open(dir.path(), false).unwrap();
        assert_eq!(resumed.missing_record(tom, &path), Some(record));
        assert_eq!(resumed.missing_record(namesake, &path), None);
        assert_eq!(resumed.missing_record(tom, &dir.path().join("b.png")), None);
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
            assert_eq!(read_rows(&path).unwrap(), Some(vec![row]));
        }
    }

    #[test]
    fn row_is_removed_only_for_its_own_recipient() {
        let dir = tempfile::tempdir().unwrap();
        let people = RecipientList::parse(b"O Brien\nO'Brien", &[]).unwrap().recipients;
        let path = dir.path().join("a.O_Brien.png");
        let mut manifest = Manifest::open(dir.path(), false).unwrap();
        manifest.insert(&people[0], &path, &"r1".parse().unwrap());
        manifest.remove(&people[1].name, &path);
        assert_eq!(manifest.rows.len(), 1);
        manifest.remove(&people[0].name, &path);
        assert!(manifest.rows.is_empty());
    }
}
