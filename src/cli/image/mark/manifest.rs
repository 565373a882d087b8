//! The CSV file that lists the copies in a directory, for a mail merge.
//!
//! A manifest never loses a row, because it may have an address that the record lacks. If a path gets
//! another copy, the old row loses only its `file`, so that a mail merge cannot send the new copy to
//! the old address.
//!
//! A run holds a lock from [`Manifest::open`] on. It writes the whole file at most four times, and
//! otherwise appends to it.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fs::{self, File, Permissions, TryLockError};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, Result, bail, ensure};
use itertools::Itertools as _;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{Recipient, folded, in_message};
use stegcluster_delivery::file_name::{MANIFEST_NAME, SafeName};
use stegcluster_delivery::manifest::{self, ManifestError, Row, Table};
use stegcluster_delivery::recipients::ListedRecipient;
use stegcluster_platform::draft::PRIVATE_MODE;
use stegcluster_platform::rt::sleep_blocking;

use crate::files::{self, EscapedPath as _};
use crate::output::destination::Destination;
use crate::{interrupt, output};

const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The copies below one directory, of this run and of earlier ones.
pub struct Manifest {
    dir: PathBuf,
    table: Table,
    /// The index of the row of each copy, by its path relative to `dir`. Also has the paths of
    /// [`Self::withhold`], although their rows show none.
    row_by_file: HashMap<String, usize>,
    /// The index of each row of an earlier run, by its record.
    row_by_record: HashMap<String, usize>,
    /// The indexes of the rows of earlier runs, by their [`folded`] name.
    rows_by_name: HashMap<String, Vec<usize>>,
    /// The paths of earlier runs, by their lower case.
    spellings: HashMap<String, Vec<String>>,
    /// The indexes of the rows of earlier runs, by their [`simplified`] path.
    rows_by_simplified_file: HashMap<String, Vec<usize>>,
    /// The indexes of the withheld rows whose copies were gone already. Their names may now be those
    /// of other people.
    without_copy: BTreeSet<usize>,
    saved: Saved,
    /// The directory, which is locked against other runs.
    _lock: Option<File>,
}

/// How the file compares with the rows.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Saved {
    /// This run has not written it, and knows that it has the first so many rows. It may have been
    /// edited by hand, so nothing is appended to it.
    Earlier(usize),
    /// It has the first so many rows, so more can be appended.
    Prefix(usize),
    /// It has the first so many rows, but one of them has changed since.
    Outdated(usize),
}

impl Manifest {
    /// Waits for other runs in `dir`, and reads its manifest, if there is one.
    ///
    /// # Errors
    /// It cannot be read or written. It is never replaced then.
    pub fn open(dir: &Path) -> Result<Self> {
        let lock = lock(dir)?;
        let path = dir.join(MANIFEST_NAME);
        // A pipe would block a reader.
        let is_usable = path.is_file() || !path.exists();
        ensure!(is_usable, "{} is not a regular file; rename or delete it", path.escaped());
        Self::new(dir, read_table(&path)?, lock)
    }

