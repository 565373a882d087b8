//! Decides what `mark` does if a file already has the path of a copy. Begin with [`judge`].

#![expect(missing_docs, reason = "the other fields and variants explain themselves")]

use stegcluster_api::codec::RecordView;
use stegcluster_api::ident::RecordId;
use stegcluster_api::record::{MarkOptions, Recipient, Watermark};
use stegcluster_types::{Background, CopyFormat, Metadata};

/// The copy that the user asks for.
pub struct WantedCopy<'a> {
    pub recipient: &'a Recipient,
    /// The address with which the manifest lists the file at the copy's path. It may be empty.
    pub listed_address: Option<String>,
    pub format: CopyFormat,
    pub background: Option<Background>,
    pub metadata: Option<Metadata>,
}

/// What the path of a copy holds before the copy is made.
pub enum Existing {
    /// No regular file.
    Nothing,
    /// A recorded copy of the image that is being marked.
    CopyOfThisImage(Box<RecordView>),
    CopyOfOtherImage(Box<RecordView>),
    /// One of the images to mark, which is no recorded copy.
    Input,
    /// An unmarked duplicate of the image that is being marked.
    Original,
    /// Anything else. It may be the right copy, with new metadata.
    Unknown,
}

/// What to do about one copy.
#[derive(Debug, PartialEq, Eq)]
pub enum CopyAction {
    /// An earlier run has made the wanted copy, which has this record.
    Keep(Box<RecordView>),
    Write,
    Block(Conflict),
}

/// Why the existing file can neither count as the copy nor be overwritten.
#[derive(Debug, PartialEq, Eq)]
pub enum Conflict {
    WrongCopy { record: RecordId, difference: Difference },
    Input,
    Original,
    Unknown,
}

/// How a recorded copy differs from the wanted one.
#[derive(Debug, PartialEq, Eq)]
pub enum Difference {
    Recipient {
        name: String,
    },
    Image,
    /// It was made with these options, so it may have a GPS position, for example.
    Options(MarkOptions),
    /// The user wants metadata removed, and the record is too old to have options.
    UnknownMetadata,
}

/// Decides whether the `existing` file is kept as the `wanted` copy, is overwritten, or blocks it.
pub fn judge(existing: Existing, wanted: &WantedCopy, force: bool) -> CopyAction {
    match existing {
        Existing::Nothing => CopyAction::Write,
        // Not even --force may destroy an image that the user wants marked.
        Existing::Input => CopyAction::Block(Conflict::Input),
        _ if force => CopyAction::Write,
        Existing::Original => CopyAction::Block(Conflict::Original),
        Existing::Unknown => CopyAction::Block(Conflict::Unknown),
        Existing::CopyOfOtherImage(view) => {
            let difference = compare_recipient(&view, wanted).unwrap_or(Difference::Image);
            CopyAction::Block(Conflict::WrongCopy { record: view.record.id, difference })
        }
        Existing::CopyOfThisImage(view) => {
            match compare_recipient(&view, wanted).or_else(|| compare_options(&view, wanted)) {
                Some(difference) => {
                    CopyAction::Block(Conflict::WrongCopy { record: view.record.id, difference })
                }
                None => CopyAction::Keep(view),
            }
        }
    }
}

fn compare_recipient(copy: &RecordView, wanted: &WantedCopy) -> Option<Difference> {
    let mark = watermark(copy);
    let is_wanted = |recorded: &Recipient| {
        let is_same_address = match (recorded.address(), wanted.recipient.address()) {
            // The user may have corrected the address in the manifest.
            (Some(recorded), Some(address)) => [Some(recorded), wanted.listed_address.as_deref()]
                .into_iter()
                .flatten()
                .any(|known| known.eq_ignore_ascii_case(address)),
            (None, None) => true,
            // The manifest has the addresses of its copies, and is checked too.
            (Some(_), None) | (None, Some(_)) => wanted.listed_address.is_some(),
        };
        recorded.is_same(wanted.recipient)
            || is_same_address && recorded.name() == wanted.recipient.name()
    };
    if mark.recipient.as_ref().is_some_and(is_wanted) {
        return None;
    }
    Some(Difference::Recipient { name: mark.display_recipient().to_owned() })
}

fn compare_options(copy: &RecordView, wanted: &WantedCopy) -> Option<Difference> {
    let WantedCopy { format, background, metadata, .. } = *wanted;
    let keep_metadata = metadata.and_then(Metadata::to_keep);
    let wanted_options = MarkOptions { format, background, keep_metadata };
    let removes_metadata = matches!(metadata, Some(Metadata::NoLocation | Metadata::None));
    match watermark(copy).options {
        Some(options) if options != wanted_options => Some(Difference::Options(options)),
        None if removes_metadata => Some(Difference::UnknownMetadata),
        Some(_) | None => None,
    }
}

