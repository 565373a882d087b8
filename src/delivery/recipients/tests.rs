//! Tests lists as people and programs write them.

use proptest::prelude::*;

use super::*;

fn parse(list: impl AsRef<str>) -> Result<RecipientList, ListError> {
    RecipientList::parse(list.as_ref(), &[])
}

/// Returns the recipients as `name=address|name`.
fn read(list: impl AsRef<str>) -> String {
    let show = |it: ListedRecipient| match it.email {
        Some(email) => format!("{}={email}", it.name),
        None => it.name.to_string(),
    };
    parse(list).unwrap().recipients.into_iter().map(show).collect::<Vec<_>>().join("|")
}

#[test]
fn each_line_is_one_name() {
    assert_eq!(read("Weber, Tom\nMeyer, Tom\n\n"), "Weber, Tom|Meyer, Tom");
    assert_eq!(read("anna,\nZoë (@zoe)\n,,\nbob"), "anna|Zoë (@zoe)|bob");
    assert_eq!(read("Tom Weber\n\nIda Lind\nEva Berg"), "Tom Weber|Ida Lind|Eva Berg");
    assert_eq!(read("1001\n1002"), "1001|1002");
    assert_eq!(read("Times\nMail\n\"contact\"\n\"007\""), "Times|Mail|contact|007");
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
}

#[test]
fn cells_decide_what_a_column_is() {
    for (list, name_columns, address_column) in [
        ("Nome;Cognome;Email\nTom;Weber;t@x.org", "Nome+Cognome", "Email"),
        (
            "Prénom,Nom,Adresse de messagerie\nTom,Weber,t@x.org",
            "Prénom+Nom",
            "Adresse de messagerie",
        ),
        ("Reporter Name,Contact\nTom Weber,t@x.org", "Reporter Name", "Contact"),
        ("Reporter Name,Contact,Mail\nTom Weber,Tel. 030 5550101,t@x.org", "Reporter Name", "Mail"),
        ("Outlet Name,Journalist Name,Email\nDaily,Tom Weber,t@x.org", "Journalist Name", "Email"),
        ("№\tИмя\tПочта\n1\tTom Weber\tt@x.org", "Имя", "Почта"),
        ("Name,First name,Email\nTom Weber,Tom,mailto:t@x.org", "Name", "Email"),
        (
            "Name,Full name,Email 2,Email\nDaily,Tom Weber,o@x.org,t@x.org",
            "Full name",
            "Email+Email 2",
        ),
        ("name,email,\nTom Weber,t@x.org", "name", "email"),
        ("Name,Work Email,Home Email\nTom Weber,n/a,t@x.org", "Name", "Home Email"),
        (",Name,\n,Tom Weber,t@x.org", "Name", "3"),
        ("Press list, spring\n\nNo,Name,Email\n1,Tom Weber,t@x.org", "Name", "Email"),
        ("Recipients;;\nContact:;Ida;\nNo;Name;Email\n1;Tom Weber;t@x.org", "Name", "Email"),
    ] {
        let found = parse(list).unwrap_or_else(|error| panic!("{list}: {error}"));
        assert_eq!(found.recipients[0].recipient.as_str(), "Tom Weber <t@x.org>", "{list}");
        assert_eq!(found.recipients.len(), 1, "{list}");
        let columns = (found.name_columns.join("+"), found.address_columns.join("+"));
        assert_eq!(columns, (name_columns.into(), address_column.into()), "{list}");
    }
    assert_eq!(read("Reporter Name,Contact\nTom Weber,030 5550101"), "Tom Weber");
    assert_eq!(read("Name,Added by\nTom W,me@x.org\nIda L,me@x.org"), "Tom W|Ida L");
    assert_eq!(
        read("Name,Work Email,Home Email\nTom,t@x.org,\nIda,,i@x.org"),
        "Tom=t@x.org|Ida=i@x.org"
    );
    assert_eq!(read("氏名,メール\n山田,なし\n佐藤,h@x.org"), "山田|佐藤=h@x.org");
    assert_eq!(read("Tom Weber,t@x.org\ni@x.org;Ida"), "Tom Weber=t@x.org|Ida=i@x.org");
    assert_eq!(read("name,email,team\nanna,a@x.org,Sales"), "anna=a@x.org");
    assert_eq!(read("Press list\n\nName\nTom\nIda"), "Tom|Ida");
    let subscribers = "Aktiv,Email\nyes,a@x.org\nyes,b@x.org\nyes,c@x.org";
    assert_eq!(read(subscribers), "a@x.org=a@x.org|b@x.org=b@x.org|c@x.org=c@x.org");
}

