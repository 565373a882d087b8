//! Finds the header of a list, and its separator. Begin with [`Header::find`].

use csv::{ReaderBuilder, StringRecord, Trim};

use super::{COLUMNS_MAX, LineFault, ListError, has_letter};
use stegcluster_api::mail_address::{has_address, is_address};
use stegcluster_api::record::escape_invisible;
use stegcluster_api::record::in_message;

/// Of two that fit equally well, the later one wins, because it is rarer within a cell.
const DELIMITERS: [u8; 4] = *b",|;\t";
/// The header is among the first so many rows that are not blank.
const LEADING_ROWS_MAX: usize = 30;

/// What the title of a column says about its cells.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Meaning {
    /// The title that errors advise. It overrules all others.
    FullName,
    /// Other titles that can only mean a whole name.
    WholeName,
    /// A whole name, or only a part of it.
    Name,
    GivenName,
    FamilyName,
    /// A person, or a way to reach one.
    Role,
    /// The name of a person, such as "Guest name".
    PersonName,
    /// The name of something, such as "Paper name".
    LabelledName,
    Address,
    /// Certainly not the recipient's name.
    Detail,
    Unknown,
}

/// The known titles, in lower case and with only their letters and digits. They only propose:
/// `columns` decides by the cells.
const TITLES: [(Meaning, &str); 8] = [
    (Meaning::FullName, "fullname"),
    (
        Meaning::WholeName,
        "displayname recipient recipients recipientname contactname empfänger 氏名 姓名",
    ),
    (Meaning::Name, "name names nom nombre nome naam"),
    (Meaning::GivenName, "first firstname givenname forename vorname prénom voornaam"),
    (
        Meaning::FamilyName,
        "last lastname familyname surname nachname apellido apellidos cognome sobrenome achternaam",
    ),
    (Meaning::Role, "contact journalist reporter"),
    (
        Meaning::Address,
        "email emails mail emailaddress mailaddress emailadresse mailadresse primaryemail \
         workemail homeemail secondaryemail email2 email2address email1value email2value \
         courriel correo",
    ),
    (
        Meaning::Detail,
        "outlet company organisation organization publication department team group role status \
         phone notes city country title jobtitle job position product item article subject \
         description event course project file",
    ),
];

/// The labels before "name" that stand for a person.
const PEOPLE: &str = "attendee billing buyer client customer employee guest journalist member \
    participant person reporter student subscriber";

impl Meaning {
    pub fn of(title: &str) -> Self {
        let known = |title: &str| {
            let title = title.replace(|c: char| !c.is_alphanumeric(), "");
            let has_title = |words: &str| words.split(' ').any(|word| word == title);
            TITLES.into_iter().find(|(_, words)| has_title(words)).map(|(meaning, _)| meaning)
        };
        let title = title.to_lowercase();
        match (known(&title), title.strip_suffix("name")) {
            (Some(meaning), _) => meaning,
            (None, Some(label)) if known(label) == Some(Self::Detail) => Self::Detail,
            (None, Some(label))
                if PEOPLE.split(' ').any(|it| label.trim_end_matches([' ', '_']) == it) =>
            {
                Self::PersonName
            }
            (None, Some(label)) if label.ends_with([' ', '_']) => Self::LabelledName,
            (None, _) => Self::Unknown,
        }
    }

    /// Returns true if no cell of a recipient's row is likely to have such a text.
    pub fn is_name_title(self) -> bool {
        use Meaning::*;
        matches!(self, FullName | WholeName | Name | GivenName | FamilyName)
    }
}

/// A row that is not blank.
pub(super) struct Row {
    /// The number of its first line.
    pub line: usize,
    pub cells: StringRecord,
}

impl Row {
    fn filled_cells(&self) -> usize {
        self.cells.iter().filter(|cell| !cell.is_empty()).count()
    }
}

/// Returns the rows of `text` that are not blank.
pub(super) fn rows(text: &str, delimiter: u8) -> impl Iterator<Item = Row> {
    let mut builder = ReaderBuilder::new();
    builder.has_headers(false).flexible(true).trim(Trim::All).delimiter(delimiter);
    let numbered = |cells: StringRecord| {
        let (line, byte) = cells.position().map_or((0, 0), |it| (it.line(), it.byte()));
        // The position is that of the empty lines before the row.
        let empty_lines = text.bytes().skip(byte as usize).take_while(|&it| it == b'\n').count();
        Row { line: line as usize + empty_lines, cells }
    };
    // Flexible rows of valid UTF-8 have no errors.
    let rows = builder.from_reader(text.as_bytes()).into_records().flatten();
    rows.filter(|cells| cells.iter().any(|cell| !cell.is_empty())).map(numbered)
}

/// The row with the titles of the columns.
pub(super) struct Header {
    pub line: usize,
    pub titles: StringRecord,
    pub delimiter: u8,
}

/// Why a row may be the header, the weakest reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Evidence {
    /// Its only text is a known title.
    OneTitle,
    /// It stands above addresses, or has a text that a recipient's row may have too.
    Possible,
    /// It has several texts, of which one can only be a title.
    Certain,
}

/// The first rows of a list as one separator splits them, and the likeliest header among them.
struct Proposal {
    rows: Vec<Row>,
    delimiter: u8,
    /// The header's index in `rows`.
    index: usize,
    evidence: Evidence,
}