    /// Like [`Self::open`], but returns `None` unless `dir` has a manifest of ours that lists one of
    /// `paths`.
    pub fn open_if_it_lists<'a>(
        dir: &Path,
        mut paths: impl Iterator<Item = &'a Path>,
    ) -> Result<Option<Self>> {
        let path = dir.join(MANIFEST_NAME);
        if !path.is_file() {
            return Ok(None);
        }
        let lock = lock(dir)?;
        let table = match read_table(&path) {
            Err(error) if matches!(error.downcast_ref(), Some(ManifestError::Foreign)) => {
                return Ok(None);
            }
            table => table?,
        };
        let files: BTreeSet<&str> = table.rows.iter().map(|row| row.file.as_str()).collect();
        let is_listed = paths.any(|path| files.contains(relative(dir, path).as_str()));
        is_listed.then(|| Self::new(dir, table, lock)).transpose()
    }

    fn new(dir: &Path, table: Table, lock: Option<File>) -> Result<Self> {
        let path = dir.join(MANIFEST_NAME);
        Destination::open(&path, true)?;
        let rows = &table.rows;
        if !rows.is_empty() {
            // Some file systems have no modes.
            let _ = fs::set_permissions(&path, Permissions::from_mode(PRIVATE_MODE));
        }
        let index = |cell: fn(&Row) -> &String| {
            let cells = rows.iter().map(|row| cell(row).clone()).zip(0..);
            cells.filter(|(cell, _)| !cell.is_empty()).collect()
        };
        Ok(Self {
            dir: dir.to_owned(),
            row_by_file: index(|row| &row.file),
            row_by_record: index(|row| &row.record),
            rows_by_name: rows.iter().map(|row| folded(row.name())).zip(0..).into_group_map(),
            spellings: rows
                .iter()
                .map(|row| row.file.clone())
                .into_group_map_by(|file| file.to_lowercase()),
            rows_by_simplified_file: rows
                .iter()
                .map(|row| simplified(&row.file))
                .zip(0..)
                .into_group_map(),
            without_copy: BTreeSet::new(),
            saved: Saved::Earlier(rows.len()),
            table,
            _lock: lock,
        })
    }

    /// Returns true if it lists no copy.
    pub fn is_empty(&self) -> bool {
        self.table.rows.is_empty()
    }

    pub fn path(&self) -> PathBuf {
        self.dir.join(MANIFEST_NAME)
    }

    /// Returns the address, which may be empty, with which an earlier run has listed `record`.
    pub fn address_of(&self, record: &RecordId) -> Option<String> {
        Some(self.table.rows[*self.row_by_record.get(record.as_str())?].email.clone())
    }

    /// Returns the record that an earlier run has listed at `path`, with the address of `to`.
    pub fn record_at(&self, to: &Recipient, path: &Path) -> Option<RecordId> {
        let row = &self.table.rows[*self.row_by_file.get(&relative(&self.dir, path))?];
        row.email.eq_ignore_ascii_case(to.address()?).then(|| row.record.parse().ok())?
    }

    /// Returns the record of an earlier copy that is listed with the name and the address of `to`.
    pub fn record_for(&self, to: &Recipient) -> Option<RecordId> {
        let indexes = self.rows_by_name.get(&folded(to.name()))?;
        let mut rows = indexes.iter().map(|&index| &self.table.rows[index]);
        let address = to.address()?;
        rows.find(|row| row.email.eq_ignore_ascii_case(address) && self.has_copy(row))?
            .record
            .parse()
            .ok()
    }

    /// Returns the number of copies that are listed under a second path.
    pub fn duplicates(&self) -> usize {
        let listed = self.table.rows.iter().filter(|row| !row.file.is_empty());
        let repeated = listed.into_group_map_by(|row| &row.record).into_values();
        let present = |rows: &Vec<&Row>| rows.iter().filter(|row| self.has_copy(row)).count();
        repeated.filter(|rows| rows.len() > 1 && present(rows) > 1).count()
    }

    /// Returns the addresses of the earlier copies for the name of `to` that are at this `place`.
    pub fn addresses_at(&self, to: &ListedRecipient, place: &SafeName) -> Vec<String> {
        let indexes = self.rows_by_name.get(&folded(to.recipient.name())).into_iter().flatten();
        let rows = indexes.map(|&index| &self.table.rows[index]);
        let rows = rows.filter(|row| !row.email.is_empty() && place.is_in(&row.file));
        rows.filter(|row| self.has_copy(row)).map(|row| row.email.clone()).unique().collect()
    }

    /// Returns the listed copy for `to` whose path lacks only the combining marks of `path`, unless
    /// `path` exists. Stored manifests have such paths for names in Thai or Hindi.
    pub fn simpler_path(&self, to: &ListedRecipient, path: &Path) -> Option<PathBuf> {
        let file = relative(&self.dir, path);
        let indexes = self.rows_by_simplified_file.get(&simplified(&file))?;
        let lacks_only_marks = |listed: &str| {
            listed
                .chars()
                .zip(file.chars())
                .all(|(old, new)| old == new || to.name.contains(new) && old == '_')
        };
        let mut rows = indexes.iter().map(|&index| &self.table.rows[index]);
        let row =
            rows.find(|row| row.name() == to.recipient.name() && lacks_only_marks(&row.file))?;
        (!path.exists() && self.has_copy(row)).then(|| self.dir.join(&row.file))
    }

    /// Takes `paths` out of the file before they get other copies, so that a killed run leaves no
    /// row with the wrong copy. [`Self::finish`] puts back those that got none.
    pub fn withhold<'a>(&mut self, paths: impl Iterator<Item = &'a Path>) -> Result<()> {
        let listed = paths.filter_map(|path| self.row_by_file.get(&relative(&self.dir, path)));
        let indexes = listed.copied().collect_vec();
        if indexes.is_empty() {
            return Ok(());
        }
        for index in indexes {
            if !self.has_copy(&self.table.rows[index]) {
                self.without_copy.insert(index);
            }
            self.set_file(index, "");
        }
        self.rewrite()
    }

    /// Checks that the copy with this `record` is not listed with another address. A killed run may
    /// have left its row without a file, so that [`Self::addresses_at`] cannot know.
    pub fn check_owner(&self, to: &ListedRecipient, record: &RecordId) -> Result<()> {
        let listed = self.address_of(record).filter(|address| !address.is_empty());
        let Some((listed, new)) = listed.zip(to.email.as_ref()) else { return Ok(()) };
        ensure!(
            listed.eq_ignore_ascii_case(new),
            "{} lists the copy for {} with the address {listed}, not {new}; if that is one person, \
             correct the address there",
            self.path().escaped(),
            in_message(&to.recipient.name())
        );
        Ok(())
    }

    /// Lists the copy at `path`, which begins with the manifest's directory.
    pub fn insert(&mut self, recipient: &ListedRecipient, path: &Path, record: &RecordId) {
        let file = relative(&self.dir, path);
        let at_path = self.row_by_file.get(&file).copied();
        // A user may have duplicated a copy, and its row must then keep its own file.
        let is_here =
            |index: &usize| at_path == Some(*index) || !self.has_copy(&self.table.rows[*index]);
        let has_record = |index: &usize| self.table.rows[*index].record == record.as_str();
        let by_record = || self.row_by_record.get(record.as_str()).copied().filter(is_here);
        let own = at_path.filter(has_record).or_else(by_record);
        let replaced = at_path.filter(|index| !self.without_copy.contains(index));
        let earlier = own.or(replaced).map(|index| &self.table.rows[index]);
        let namesake = earlier.filter(|row| row.name() == recipient.recipient.name());
        let known_email = || Some(namesake?.email.clone());
        let email = recipient.email.clone().or_else(known_email).unwrap_or_default();
        let row = Row {
            email,
            added: own.map(|index| self.table.rows[index].added.clone()).unwrap_or_default(),
            ..Row::new(recipient, &file, record.as_str())
        };
        if own.is_none() || own != at_path {
            self.unlist(&file);
        }
        if let Some(index) = own {
            self.row_by_file.remove(&self.table.rows[index].file);
        }
        self.unlist_other_spellings(&file);
        self.row_by_file.insert(file, own.unwrap_or(self.table.rows.len()));
        match own {
            Some(index) => self.set_row(index, row),
            None => self.table.rows.push(row),
        }
    }

    /// Takes `path` out of its row, unless that has `record`, which is that of the file now there.
    pub fn unlist_if_swapped(&mut self, path: &Path, record: Option<&RecordId>) {
        let file = relative(&self.dir, path);
        let listed = self.row_by_file.get(&file).map(|&it| self.table.rows[it].record.as_str());
        if listed != record.map(RecordId::as_str) {
            self.unlist(&file);
        }
    }

    /// Unlists the paths that now lead to `file`, because the file system ignores case. FUSE gives
    /// each spelling an inode of its own, so only the content tells.
    fn unlist_other_spellings(&mut self, file: &str) {
        for other in self.spellings.get(&file.to_lowercase()).cloned().unwrap_or_default() {
            let read = |file: &str| fs::read(self.dir.join(file)).ok();
            if other != file && read(&other).is_some_and(|bytes| Some(bytes) == read(file)) {
                self.unlist(&other);
            }
        }
    }

    fn unlist(&mut self, file: &str) {
        if let Some(index) = self.row_by_file.remove(file) {
            self.set_file(index, "");
        }
    }

    fn set_file(&mut self, index: usize, file: &str) {
        let mut row = self.table.rows[index].clone();
        file.clone_into(&mut row.file);
        self.set_row(index, row);
    }

    fn set_row(&mut self, index: usize, row: Row) {
        if self.table.rows[index] == row {
            return;
        }
        self.table.rows[index] = row;
        self.saved = match self.saved {
            Saved::Earlier(_) => Saved::Earlier(0),
            Saved::Prefix(count) | Saved::Outdated(count) => Saved::Outdated(count),
        };
    }

    /// Puts the new rows on the disk. Changes of other rows may wait for [`Self::finish`].
    pub fn save(&mut self) -> Result<()> {
        let total = self.table.rows.len();
        let (count, appended) = match self.saved {
            Saved::Earlier(count) if count < total => return self.rewrite(),
            Saved::Prefix(count) if count < total => (count, Saved::Prefix(total)),
            Saved::Outdated(count) if count < total => (count, Saved::Outdated(total)),
            _ => return Ok(()),
        };
        if !self.table.can_append_to(count) {
            return self.rewrite();
        }
        self.append(count)?;
        self.saved = appended;
        Ok(())
    }

    /// Puts all changes on the disk, at the end of a run.
    pub fn finish(&mut self) -> Result<()> {
        for (file, index) in self.row_by_file.clone() {
            self.set_file(index, &file);
        }
        if matches!(self.saved, Saved::Outdated(_)) { self.rewrite() } else { self.save() }
    }

    fn rewrite(&mut self) -> Result<()> {
        Destination::open(&self.path(), true)?.private().write(&self.table.to_file()?)?;
        self.saved = Saved::Prefix(self.table.rows.len());
        Ok(())
    }

    /// Appends the rows from `first` on. A write that fails leaves no half row.
    fn append(&self, first: usize) -> Result<()> {
        let lines = self.table.lines_from(first)?;
        let append = || -> Result<()> {
            let mut file = File::options().append(true).open(self.path())?;
            let old_bytes = file.metadata()?.len();
            manifest::check_size(old_bytes + lines.len() as u64)?;
            let written = file.write_all(&lines).and_then(|()| file.sync_data());
            Ok(written.inspect_err(|_| drop(file.set_len(old_bytes)))?)
        };
        append().with_context(|| format!("cannot write {}", self.path().escaped()))
    }

    /// Returns true if the copy of `row` is still in the directory.
    fn has_copy(&self, row: &Row) -> bool {
        !row.file.is_empty() && self.dir.join(&row.file).exists()
    }

    /// Checks that no address would get a second set of copies.
    ///
    /// # Errors
    /// An address is listed with a name that `recipients` do not have.
    pub fn check_names(&self, recipients: &[ListedRecipient]) -> Result<()> {
        let names: BTreeSet<String> =
            recipients.iter().map(|it| folded(it.recipient.name())).collect();
        let addressed = recipients.iter().filter_map(|it| Some((folded(it.email.as_ref()?), it)));
        let by_address: BTreeMap<String, &ListedRecipient> = addressed.collect();
        for row in self.table.rows.iter().filter(|row| !names.contains(&folded(row.name()))) {
            if let Some(to) = by_address.get(&folded(&row.email))
                && self.has_copy(row)
            {
                let [name, new] = [row.name(), to.recipient.name()].map(|it| in_message(&it));
                bail!(
                    "{} lists {} as {name}, not as {new}, so this address would get its copies \
                     twice; change the name in your list back. To use the new one, first delete \
                     the files that were made for {name}",
                    self.path().escaped(),
                    row.email
                );
            }
        }
        Ok(())
    }

    /// Returns the names that are not among `recipients`, and whose copies are in the directory.
    pub fn other_names(&self, recipients: &[ListedRecipient]) -> Vec<&str> {
        let current: BTreeSet<&str> = recipients.iter().map(|it| it.recipient.name()).collect();
        let others = self.table.rows.iter().filter(|row| !current.contains(row.name()));
        others.filter(|row| self.has_copy(row)).map(Row::name).unique().collect()
    }
}

