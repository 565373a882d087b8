//! Tests lists as people and programs write them.

use super::*;

fn parse(list: impl AsRef<[u8]>) -> Result<RecipientList, ListError> {
    RecipientList::parse(list.as_ref(), &[])
}

/// Returns the recipients as `name=address|name`.
fn read(list: impl AsRef<[u8]>) -> String {
    let show = |it: ListedRecipient| match it.email {
        Some(email) => format!("{}={email}", it.name),
        None => it.name.to_string(),
    };
    parse(list).unwrap().recipients.into_iter().map(show).collect::<Vec<_>>().join("|")
}

#[test]
fn each_line_is_one_name() {
    assert_eq!(read("Weber, Tom\r\nMeyer, Tom\r\n\r\n"), "Weber, Tom|Meyer, Tom");
    assert_eq!(read("\u{feff}anna,\rZoë (@zoe)\n\u{feff}bob"), "anna|Zoë (@zoe)|bob");
    assert_eq!(read("\"King, Martin, Jr.\"\nTom \"T\" Meyer"), "King, Martin, Jr.|Tom \"T\" Meyer");
    assert_eq!(parse("Weber, Tom").unwrap().warnings.len(), 1);
}

#[test]
fn csv_header_selects_the_columns() {
    for list in [
        "name,email,outlet\nTom Weber,t@x.org,Post\n,,\n",
        "sep=;\nOutlet;E-Mail;Vorname;Name\n\"Post; \nHerald\";t@x.org;Tom;Weber",
        "First Name\tLast Name\tE-mail Address\nTom\tWeber\tt@x.org",
        "Name,Given Name,Family Name,E-mail 1 - Value\n,Tom,Weber,t@x.org",
    ] {
        assert_eq!(read(list), "Tom Weber=t@x.org", "{list}");
        assert_eq!(parse(list).unwrap().format, ListFormat::Csv);
    }
    assert_eq!(read("Name\n\"Weber, Tom\"\nName\nida"), "Weber, Tom|ida");
    assert_eq!(read("Guest Name\nWeber, Tom\nvan Dam, Ida Marie"), "Weber, Tom|van Dam, Ida Marie");
    assert_eq!(read("name,email\nida,n/a"), "ida");
    for list in ["name,email\nida,n/a", "Mail\nTimes"] {
        assert_eq!(parse(list).unwrap().warnings.len(), 1, "{list}");
    }
    assert_eq!(read("email\nt@x.org"), "t@x.org=t@x.org");
    let utf16: Vec<u8> = "\u{feff}name\nZoë".encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(read(utf16), "Zoë");
}

#[test]
fn bare_addresses_are_their_own_names() {
    assert_eq!(read("a@x.org,\n\"b@x.org\""), "a@x.org=a@x.org|b@x.org=b@x.org");
}

#[test]
fn ambiguous_lists_are_rejected_with_their_line() {
    use LineFault::*;
    for (list, number, fault) in [
        ("anna, bob, carl", 1, SeveralNames),
        ("anna, bob", 1, SeveralNames),
        ("Anna Weber, Tom Meyer", 1, SeveralNames),
        ("ida\n\nAnna Weber,Post", 3, SeveralNames),
        ("Ann Lee, Bob Ray\nCy Young, Di Fox", 1, SeveralNames),
        ("张三，李四", 1, SeveralNames),
        ("To: a@x.org\nFrom: Me <me@x.org>", 1, Addresses),
        ("Name,Notes\nAnn,\"big\nBob,27\" screen", 2, OpenQuote),
        ("anna; bob", 1, SeveralNames),
        ("\"anna\",\"bob\"", 1, SeveralNames),
        ("Anna Weber,a@x.org,Post", 1, Addresses),
        ("Anna Weber\ta@x.org", 1, Addresses),
        ("a@x.org b@x.org", 1, Addresses),
        ("a@x.org Bob <b@x.org>", 1, Addresses),
        ("Anna <a@x.org> Bob <b@x.org>", 1, Addresses),
        ("Anna <a@x.org>, Tom\nMeyer <t@x.org>", 1, Addresses),
        ("Anna Weber, Tom Meyer <t@x.org>", 1, Addresses),
        ("=?utf-8?q?Tom_@Work,_Weber?= <t@x.org>", 1, Addresses),
        ("Anna\n<a@x.org>", 2, Addresses),
        ("Tom Weber\nt@x.org\n\nIda Lund\ni@x.org", 2, Addresses),
        ("t@x.org\nTom Weber", 2, Addresses),
        ("BEGIN:VCARD\nVERSION:3.0\nFN:Tom Weber\nEND:VCARD", 1, OtherFormat),
        ("[\n\"anna\",\n\"bob\"\n]", 1, OtherFormat),
        ("{\\rtf1\\ansi\nanna}", 1, OtherFormat),
        ("Tom Weber <t@x.org>", 1, Addresses),
        ("a@x.org, b@x.org", 1, Addresses),
        ("name,recipient\na,b", 1, SeveralNameColumns),
        ("name,email\n\nWeber, Tom,t@x.org", 3, RowLength { columns: 2, cells: 3 }),
        ("name,outlet\nanna,\"Post\nbob,Herald", 2, OpenQuote),
        ("name,outlet\n,Post", 2, NoName),
        ("name,outlet\nTom,Post\nTom,Herald", 3, SameName),
        ("anna\nb\u{202e}ob", 2, Name(NameError::Invisible('\u{202e}'))),
    ] {
        assert_eq!(parse(list), Err(ListError::Line { number, fault }), "{list}");
    }
    assert_eq!(parse(" \n"), Err(ListError::Empty));
    assert_eq!(parse("name,email\n"), Err(ListError::Empty));
    assert_eq!(parse(b"Zo\xeb"), Err(ListError::Encoding));
    assert_eq!(parse("a\n".repeat(RECIPIENTS_MAX + 1)), Err(ListError::TooLarge));
}

#[test]
fn namesakes_get_their_addresses_and_repeats_get_one_copy() {
    let list = "name,email\nTom,a@x.org\nTom,b@x.org\nIda,i@x.org\nIda,I@x.org";
    assert_eq!(read(list), "Tom <a@x.org>=a@x.org|Tom <b@x.org>=b@x.org|Ida=i@x.org");
    assert!(parse(list).unwrap().warnings[0].starts_with("the name Ida is repeated"));
}

#[test]
fn directories_are_portable_and_unique() {
    let list = parse("Weber, Tom\na/b\na:b\na_b\n..\nAnna\nanna\nCON.x\nManifest.csv").unwrap();
    let directories: Vec<&str> = list.recipients.iter().map(|it| it.directory.as_str()).collect();
    let starts: Vec<_> = directories.iter().flat_map(|it| it.split_inclusive('~').next()).collect();
    let expected =
        ["Weber, Tom", "a_b~", "a_b~", "a_b", "~", "Anna", "anna~", "CON_x~", "Manifest_csv~"];
    assert_eq!(starts, expected);
    assert_ne!(directories[1], directories[2]);
    assert_eq!(parse("a:b").unwrap().recipients[0].directory, directories[2]);
}

#[test]
fn directory_needs_no_escape_in_a_manifest() {
    let list = parse("\"Weber; @tom\"\n\"Lund; Ida\"").unwrap();
    assert!(list.recipients[0].directory.starts_with("Weber_ @tom~"), "{list:?}");
    assert_eq!(list.recipients[1].directory, "Lund; Ida");
}