#[test]
fn unclear_name_is_refused_and_the_advised_header_works() {
    for (header, row) in [
        ("Name,Sukunimi,Email", "Tom,Weber,t@x.org"),
        ("Nombre,Correo,Primer apellido", "Tom,t@x.org,Weber"),
        ("Jméno,Příjmení,Pošta", "Tom,Weber,t@x.org"),
        ("First name,Família,Email", "Tom,Weber,t@x.org"),
        ("Paper Name,Writer,Email", "Daily Post,Tom Weber,t@x.org"),
        ("Reporter Name,Contact,Email", "Tom Weber,via her agent,t@x.org"),
        ("Name,First name,Last name,Email", "Daily Post,Tom,Weber,t@x.org"),
        ("Name,Email,Sukunimi", "Tom,t@x.org,Weber"),
        ("Email,Album Name", "t@x.org,Wallpaper pack"),
        ("Bestellung,Email", "Wallpaper pack,t@x.org"),
        ("Ville,Courriel", "Paris,t@x.org"),
        ("Email,Poznámka", "t@x.org,met at the fair"),
        ("name,recipient", "a,b"),
    ] {
        let error = parse(format!("{header}\n{row}")).unwrap_err();
        let is_unclear =
            matches!(error, ListError::Line { number: 1, fault: LineFault::UnclearName(_) });
        assert!(is_unclear, "{header}: {error}");
        let advised = read(format!("{header},Full name\n{row},Tom Weber"));
        assert_eq!(advised.trim_end_matches("=t@x.org"), "Tom Weber", "{header}");
    }
}

#[test]
fn comment_or_marker_is_refused_and_a_product_is_no_recipient() {
    for line in [
        "# Ida",
        "#Ida",
        "// Ida",
        "- Ida",
        "•Ida",
        "2. Ida",
        "2) Ida",
        "b) Ida",
        "2 - Ida",
        "2: Ida",
        "b. Ida",
        "ii. Ida",
        "[x] Ida",
        "[ ] Ida",
        "→ Ida",
        "② Ida",
        "２．Ida",
        "Ida # left",
    ] {
        assert_eq!(parse(format!("Tom\n{line}")), Err(LineFault::Marker.at(2)), "{line}");
        assert_eq!(read(format!("Tom\n\"{line}\"")), format!("Tom|{line}"));
    }
    assert!(parse("Product Name\nPoster\nMug").is_err());
    assert_eq!(parse("1 Tom\n2 Ida"), Err(LineFault::Marker.at(1)));
    assert_eq!(
        read("J. Doe\n3 Sisters\nC# Weekly\nAnn-Kathrin"),
        "J. Doe|3 Sisters|C# Weekly|Ann-Kathrin"
    );
    for list in [
        "name,email\n# Ida,i@x.org",
        "name,email\n1. Ida,i@x.org",
        "email,name\n#i@x.org,Ida\nt@x.org,Tom",
    ] {
        assert_eq!(parse(list), Err(LineFault::MarkedRow.at(2)), "{list}");
    }
    for list in ["Email,Product Name\nt@x.org,Tulip print", "Job Title,Email\nTeam lead,t@x.org"] {
        assert_eq!(read(list), "t@x.org=t@x.org");
    }
}

#[test]
fn address_may_follow_the_name_and_reaches_only_the_ledger() {
    let list = "Tom Weber <t@x.org>,\n\"Lund, Ida\" <i@x.org>\n\"Berg, Eva <e@x.org>\"\nanna";
    assert_eq!(read(list), "Tom Weber=t@x.org|Lund, Ida=i@x.org|Berg, Eva=e@x.org|anna");
    let others = ["Tom Weber<t@x.org>".parse().unwrap()];
    let [tom] = &RecipientList::parse("", &others).unwrap().recipients[..] else { panic!() };
    let listed = parse("name,email\nTom Weber,t@x.org").unwrap().recipients.remove(0);
    assert_eq!(ListedRecipient { lines: vec![2], ..tom.clone() }, listed);
    assert_eq!(tom.recipient.as_str(), "Tom Weber <t@x.org>");
    assert_eq!([&tom.safe_name.directory, &tom.safe_name.suffix], ["Tom Weber", "Tom_Weber"]);
}

const PEOPLE: [[&str; 3]; 6] = [
    ["Tom", "Weber", "tom@example.org"],
    ["Tom", "Weber", "weber@example.com"],
    ["Ana María", "de la Cruz", "ana@example.es"],
    ["Seán", "O'Brien, Jr.", "sean@example.ie"],
    ["علی\u{200c}رضا", "کریمی", "ali@example.ir"],
    ["ป้อม", "ใจดี", "pom@example.th"],
];
/// One title is a whole name, and two are its parts.
const NAME_TITLES: [&[&str]; 8] = [
    &["Name"],
    &["Full Name"],
    &["Recipient"],
    &["Journalist Name"],
    &["First Name", "Last Name"],
    &["Vorname", "Name"],
    &["Prénom", "Nom"],
    &["Nome", "Cognome"],
];
const ADDRESS_TITLES: [&str; 5] = ["email", "E-Mail", "Contact", "Sähköposti", "メール"];
const OTHER_COLUMNS: [[&str; 2]; 5] = [
    ["No", "17"],
    ["Telefon", "+49 30 5550101"],
    ["Outlet", "Daily; Post, \"Weekly\""],
    ["Added", "2027-01-05"],
    ["", ""],
];