/// Returns no rows if the file at `path` is missing or blank.
fn read_table(path: &Path) -> Result<Table> {
    if !path.exists() {
        return Ok(Table::default());
    }
    Table::parse(&files::read_text(path, manifest::BYTES_MAX)?)
        .with_context(|| format!("{} is no manifest; correct or rename that file", path.escaped()))
}

fn relative(dir: &Path, path: &Path) -> String {
    path.strip_prefix(dir).unwrap_or(path).to_string_lossy().into_owned()
}

/// Waits until no other run has locked `dir`. Returns `None` if its file system has no locks.
fn lock(dir: &Path) -> Result<Option<File>> {
    let Ok(handle) = File::open(Path::new(".").join(dir)) else { return Ok(None) };
    let mut has_waited = false;
    loop {
        match handle.try_lock() {
            Ok(()) => return Ok(Some(handle)),
            Err(TryLockError::Error(_)) => return Ok(None),
            Err(TryLockError::WouldBlock) => ensure!(!interrupt::is_raised(), interrupt::error()),
        }
        if !has_waited {
            let manifest = dir.join(MANIFEST_NAME).escaped();
            output::eprint(&format!("waiting for another `mark` that writes {manifest}"));
            has_waited = true;
        }
        sleep_blocking(LOCK_POLL_INTERVAL);
    }
}

