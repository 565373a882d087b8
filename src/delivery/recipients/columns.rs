//! Chooses the columns of a table that have the name and the mail address. A title only proposes a
//! column, and the cells must agree. Begin with [`Columns::choose`].

use itertools::Itertools as _;
use unicode_normalization::UnicodeNormalization as _;

use super::LineFault;
use super::header::{Header, Meaning, Row};
use stegcluster_api::mail_address::{has_address, is_address, split_mailbox};
use stegcluster_api::record::{escape_invisible, folded};

/// One column of a table.
#[derive(Clone, Copy)]
pub(super) struct Column<'a> {
    index: usize,
    title: &'a str,
    meaning: Meaning,
    rows: &'a [Row],
}

impl<'a> Column<'a> {
    /// Returns the cell in `row`, unless it is empty.
    pub fn cell(self, row: &'a Row) -> Option<&'a str> {
        row.cells.get(self.index).filter(|cell| !cell.is_empty())
    }

    /// Returns the title for a message, or else the column's number.
    pub fn label(self) -> String {
        if self.title.is_empty() {
            (self.index + 1).to_string()
        } else {
            escape_invisible(self.title)
        }
    }

    fn cells(self) -> impl Iterator<Item = &'a str> {
        self.rows.iter().filter_map(move |row| self.cell(row))
    }

    /// Returns true if `condition` holds for at least half of the cells.
    fn mostly(self, condition: impl Fn(&str) -> bool) -> bool {
        2 * self.cells().filter(|cell| condition(cell)).count() >= self.cells().count()
    }

    /// Returns true if the cells could be names, or parts of names.
    fn has_names(self) -> bool {
        if self.meaning.is_name_title() {
            return !self.cells().all(is_address);
        }
        let has_few_digits = |name: &str| {
            name.matches(char::is_numeric).count() < name.matches(char::is_alphabetic).count()
        };
        let is_name = |cell: &str| {
            let name = split_mailbox(cell).map_or(cell, |(name, _)| name);
            has_few_digits(name) && !has_address(name) && !name.contains("://")
        };
        self.meaning != Meaning::Detail && self.mostly(is_name)
    }

    fn has_addresses(self) -> bool {
        if self.meaning == Meaning::Address {
            return self.cells().any(has_address);
        }
        let is_shared = self.cells().count() > 1 && self.cells().all_equal();
        if is_shared || self.meaning == Meaning::Detail {
            return false;
        }
        self.mostly(is_address) && !self.meaning.is_name_title()
            || (self.cells().any(is_address) || self.mostly(has_address)) && !self.has_names()
    }

    /// Returns true if at least half of the cells are single words.
    fn has_single_words(self) -> bool {
        self.mostly(|cell| !cell.contains(char::is_whitespace))
    }

    /// Returns true if most cells may be the names of those who have the `addresses`: an address
    /// begins with an initial, or has a word of the name. An address shows nothing about a name in
    /// another script.
    fn may_own(self, addresses: Self) -> bool {
        const WORD_LETTERS_MIN: usize = 3;
        let pairs = self.rows.iter().filter_map(|row| self.cell(row).zip(addresses.cell(row)));
        let agrees = |(name, address): &(&str, &str)| {
            let name: String = folded(name).nfd().filter(char::is_ascii).collect();
            let address = folded(address);
            let mut words = name.split(|c: char| !c.is_alphabetic()).filter(|it| !it.is_empty());
            let is_in_address = |word: &str| {
                address.starts_with(&word[..1])
                    || word.len() >= WORD_LETTERS_MIN && address.contains(word)
            };
            words.clone().next().is_none() || words.any(is_in_address)
        };
        let (agreeing, others): (Vec<_>, Vec<_>) = pairs.partition(agrees);
        agreeing.len() > others.len()
    }

    /// Returns true if this column mostly repeats the cell of `part`, as `Tom Weber` repeats `Tom`.
    fn repeats(self, part: Self) -> bool {
        let pairs = self.rows.iter().filter_map(|row| self.cell(row).zip(part.cell(row)));
        let has_part = |(whole, part): (&str, &str)| {
            let [whole, part] =
                [whole, part].map(|it| format!(" {} ", folded(&it.replace(',', " "))));
            whole.contains(&part)
        };
        let (repeated, others): (Vec<_>, Vec<_>) = pairs.partition(|pair| has_part(*pair));
        repeated.len() >= others.len()
    }
}

/// The columns that matter.
pub(super) struct Columns<'a> {
    /// The whole name. A row that lacks it gets its name from `parts`.
    pub whole: Option<Column<'a>>,
    /// The given name and the family name, in this order, as far as the table has them.
    pub parts: Vec<Column<'a>>,
    /// A row takes its address from the first of these that has one.
    pub addresses: Vec<Column<'a>>,
}