/// Returns the columns of a table with `people`, in any order. Each begins with its title.
fn columns(people: Vec<[&'static str; 3]>) -> impl Strategy<Value = Vec<Vec<String>>> {
    let titles = (prop::sample::select(&NAME_TITLES), prop::sample::select(&ADDRESS_TITLES));
    let others = prop::sample::subsequence(&OTHER_COLUMNS, 0..=OTHER_COLUMNS.len());
    let table = (titles, others).prop_map(move |((name_titles, address_title), others)| {
        let column = |title: &str, cell: &dyn Fn(&[&str; 3]) -> String| {
            [title.to_owned()].into_iter().chain(people.iter().map(cell)).collect::<Vec<_>>()
        };
        let mut all = vec![column(address_title, &|it| it[2].to_owned())];
        match name_titles {
            [whole] => all.push(column(whole, &|it| it[..2].join(" "))),
            parts => all.extend((0..2).map(|at| column(parts[at], &|it| it[at].to_owned()))),
        }
        all.extend(others.iter().map(|[title, cell]| column(title, &|_| (*cell).to_owned())));
        all
    });
    table.prop_shuffle()
}

proptest! {
    #![proptest_config(stegcluster_fixtures::proptest_config!(512))]
    #[test]
    fn every_ordinary_way_to_write_a_table_gives_the_same_recipients(
        (people, columns) in prop::sample::subsequence(&PEOPLE, 1..=PEOPLE.len())
            .prop_flat_map(|people| (Just(people.clone()), columns(people))),
        delimiter in prop::sample::select(&b",;\t|"[..]),
        case in prop::sample::select(&[str::to_lowercase, str::to_uppercase, str::to_owned][..]),
        titles in prop::sample::subsequence(&["Press list", "Recipients", "As of 5 January, 2027"], 0..=2),
        blank_every in 1..8_usize,
        is_padded: bool,
        quotes_all: bool,
    ) {
        let style = if quotes_all { csv::QuoteStyle::Always } else { csv::QuoteStyle::Necessary };
        let mut builder = csv::WriterBuilder::new();
        let mut writer = builder.delimiter(delimiter).quote_style(style).flexible(true).from_writer(Vec::new());
        let padding = vec![""; if is_padded { columns.len() - 1 } else { 0 }];
        for title in titles {
            writer.write_record([title].iter().chain(&padding)).unwrap();
        }
        writer.write_record(columns.iter().map(|column| case(&column[0]))).unwrap();
        for row in 1..=people.len() {
            if row % blank_every == 0 {
                writer.write_record([""].iter().chain(&padding)).unwrap();
            }
            writer.write_record(columns.iter().map(|column| &column[row])).unwrap();
        }
        let list = String::from_utf8(writer.into_inner().unwrap()).unwrap();
        let found = parse(&list).map(|it| it.recipients.into_iter().map(|it| it.recipient.to_string()));
        let expected = people.iter().map(|[given, family, address]| format!("{given} {family} <{address}>"));
        prop_assert_eq!(found.map(Vec::from_iter), Ok(expected.collect()), "{}", list);
    }

    #[test]
    fn no_text_panics(list in "(name|Email|Last|a@x\\.org|Tom|[,;\t|\"<>: \n1é]){0,24}") {
        let _ = parse(list);
    }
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
        ("Tom Weber,n/a\nIda Lind,i@x.org", 1, UnclearHeader),
        ("Tom,tom.x.org\nIda Lind,i@x.org", 1, UnclearHeader),
        ("Press list\nTom <t@x.org>\nIda <i@x.org>", 1, NotAName),
        ("Press list\n\nTom\nIda", 1, NotAName),
        ("Tom\nFirst\nIda", 2, NotAName),
        ("Press list\nJournalist\nTom", 2, NotAName),
        ("Name\nTom\nIda\n\nPage 1 of 1", 5, NotAName),
        ("name,email\nTom,t@x.org\nTotal: 1,", 3, NotARecipient),
        ("name,email\nTom,t@x.org\nTotal,1", 3, NotARecipient),
        ("name,email\nTom,t@x.org\nOutlet,Contact\ndpa,i@x.org", 3, UnclearHeader),
        ("name,email\n#N/A,t@x.org", 2, NoLetter),
        ("Name,Email,Other\nTom Weber,,t@x.org", 1, UnclearAddress(vec!["Other".into()])),
        ("a@x.org b@x.org", 1, Addresses),
        ("a@x.org Bob <b@x.org>", 1, Addresses),
        ("Anna <a@x.org> Bob <b@x.org>", 1, Addresses),
        ("Anna <a@x.org>, Tom\nMeyer <t@x.org>", 1, Addresses),
        ("Anna Weber, Tom Meyer <t@x.org>", 1, SeveralNames),
        ("=?utf-8?q?Tom_@Work,_Weber?= <t@x.org>", 1, Addresses),
        ("Anna\n<a@x.org>", 2, Addresses),
        ("Tom Weber\nt@x.org\n\nIda Lund\ni@x.org", 2, Addresses),
        ("t@x.org\nTom Weber", 2, Addresses),
        ("BEGIN:VCARD\nVERSION:3.0\nFN:Tom Weber\nEND:VCARD", 1, OtherFormat),
        ("[\n\"anna\",\n\"bob\"\n]", 1, OtherFormat),
        ("{\\rtf1\\ansi\nanna}", 1, OtherFormat),
        ("a@x.org, b@x.org", 1, Addresses),
        ("Tom,t@x.org\nname,email\nIda,i@x.org", 1, UnclearHeader),
        ("Ann,Post\nName,Outlet\nTom,Herald", 1, UnclearHeader),
        ("anna\nbob\nName\ncarl", 1, UnclearHeader),
        ("name,email\nTom,t@x.org\nFull name,Mail", 3, UnclearHeader),
        ("Stav,leden\nJméno,Pošta\nTom,t@x.org", 1, UnclearName(vec!["Stav".into()])),
        ("name,a,b\nTom W,a@x.org,b@x.org", 1, UnclearAddress(vec!["a".into(), "b".into()])),
        ("name,email\n030 5550101,t@x.org", 2, NoLetter),
        ("Tom\n030 5550101", 2, NotAName),
        ("Press list:\nTom", 1, NotAName),
        ("name,email\nTom <a@x.org>,b@x.org", 2, TwoAddresses),
        ("name,email\n\nWeber, Tom,t@x.org", 3, RowLength { columns: 2, cells: 3 }),
        ("name,outlet\nanna,\"Post\nbob,Herald", 2, OpenQuote),
        ("name,outlet\n,Post\nTom,Herald", 2, NoName),
        ("name,outlet\nTom,Post\nTom,Herald", 3, SameName),
        ("anna\nb\u{202e}ob", 2, Name(NameError::Invisible('\u{202e}'))),
    ] {
        assert_eq!(parse(list), Err(ListError::Line { number, fault }), "{list}");
    }
    let wide = format!("name{}\nTom", ",".repeat(COLUMNS_MAX));
    assert_eq!(parse(wide), Err(TooManyColumns.at(1)));
    assert_eq!(parse(" \n"), Err(ListError::Empty));
    assert_eq!(parse("name,email\n"), Err(ListError::Empty));
    assert_eq!(parse("a\n".repeat(RECIPIENTS_MAX + 1)), Err(ListError::TooLarge));
}