/// Returns `file` with `_` for each character that is no letter or digit.
fn simplified(file: &str) -> String {
    file.replace(|c: char| !c.is_alphanumeric() && c != '/', "_")
}

#[cfg(test)]
mod tests {
    use stegcluster_delivery::recipients::RecipientList;

    use super::*;

    /// Runs `work` on the manifest in `dir`, and returns the rows that the file has afterwards.
    fn rows_after(dir: &Path, work: impl FnOnce(&mut Manifest)) -> String {
        let mut manifest = Manifest::open(dir).unwrap();
        work(&mut manifest);
        let file = fs::read_to_string(manifest.path()).unwrap();
        file.strip_prefix("recipient,email,file,record\n").unwrap().to_owned()
    }

    fn list(manifest: &mut Manifest, person: &str, file: &str, record: &str) {
        let list = RecipientList::parse(&format!("name,email\n{person}"), &[]).unwrap();
        let path = manifest.dir.join(file);
        manifest.insert(&list.recipients[0], &path, &record.parse().unwrap());
        manifest.save().unwrap();
    }

    #[test]
    fn rows_outlast_their_files_and_are_no_formulas() {
        let dir = tempfile::tempdir().unwrap();
        rows_after(dir.path(), |it| list(it, "\"=A1,2\",a@x.org", "-gone", "r1"));
        let rows = rows_after(dir.path(), |it| {
            list(it, "ida,i@x.org", "a", "r2");
            list(it, "tom,", "b", "r3");
        });
        assert_eq!(rows, "\"'=A1,2\",a@x.org,'-gone,r1\nida,i@x.org,a,r2\ntom,,b,r3\n");
    }