impl Header {
    /// Returns `None` if the list has no header. Warns of each line above it.
    ///
    /// # Errors
    /// A line above the header may be a recipient, or several rows may be the header.
    pub fn find(text: &str, warnings: &mut Vec<String>) -> Result<Option<Self>, ListError> {
        let proposals = DELIMITERS.into_iter().filter_map(|it| Proposal::new(text, it));
        let Some(mut best) = proposals.max_by_key(Proposal::rank) else { return Ok(None) };
        let Row { line, cells } = &best.rows[best.index];
        if cells.len() > COLUMNS_MAX {
            return Err(LineFault::TooManyColumns.at(*line));
        }
        best.check()?;
        for Row { line, cells } in &best.rows[..best.index] {
            let text = cells.iter().find(|cell| !cell.is_empty()).unwrap_or_default();
            // That is a hint for Excel.
            if !text.starts_with("sep=") {
                let text = in_message(&escape_invisible(text));
                warnings.push(format!("line {line}: {text} is above the header, and gets no copy"));
            }
        }
        let Row { line, cells } = best.rows.swap_remove(best.index);
        if best.evidence != Evidence::Certain {
            let text = escape_invisible(cells.iter().find(|it| !it.is_empty()).unwrap_or_default());
            let text = in_message(&text);
            warnings.push(format!("line {line}: {text} is read as a header, and gets no copy"));
        }
        Ok(Some(Self { line, titles: cells, delimiter: best.delimiter }))
    }
}

impl Proposal {
    fn new(text: &str, delimiter: u8) -> Option<Self> {
        let rows: Vec<Row> = rows(text, delimiter).take(LEADING_ROWS_MAX).collect();
        let candidates = (0..rows.len()).filter_map(|index| Some((index, evidence(&rows, index)?)));
        // `max_by_key` returns the last of equal elements.
        let (index, evidence) = candidates.rev().max_by_key(|(_, evidence)| *evidence)?;
        Some(Self { rows, delimiter, index, evidence })
    }

    fn rank(&self) -> impl Ord + use<> {
        let header = &self.rows[self.index];
        let has_addresses = address_columns(&self.rows, self.index).next().is_some();
        (self.evidence, has_addresses, header.filled_cells(), header.cells.len())
    }

    /// Returns true if a header without a known title may be a recipient whose address is missing.
    /// Beside the addresses, titles are single words, and the names below them are not.
    fn may_be_first_recipient(&self) -> bool {
        let addresses: Vec<usize> = address_columns(&self.rows, self.index).collect();
        let is_title = |(column, cell): (usize, &str)| match addresses.contains(&column) {
            true => !cell.contains(['/', '.', '(', '@']),
            false => !cell.contains(char::is_whitespace),
        };
        !self.rows[self.index].cells.iter().enumerate().all(is_title)
    }

    /// Checks that the header is no recipient, and that the rows above it are none either.
    fn check(&self) -> Result<(), ListError> {
        let header = &self.rows[self.index];
        let is_unknown = header.cells.iter().all(|title| Meaning::of(title) == Meaning::Unknown);
        if is_unknown && self.may_be_first_recipient() {
            return Err(LineFault::UnclearHeader.at(header.line));
        }
        let above = &self.rows[..self.index];
        let is_set_off = above.last().is_some_and(|last| last.line + 1 < header.line);
        let addresses: Vec<usize> = address_columns(&self.rows, self.index).collect();
        let may_be_recipient = |row: &&Row| {
            if !addresses.is_empty() {
                addresses.iter().any(|&column| row.cells.get(column).is_some_and(is_address))
            } else if self.evidence == Evidence::OneTitle {
                above.len() > 1 && !is_set_off
            } else {
                let is_label = row.cells[0].ends_with(':');
                let texts = row.cells.iter().filter(|cell| has_letter(cell)).count();
                row.cells.len() == header.cells.len() && texts >= header.filled_cells() && !is_label
            }
        };
        match above.iter().find(may_be_recipient) {
            Some(row) => Err(LineFault::UnclearHeader.at(row.line)),
            None => Ok(()),
        }
    }
}

/// Returns why `rows[index]` may be the header, or `None` if it cannot be.
fn evidence(rows: &[Row], index: usize) -> Option<Evidence> {
    let row = &rows[index];
    let is_label =
        row.filled_cells() > 1 && row.cells.iter().filter(|it| it.ends_with(':')).count() == 1;
    if is_label || row.cells.iter().any(has_address) {
        return None;
    }
    let meanings: Vec<Meaning> = row.cells.iter().take(COLUMNS_MAX).map(Meaning::of).collect();
    let is_certain = meanings.iter().any(|meaning| meaning.is_name_title())
        || address_columns(rows, index).any(|column| meanings[column] == Meaning::Address);
    let is_known = meanings.iter().any(|it| !matches!(it, Meaning::Unknown | Meaning::Detail));
    if row.filled_cells() == 1 {
        // Below the first line, "First" is more likely a nickname.
        let is_part =
            meanings.iter().any(|it| matches!(it, Meaning::GivenName | Meaning::FamilyName));
        return (is_certain && !is_part || is_known && index == 0).then_some(Evidence::OneTitle);
    }
    if is_certain {
        return Some(Evidence::Certain);
    }
    let follows_address = rows[..index].iter().any(|row| row.cells.iter().any(is_address));
    let is_possible = is_known || address_columns(rows, index).next().is_some();
    (is_possible && !follows_address).then_some(Evidence::Possible)
}

/// Iterates over the columns that have a text in `rows[index]`, and an address below it.
fn address_columns(rows: &[Row], index: usize) -> impl Iterator<Item = usize> {
    let titles = rows[index]
        .cells
        .iter()
        .take(COLUMNS_MAX)
        .enumerate()
        .filter(|(_, title)| has_letter(title));
    titles.map(|(column, _)| column).filter(move |&column| {
        rows[index + 1..].iter().any(|row| row.cells.get(column).is_some_and(is_address))
    })
}