fn watermark(copy: &RecordView) -> &Watermark {
    copy.record.mark.as_ref().expect("the record of a copy has a watermark")
}

#[cfg(test)]
mod tests {
    use stegcluster_fixtures::records::mark_record;

    use super::*;

    const DEFAULTS: MarkOptions =
        MarkOptions { format: CopyFormat::Auto, background: None, keep_metadata: None };

    fn copy(recipient: &str, options: Option<MarkOptions>) -> Box<RecordView> {
        let mut record = mark_record("r1", recipient);
        record.mark.as_mut().unwrap().options = options;
        Box::new(record.into())
    }

    fn judge_for_anna(existing: Existing, metadata: Option<Metadata>, force: bool) -> CopyAction {
        let recipient = &"anna".parse().unwrap();
        let wanted = WantedCopy {
            recipient,
            listed_address: None,
            format: CopyFormat::Auto,
            background: None,
            metadata,
        };
        judge(existing, &wanted, force)
    }

    fn wrong_copy(difference: Difference) -> CopyAction {
        CopyAction::Block(Conflict::WrongCopy { record: "r1".parse().unwrap(), difference })
    }

    #[test]
    fn only_the_wanted_copy_is_kept_and_no_file_is_overwritten() {
        let for_anna = copy("anna", Some(DEFAULTS));
        let for_bob = copy("bob", Some(DEFAULTS));
        let is_for_bob = || wrong_copy(Difference::Recipient { name: "bob".to_owned() });
        for (existing, verdict) in [
            (Existing::Nothing, CopyAction::Write),
            (Existing::CopyOfThisImage(for_anna.clone()), CopyAction::Keep(for_anna.clone())),
            (Existing::CopyOfOtherImage(for_anna), wrong_copy(Difference::Image)),
            (Existing::CopyOfThisImage(for_bob.clone()), is_for_bob()),
            (Existing::CopyOfOtherImage(for_bob), is_for_bob()),
            (Existing::Input, CopyAction::Block(Conflict::Input)),
            (Existing::Original, CopyAction::Block(Conflict::Original)),
            (Existing::Unknown, CopyAction::Block(Conflict::Unknown)),
        ] {
            assert_eq!(judge_for_anna(existing, None, false), verdict);
        }
    }

    #[test]
    fn copy_of_a_namesake_is_not_kept() {
        for (recorded, listed, is_kept) in [
            ("Tom <A@x.org>", None, true),
            ("Tom <b@x.org>", Some("b@x.org"), false),
            ("Tom <b@x.org>", Some("a@x.org"), true),
            ("Tom", Some(""), true),
            ("Tom", None, false),
        ] {
            let recipient = &"Tom <a@x.org>".parse().unwrap();
            let format = CopyFormat::Auto;
            let wanted = WantedCopy {
                recipient,
                listed_address: listed.map(str::to_owned),
                format,
                background: None,
                metadata: None,
            };
            let action = judge(Existing::CopyOfThisImage(copy(recorded, None)), &wanted, false);
            assert_eq!(matches!(action, CopyAction::Keep(_)), is_kept, "{recorded}");
        }
    }

    #[test]
    fn force_overwrites_everything_but_an_input() {
        for existing in [
            Existing::Nothing,
            Existing::CopyOfThisImage(copy("anna", Some(DEFAULTS))),
            Existing::CopyOfOtherImage(copy("bob", None)),
            Existing::Original,
            Existing::Unknown,
        ] {
            assert_eq!(judge_for_anna(existing, None, true), CopyAction::Write);
        }
        assert_eq!(judge_for_anna(Existing::Input, None, true), CopyAction::Block(Conflict::Input));
    }

    #[test]
    fn copy_that_may_have_unwanted_metadata_is_not_kept() {
        let with_position = MarkOptions { keep_metadata: Some(true), ..DEFAULTS };
        for (recorded, metadata, difference) in [
            (Some(with_position), None, Some(Difference::Options(with_position))),
            (Some(with_position), Some(Metadata::All), None),
            (Some(DEFAULTS), Some(Metadata::NoLocation), None),
            (Some(DEFAULTS), Some(Metadata::None), Some(Difference::Options(DEFAULTS))),
            (None, None, None),
            (None, Some(Metadata::All), None),
            (None, Some(Metadata::NoLocation), Some(Difference::UnknownMetadata)),
            (None, Some(Metadata::None), Some(Difference::UnknownMetadata)),
        ] {
            let view = copy("anna", recorded);
            let verdict = judge_for_anna(Existing::CopyOfThisImage(view.clone()), metadata, false);
            assert_eq!(verdict, difference.map_or(CopyAction::Keep(view), wrong_copy));
        }
    }
}