impl<'a> Columns<'a> {
    /// # Errors
    /// It is not clear which columns have the name, or which one has the addresses.
    pub fn choose(header: &'a Header, rows: &'a [Row]) -> Result<Self, LineFault> {
        let column = |(index, title)| Column { index, title, meaning: Meaning::of(title), rows };
        let all = header.titles.iter().enumerate().map(column).collect_vec();
        let addresses = address_columns(&all)?;
        let is_text = |column: &Column| {
            let is_address = addresses.iter().any(|address| address.index == column.index);
            column.cells().next().is_some() && column.has_names() && !is_address
        };
        let texts = all.into_iter().filter(is_text).collect_vec();
        match name_columns(&texts, addresses.first().copied()) {
            Some(name)
                if name.whole.is_some() || !name.parts.is_empty() || !addresses.is_empty() =>
            {
                Ok(Self { whole: name.whole, parts: name.parts, addresses })
            }
            _ => Err(LineFault::UnclearName(labels(&texts))),
        }
    }
}

/// See the fields of [`Columns`].
struct NameColumns<'a> {
    whole: Option<Column<'a>>,
    parts: Vec<Column<'a>>,
}

/// Returns the first few labels of `columns`.
fn labels(columns: &[Column]) -> Vec<String> {
    const LABELS_MAX: usize = 6;
    columns.iter().take(LABELS_MAX).map(|column| column.label()).collect()
}

fn address_columns<'a>(all: &[Column<'a>]) -> Result<Vec<Column<'a>>, LineFault> {
    let is_titled = |column: &Column| column.meaning == Meaning::Address;
    let filled = || all.iter().copied().filter(|column| column.cells().next().is_some());
    let (mut titled, others): (Vec<_>, Vec<_>) =
        filled().filter(|column| column.has_addresses()).partition(is_titled);
    if !titled.is_empty() {
        // Errors advise this title, so it comes first.
        titled.sort_by_key(|column| !column.title.eq_ignore_ascii_case("email"));
        return Ok(titled);
    }
    match others.len() {
        // Each cell of such a column gets a warning.
        0 => Ok(filled().filter(is_titled).collect()),
        1 if !all.iter().any(is_titled) => Ok(others),
        _ => Err(LineFault::UnclearAddress(labels(&others))),
    }
}

/// Chooses among the `texts`, which are the columns that could be names. Returns `None` if that has
/// several readings.
fn name_columns<'a>(texts: &[Column<'a>], address: Option<Column<'a>>) -> Option<NameColumns<'a>> {
    let only = |meanings: &[Meaning]| {
        texts.iter().copied().filter(|column| meanings.contains(&column.meaning)).at_most_one().ok()
    };
    let given = only(&[Meaning::GivenName])?;
    let family = only(&[Meaning::FamilyName])?;
    let parts = given.into_iter().chain(family).collect_vec();
    let titled = match only(&[Meaning::FullName])? {
        Some(full) => Some(full),
        None if parts.len() == 2 => only(&[Meaning::WholeName, Meaning::Name])?,
        None => only(&[Meaning::WholeName, Meaning::Name, Meaning::Role])?,
    };
    let chosen = |whole, parts| Some(NameColumns { whole, parts });
    match (titled, &parts[..]) {
        (Some(whole), _) if matches!(whole.meaning, Meaning::FullName | Meaning::WholeName) => {
            chosen(Some(whole), parts)
        }
        (Some(name), []) if has_rival(name, texts) => None,
        (Some(name), _) if parts.iter().all(|part| name.repeats(*part)) => {
            chosen(Some(name), parts)
        }
        // "Name" beside only one part of a name is the other part.
        (Some(name), &[part]) if name.meaning == Meaning::Name => {
            chosen(None, if given.is_some() { vec![part, name] } else { vec![name, part] })
        }
        (Some(_), _) => None,
        (None, [_, _]) => chosen(None, parts),
        (None, [_]) if texts.len() == 1 => chosen(None, parts),
        (None, [_, ..]) => None,
        (None, []) => {
            match texts.iter().filter(|column| !is_category(**column)).at_most_one().ok()? {
                None => chosen(None, parts),
                Some(text) if text.meaning == Meaning::PersonName => chosen(Some(*text), parts),
                // In any language, a name has several words, and stands before the address.
                Some(text)
                    if (text.meaning == Meaning::LabelledName
                        || address?.index > text.index && !text.has_single_words())
                        && text.may_own(address?) =>
                {
                    chosen(Some(*text), parts)
                }
                Some(_) => None,
            }
        }
    }
}

/// Returns true if another of the `texts` may be the recipient instead of `name`, or the rest of
/// the name.
fn has_rival(name: Column, texts: &[Column]) -> bool {
    let may_be_part = name.has_single_words();
    let mut others = texts.iter().filter(|other| other.index != name.index);
    others.any(|other| {
        matches!(other.meaning, Meaning::PersonName | Meaning::LabelledName) || may_be_part
    })
}

/// Returns true if a column without a known title has a few values many times, as a status has.
fn is_category(column: Column) -> bool {
    const REPEATS_MIN: usize = 3;
    let values = column.cells().unique().count();
    column.meaning == Meaning::Unknown && column.cells().count() >= REPEATS_MIN * values
}