#[test]
fn namesakes_get_their_addresses_and_repeats_get_one_copy() {
    let list = "name,email\nTom,a@x.org\nTom,b@x.org\nIda,i@x.org\nida,I@x.org";
    assert_eq!(read(list), "Tom <a@x.org>=a@x.org|Tom <b@x.org>=b@x.org|Ida=i@x.org");
    assert!(parse(list).unwrap().warnings[0].starts_with("the name ida is repeated"));
}

#[test]
fn directories_are_portable_and_unique() {
    let list = parse("Weber, Tom\na/b\na:b\na_b\n\"..\"\nAnna\nanna\nCON.x\nManifest.csv").unwrap();
    let directories: Vec<&str> =
        list.recipients.iter().map(|it| &*it.safe_name.directory).collect();
    let starts: Vec<_> = directories.iter().flat_map(|it| it.split_inclusive('~').next()).collect();
    let expected =
        ["Weber, Tom", "a_b~", "a_b~", "a_b", "~", "Anna", "anna~", "CON_x~", "Manifest_csv~"];
    assert_eq!(starts, expected);
    assert_ne!(directories[1], directories[2]);
    assert_eq!(parse("a:b").unwrap().recipients[0].safe_name.directory, directories[2]);
}

#[test]
fn directory_needs_no_escape_in_a_manifest() {
    let list = parse("\"Weber; @tom\"\n\"Lund; Ida\"").unwrap();
    assert!(list.recipients[0].safe_name.directory.starts_with("Weber_ @tom~"), "{list:?}");
    assert_eq!(list.recipients[1].safe_name.directory, "Lund; Ida");
}