    #[test]
    fn path_that_gets_another_copy_leaves_its_row_even_if_the_run_is_killed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = ["a", "b"].map(|file| dir.path().join(file));
        rows_after(dir.path(), |it| {
            list(it, "ida,i@x.org", "a", "r1");
            list(it, "tom,t@x.org", "b", "r2");
        });
        let rows = rows_after(dir.path(), |it| {
            it.withhold(paths.iter().map(PathBuf::as_path)).unwrap();
            let if_killed = fs::read_to_string(it.path()).unwrap();
            assert!(if_killed.ends_with("ida,i@x.org,,r1\ntom,t@x.org,,r2\n"), "{if_killed}");
            list(it, "ida,new@x.org", "a", "r3");
            it.finish().unwrap();
        });
        assert_eq!(rows, "ida,i@x.org,,r1\ntom,t@x.org,b,r2\nida,new@x.org,a,r3\n");
    }

    #[test]
    fn copy_that_a_killed_run_has_withheld_gets_its_row_back_and_no_other_owner() {
        let dir = tempfile::tempdir().unwrap();
        rows_after(dir.path(), |it| list(it, "ida,i@x.org", "a", "r1"));
        rows_after(dir.path(), |it| it.withhold([&*dir.path().join("a")].into_iter()).unwrap());
        let rows = rows_after(dir.path(), |it| {
            let namesake = RecipientList::parse("name,email\nida,other@x.org", &[]).unwrap();
            it.check_owner(&namesake.recipients[0], &"r1".parse().unwrap()).unwrap_err();
            list(it, "ida,", "a", "r1");
            it.finish().unwrap();
        });
        assert_eq!(rows, "ida,i@x.org,a,r1\n");
    }

    #[test]
    fn new_copy_inherits_an_address_only_from_a_copy_that_it_replaces() {
        for (exists, address) in [(true, "i@x.org"), (false, "")] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("a");
            if exists {
                fs::write(&path, "copy").unwrap();
            }
            rows_after(dir.path(), |it| list(it, "ida,i@x.org", "a", "r1"));
            let rows = rows_after(dir.path(), |it| {
                it.withhold([path.as_path()].into_iter()).unwrap();
                list(it, "ida,", "a", "r2");
            });
            assert_eq!(rows, format!("ida,i@x.org,,r1\nida,{address},a,r2\n"));
        }
    }

    #[test]
    fn other_spelling_of_a_path_leaves_its_row_only_if_it_leads_to_the_new_copy() {
        for (content, file) in [("new", ""), ("old", "A")] {
            let dir = tempfile::tempdir().unwrap();
            rows_after(dir.path(), |it| list(it, "ida,", "A", "r1"));
            fs::write(dir.path().join("a"), "new").unwrap();
            fs::write(dir.path().join("A"), content).unwrap();
            let rows = rows_after(dir.path(), |it| list(it, "tom,", "a", "r2"));
            assert_eq!(rows, format!("ida,,{file},r1\ntom,,a,r2\n"));
        }
    }

    #[test]
    fn row_whose_path_was_edited_gets_it_back_instead_of_a_second_row() {
        let dir = tempfile::tempdir().unwrap();
        let edited = "recipient, email, file, record\nida, i@x.org, a, r1\n";
        fs::write(dir.path().join(MANIFEST_NAME), edited).unwrap();
        let rows = rows_after(dir.path(), |it| {
            list(it, "ida,i@x.org", "a", "r1");
            it.finish().unwrap();
        });
        assert_eq!(rows, "ida,i@x.org,a,r1\n");
    }

    #[test]
    fn later_rows_are_appended() {
        use std::os::unix::fs::MetadataExt as _;

        let dir = tempfile::tempdir().unwrap();
        rows_after(dir.path(), |it| {
            list(it, "ida,", "a", "r1");
            let first = File::open(it.path()).unwrap();
            list(it, "ida,", "b", "r2");
            it.finish().unwrap();
            assert_eq!(first.metadata().unwrap().ino(), it.path().metadata().unwrap().ino());
        });
    }

    #[test]
    fn foreign_file_is_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::write(dir.path().join(MANIFEST_NAME), "name,email\n").unwrap();
        assert!(Manifest::open(dir.path()).is_err());
    }

    #[test]
    fn first_accent_gives_the_file_a_byte_order_mark() {
        let dir = tempfile::tempdir().unwrap();
        let mut manifest = Manifest::open(dir.path()).unwrap();
        for (person, start) in
            [("ida,", "recipient,"), ("Jörg,", "\u{feff}recipient,"), ("Zoë,", "\u{feff}r")]
        {
            list(&mut manifest, person, person, "r");
            let file = fs::read_to_string(manifest.path()).unwrap();
            assert!(file.starts_with(start) && file.contains(person), "{file}");
        }
    }

    #[test]
    fn row_loses_its_file_only_if_that_is_another_copy() {
        let dir = tempfile::tempdir().unwrap();
        rows_after(dir.path(), |it| list(it, "ida,", "a", "r1"));
        for (found, expected) in [("r1", "ida,,a,r1\n"), ("r2", "ida,,,r1\n")] {
            let rows = rows_after(dir.path(), |it| {
                it.unlist_if_swapped(&dir.path().join("a"), Some(&found.parse().unwrap()));
                it.finish().unwrap();
            });
            assert_eq!(rows, expected);
        }
    }
}
