//! Tests the way from a list of recipients to a report, and the habits of the commands on that way.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;
use stegcluster_api::backup::LastBackup;
use stegcluster_config::datadir::LAST_BACKUP_FILE;
use stegcluster_delivery::recipients::RecipientList;
use stegcluster_fixtures::{has_terminal, known_command};
use stegcluster_stego::default_cover;

use super::references::recording_proxy;
use crate::support::{BINARY, Cluster, Node, TIMEOUT, command, poll};

const PHOTO: &[u8] = include_bytes!("../../../assets/dandelions.jpg");
const RELEASED_PHOTO: &[u8] = include_bytes!("../../releases/0.4.0/original.jpg");
const MARK: &str = "$S mark kit --for-file list --out new/out";

/// A cluster, and a directory in which `kit` has an image.
struct Office {
    cluster: Cluster,
    dir: tempfile::TempDir,
}

impl Office {
    fn new() -> Self {
        Self::with_cluster(Cluster::formed(1, &[]))
    }

    fn with_cluster(cluster: Cluster) -> Self {
        let office = Self { cluster, dir: tempfile::tempdir().unwrap() };
        fs::create_dir(office.dir.path().join("kit")).unwrap();
        fs::write(office.dir.path().join("kit/a.png"), default_cover()).unwrap();
        office
    }

    /// Prepares a shell script, in which `$S` is the binary. The shell splits no variable into
    /// words.
    fn shell(&self, script: &str) -> Command {
        let mut shell = known_command("sh");
        shell.args(["-ec", &format!("exec 2>&1; IFS=; {script}")]).current_dir(self.dir.path());
        let server = format!("127.0.0.1:{}", self.cluster.nodes[0].http_port);
        shell.env("S", BINARY).env("STEGCLUSTER_SERVERS", server);
        shell.stdout(Stdio::piped());
        shell
    }

    #[track_caller]
    fn expect(&self, script: &str, code: i32, part: &str) -> String {
        let output = self.shell(script).output().unwrap();
        let text = String::from_utf8_lossy(&output.stdout).into_owned();
        assert!(output.status.code() == Some(code) && text.contains(part), "{script}: {text}");
        text
    }

    fn records(&self) -> usize {
        self.cluster.nodes[0].client.record_ids().unwrap().len()
    }
}

#[test]
fn repeated_run_makes_only_the_missing_copies() {
    let office = Office::new();
    office.expect(
        &format!("echo 'anna, bob, carl' > list; {MARK}"),
        1,
        "list: line 1: this may be",
    );
    let list = |address: &str| format!(r#"printf 'name,email\n"Weber, Tom",{address}\n'"#);
    office.expect(&format!("{} > list; {MARK}", list("t@x.org")), 0, "(1 copy, 0 weak)");
    office.expect(&format!("echo ida, >> list; {MARK}"), 0, "kept 1 copy of an earlier run");
    let manifest = office.expect("cat new/out/manifest.csv", 0, "\nida,,ida/a.png,");
    assert!(manifest.contains("\n\"Weber, Tom\",t@x.org,\"Weber, Tom/a.png\","), "{manifest}");

    // This is what a run leaves if it is killed before it writes a recorded copy.
    let again = format!("mv new/out/ida/a.png sent; {MARK}; cmp new/out/ida/a.png sent");
    office.expect(&again, 0, "(0 copies, 0 weak, 1 existing)");
    assert_eq!((office.expect("cat new/out/manifest.csv", 0, ""), office.records()), (manifest, 2));

    let other_list = "$S mark kit --for-file - --out new/out";
    office.expect(&format!("echo ida | {other_list}"), 0, "earlier copies for Weber, Tom");

    let swap = "cp new/out/Weber*/a.png new/out/ida";
    office.expect(
        &format!("{swap}; {MARK}"),
        1,
        "a copy for Weber, Tom <t@x.org>\nhint: do not send it to ida",
    );
    assert!(!office.expect("cat new/out/manifest.csv", 0, "Weber").contains("ida/a.png"));
}

#[test]
fn recipient_gets_the_existing_copy_on_any_node_unless_it_cannot_be_the_same() {
    let mut office = Office::with_cluster(Cluster::formed(3, &[]));
    let mark = |flags: &str| format!("$S mark {flags} --for 'Tom <t@x.org>'");
    office.expect(&format!("{}; mv kit/a.png b.png", mark("kit/a.png --out first")), 0, "");
    office.cluster.nodes.swap(0, 2);
    let again = format!("{}; cmp first/a.Tom.png second/b.Tom.png", mark("b.png --out second"));
    office.expect(&again, 0, "wrote 1 existing copy again");
    office.expect(&mark("b.png --out json --json"), 0, r#""existed":true"#);
    office.expect(&format!("{} 2>log | cmp - first/a.Tom.png", mark("b.png --out -")), 0, "");
    assert_eq!(office.records(), 1);

    // These files differ only in their resolution, which a copy keeps.
    for (name, dots_per_inch) in [("c.jpg", 72), ("d.jpg", 144)] {
        let mut file = RELEASED_PHOTO.to_vec();
        file[13..18].copy_from_slice(&[1, 0, dots_per_inch, 0, dots_per_inch]);
        fs::write(office.dir.path().join(name), file).unwrap();
    }
    office.expect(&mark("c.jpg"), 0, "");
    office.expect(&mark("d.jpg"), 0, "the earlier one cannot be made again");
    office.expect(&mark("b.png --out forced --force"), 0, "");
    let rotated = format!("$S keys rotate; {}", mark("b.png --out rotated"));
    office.expect(&rotated, 0, "is not the active key");
    office.expect("sha256sum */?.Tom.png | cut -c 1-64 | sort -u | wc -l", 0, "3");
    office.expect("$S records list --for Tom --json | wc -l", 0, "5");
}

#[test]
fn delivery_has_nothing_unseen_and_no_other_recipient() {
    let office = Office::new();
    let unseen =
        "mkdir kit/@eaDir; for to in .trashed-b.png @eaDir/c.png; do cp kit/a.png kit/$to; done";
    office.expect(&format!("{unseen}; echo 'Tom Weber' > list; {MARK} -r"), 0, "weak), 2 skipped");
    let files = office.expect(
        "find new -mindepth 1 -printf '%m %P\\n' | grep -v '\\.'; ls -A new/out/Tom*",
        0,
        "",
    );
    assert_eq!(files, "700 out\n700 out/Tom Weber\na.png\n");
    office.expect("$S mark kit/.trashed-b.png --for Eva --out named", 0, "strong");

    // Neither Tom's copy nor a changed one gives his name to Ida.
    let copies = "$S mark kit/a.png --for 'Tom Weber' --out toms; cd toms; (cat a.*; echo) > b.Tom_Weber.png";
    office.expect(&format!("{copies}; $S mark *.png --for Ida --out ../idas"), 0, "");
    let names = office.expect("ls idas/Ida", 0, "b~");
    assert!(names.lines().count() == 2 && !names.contains("Tom"), "{names}");

    // Tom has no copy of this image.
    fs::write(office.dir.path().join("b.jpg"), RELEASED_PHOTO).unwrap();
    let report = "$S mark kit/a.png --for 'Weber, Ann-Marie' -o ann; $S mark b.jpg --for Max --title 'for Weber, Ann-Marie' >/dev/null; $S trace b.Max.jpg --report -";
    let page = office.expect(report, 0, "made for Max");
    assert!(
        !page.split_once("<html").unwrap().1.split("</html>").next().unwrap().contains("Weber"),
        "{page}"
    );
}

#[test]
fn rows_of_existing_copies_outlast_any_change_of_the_files() {
    let office = Office::new();
    let rate = |comment: &[u8; 1]| {
        let (start, rest) = RELEASED_PHOTO.split_at(2);
        let rated = [start, b"\xff\xfe\0\x03", comment, rest].concat();
        fs::write(office.dir.path().join("kit/b.jpg"), rated).unwrap();
    };
    let manifest = || office.expect("cat new/out/manifest.csv", 0, "");
    rate(b"3");
    office.expect(&format!(r"printf 'name,email\nanna,a@x.org\n' > list; {MARK}"), 0, "");
    let sent = manifest();

    rate(b"4");
    let script = format!("echo >> kit/a.png; echo bob,b@x.org >> list; {MARK}");
    let output = office.expect(&script, 0, "kept 2 copies of an earlier run");
    assert_eq!(output.matches("keep the old metadata").count(), 2, "{output}");
    let extended = manifest();
    assert!(extended.starts_with(&sent) && extended.lines().count() == 5, "{extended}");

    for (change, flags, error) in [
        ("true", "--metadata none", "from other options"),
        ("echo >> new/out/anna/a.png", "", "anna/a.png exists already"),
        ("$S embed list --no-passphrase --force --out kit/a.png", "", "another image"),
    ] {
        office.expect(&format!("{change}; {MARK} {flags}"), 1, error);
        assert_eq!(manifest(), extended, "{change}");
    }
    office.expect(&format!("cp kit/b.jpg new/out/bob; {MARK}"), 1, "is the unmarked original");
    assert!(!manifest().contains("bob/b.jpg") && manifest().contains("anna/b.jpg"));
    assert_eq!(office.records(), 4);
}

#[test]
fn namesake_in_another_mailing_gets_another_copy() {
    let office = Office::new();
    let mark = |list: &str, out: &str| {
        format!(r"printf 'name,email\n{list}' | $S mark kit --for-file - -o {out}")
    };
    office.expect(&mark("Max,a@x.org", "first"), 0, "");
    office.expect(&mark("Eva,e@x.org", "second"), 0, "");
    office.expect(&mark(r"Eva,e@x.org\nMax,b@y.org", "second"), 0, "kept 1 copy");
    office.expect("cmp first/Max/a.png second/Max/a.png", 1, "differ");
    assert_eq!(office.expect("LC_ALL=C ls -A second", 0, ""), "Eva\nMax\nmanifest.csv\n");

    office.expect(&mark("Max,b@y.org", "first"), 0, "for Max have the address a@x.org, so");
    office.expect("cmp first/Max*b@y.org*/a.png second/Max/a.png", 0, "");
    let both = office.expect(&mark(r"Max,a@x.org\nMax,b@y.org", "first"), 0, "kept 2 copies");
    assert!(!both.contains("warning"), "{both}");
    let names = office.expect("cut -d, -f1,2 first/manifest.csv", 0, "");
    assert_eq!(names, "recipient,email\nMax,a@x.org\nMax,b@y.org\n");
    office.expect(&mark("Maxi,a@x.org", "first"), 1, "would get its copies twice");

    // The user says that Eva has a new address.
    let corrected =
        format!("sed -i s/e@x.org/e@y.org/ second/manifest.csv; {}", mark("Eva,e@y.org", "second"));
    office.expect(&corrected, 0, "kept 1 copy");
    office.expect(
        &format!("rm second/Eva/a.png; {}", mark("Eva,e@y.org", "second")),
        0,
        "1 existing)",
    );
    // So has a namesake, whose directory has the earlier address.
    let corrected =
        format!("sed -i s/,b@y.org/,c@y.org/ first/manifest.csv; {}", mark("Max,c@y.org", "first"));
    office.expect(&corrected, 0, "kept 1 copy");
    office.expect(
        "echo 'Max <a@x.org>' | $S mark kit/a.png --for-file - -o first",
        0,
        "1 copy under several paths",
    );
    // Without a manifest, the ledger tells whose copy a file is.
    office.expect("$S mark kit/a.png --for 'Max <a@x.org>'", 0, "kit/a.Max.png");
    office.expect("$S mark kit/a.png --for 'Max <b@y.org>'", 0, "kit/a.Max__b@y.org_.png");
    assert_eq!(office.records(), 3);
}

#[test]
fn namesakes_of_two_lists_are_traced_listed_and_erased_apart() {
    let office = Office::new();
    for (address, out) in [("a@x.org", "first"), ("b@y.org", "second")] {
        let list = format!(r"printf 'Press;\r\n\r\nName;Posta\r\nTom Weber;{address}\r\n'");
        let columns = r#"from the column "Name", and the addresses are from the column "Posta""#;
        office.expect(&format!("{list} | $S mark kit --for-file - -o {out}"), 0, columns);
    }
    office.expect("$S mark kit --for 'Tom Weber <b@y.org>' -o second", 0, "kept 1 copy");
    office.expect("$S trace second/'Tom Weber'/a.png", 0, "made for Tom Weber <b@y.org>");
    let listed = office.expect("$S records list --for 'tom weber'", 0, "Tom Weber <a@x.org>");
    assert!(listed.contains("Tom Weber <b@y.org>"), "{listed}");
    let by_address = office.expect("$S records list --for B@y.org", 0, "Tom Weber <b@y.org>");
    assert!(!by_address.contains("a@x.org"), "{by_address}");

    let refusal =
        office.expect("$S records forget --yes --for 'Tom Weber'", 1, "nothing was erased");
    let choice = refusal.lines().last().unwrap();
    office.expect(&format!("$S records forget --yes {choice}"), 0, "address b@y.org: recipients 1");
    office.expect("$S trace first/'Tom Weber'/a.png", 0, "made for Tom Weber <a@x.org>");
    office.expect("$S records forget --yes --for 'Tom Weber'", 0, "address a@x.org: recipients 1");
}

#[test]
fn delivery_whose_records_lack_addresses_and_whose_paths_lack_marks_is_not_made_again() {
    let office = Office::new();
    office.expect(r"printf 'Ida Lind\nป้อม\n' | $S mark kit/a.png --for-file - -o out", 0, "");
    let as_stored = r"mv out/a.ป้อม.png out/a.ป_อม.png
        sed -i 's/a.ป้อม/a.ป_อม/; s/Ida Lind,/&i@x.org/' out/manifest.csv; cat out/manifest.csv";
    let manifest = office.expect(as_stored, 0, "Ida Lind,i@x.org,a.Ida_Lind.png");
    let list = r"printf 'name,email\nIda Lind,i@x.org\nป้อม,\n'";
    office.expect(&format!("{list} | $S mark kit/a.png --for-file - -o out"), 0, "kept 2 copies");
    assert_eq!((office.expect("cat out/manifest.csv", 0, ""), office.records()), (manifest, 2));
}

#[test]
fn name_with_a_joiner_is_shown_as_it_is_spelled_and_stored_as_an_escape() {
    let office = Office::new();
    let name = "علی\u{200c}رضا";
    office.expect(&format!("$S mark kit/a.png --for {name} --title {name}"), 0, name);
    office.expect(&format!("$S trace kit/a.{name}.png"), 0, &format!("made for {name}"));
    let json = office.expect(&format!("$S records list --for {name} --json"), 0, "");
    let mark = &serde_json::from_str::<Value>(&json).unwrap()["record"]["mark"];
    assert_eq!([&mark["for"], &mark["title"]], [name, name]);
    let backup = office.expect("$S backup create --out b >/dev/null; cat b", 0, r"\\u{200c}");
    assert!(!backup.contains('\u{200c}'));
}

#[test]
fn name_that_would_be_too_long_is_shortened() {
    let office = Office::new();
    let mark = format!("cp kit/a.png {0}.png; $S mark {0}.png --for 山田太郎", "写".repeat(83));
    office.expect(&mark, 0, ".山田太郎.png: strong");
    office.expect(&mark, 0, "kept 1 copy");
}

#[test]
fn suggested_name_can_be_pasted_into_a_shell() {
    let office = Office::new();
    office.expect(r#"$S mark kit/a.png --for "Anna O'Neil \$(echo x)""#, 0, "");
    let note = office.expect("$S records list --for Anna", 0, "These are similar: ");
    let (_, suggestion) = note.rsplit_once(": ").unwrap();
    office.expect(&format!("$S records list --json --for {suggestion}"), 0, "O'Neil $(echo x)");
}

#[test]
fn manifest_keeps_the_rows_of_copies_that_were_sent_and_deleted() {
    let office = Office::new();
    office.expect(&format!(r"printf 'name,email\nanna,a@x.org\n' > list; {MARK}"), 0, "");
    let sent = office.expect("cat new/out/manifest.csv; rm -r new/out/anna", 0, "a@x.org");
    office.expect(&format!(r"printf 'name,email\nbob,b@x.org\n' > list; {MARK}"), 0, "");
    assert!(office.expect("cat new/out/manifest.csv", 0, "b@x.org").starts_with(&sent));
}

#[test]
fn two_runs_at_once_are_checked_in_turn() {
    let office = Office::new();
    let start = |address: &str| {
        let list = format!(r"printf 'name,email\nMax,{address}\n'");
        office.shell(&format!("{list} | $S mark kit --for-file - -o out")).spawn().unwrap()
    };
    let runs = ["a@x.org", "b@y.org"].map(start).map(|run| run.wait_with_output().unwrap());
    assert!(runs.iter().all(|run| run.status.success()), "{runs:?}");
    let files = office.expect("cut -d, -f3 out/manifest.csv | sort -u", 0, "Max/a.png");
    assert_eq!((files.lines().count(), office.records()), (3, 2));
}

#[test]
fn copy_that_cannot_be_whole_gets_no_record() {
    let office = Office::new();
    let testdata = concat!(env!("CARGO_MANIFEST_DIR"), "/src/imaging/codecs/testdata");
    for format in ["gif", "png", "tif", "webp"] {
        let mark = format!("$S mark '{testdata}/frames.{format}' --for ida --out out/");
        office.expect(&mark, 1, "several frames or pages");
    }
    let long = "x".repeat(256);
    office.expect(&format!("$S mark kit/a.png --for ida --out {long}"), 1, "too long");
    office.expect("$S mark kit/a.png --for ida --out /proc/a.png", 1, "/proc/a.png");
    let fifo = "mkdir -p new/out; mkfifo new/out/manifest.csv; echo ida > list";
    office.expect(&format!("{fifo}; {MARK}"), 1, "manifest.csv");
    assert_eq!(office.records(), 0);

    // This is what a power cut has left of a run of version 0.7.0.
    let empty = "cd new/out; rm manifest.csv; mkdir -p ida; touch manifest.csv ida/a.png; cd ../..";
    office.expect(&format!("{empty}; {MARK}"), 1, "ida/a.png exists already");
    office.expect(&format!("{MARK} --force"), 0, "(1 copy, 0 weak)");
}

#[test]
fn report_of_a_run_replaces_only_its_own_kind() {
    let office = Office::new();
    let bench = "$S bench --mode commit --clients 1 --reqs 1 --report r.html";
    office.expect(&format!("echo thesis > r.html; {bench}"), 1, "--force");
    office.expect("cat r.html", 0, "thesis");
    office.expect(&format!("{bench} --force; {bench}"), 0, "");
    office.expect("$S failover-drill --report r.html", 1, "--force");
}

/// Returns the text at the JSON `pointer` in each of the values in `output`.
fn texts(output: &str, pointer: &str) -> Vec<String> {
    let values = serde_json::Deserializer::from_str(output).into_iter::<Value>();
    values
        .map(|value| value.unwrap().pointer(pointer).unwrap().as_str().unwrap().to_owned())
        .collect()
}

#[test]
fn batch_uses_all_nodes_keeps_its_order_and_survives_a_crash() {
    const TOKEN: &str = "a-token-that-all-three-nodes-accept";
    let dir = tempfile::tempdir().unwrap();
    let tokens = dir.path().join("tokens");
    crate::support::write_private(&tokens, format!("embed office {TOKEN}\n"));
    let mut cluster = Cluster::configured(3, &[&format!("tokens={}", tokens.display())]);
    for index in 0..3 {
        cluster.nodes[index].client = cluster.nodes[index].client.with_token(TOKEN);
        cluster.start(index);
    }
    cluster.wait_healthy();
    let mut office = Office::with_cluster(cluster);
    // Bytes after its end make a file another image.
    office.expect(
        "mkdir in; for n in a b c d e f; do (cat kit/a.png; echo $n) > in/$n.png; done",
        0,
        "",
    );
    let with_token = format!("STEGCLUSTER_TOKEN={TOKEN} $S");
    let mark = |out: &str| {
        format!(
            "{with_token} mark in/*.png --for ida --for tom --force --json --out {out} 2>/dev/null"
        )
    };
    let expected_files = |out: &str| {
        let names = ["a", "b", "c", "d", "e", "f"];
        names.map(|name| ["ida", "tom"].map(|to| format!("{out}/{to}/{name}.png"))).concat()
    };
    office.expect("$S mark in/*.png kit --for ida --out first", 1, "would both be first/ida/a.png");
    assert_eq!(office.records(), 0);

    // With a token, the command takes a proxy for the node of somebody else.
    let proxies = office.cluster.nodes.iter().map(|node| recording_proxy(node.http_port).0);
    let servers = proxies.map(|port| format!("127.0.0.1:{port}")).collect::<Vec<_>>().join(",");
    let stranger = format!("export STEGCLUSTER_SERVERS={servers}");
    let output = office.expect(&format!("{stranger}; {}", mark("first")), 0, "");
    assert_eq!(texts(&output, "/file"), expected_files("first"));
    let nodes = texts(&output, "/record/node");
    assert_eq!(BTreeSet::from_iter(&nodes).len(), 3, "{nodes:?}");
    assert!(nodes.chunks(2).all(|of_image| of_image[0] == of_image[1]), "{nodes:?}");
    let traced =
        office.expect(&format!("{with_token} trace --json first/ida/[abc].png 2>/dev/null"), 0, "");
    assert_eq!(texts(&traced, "/file"), ["first/ida/a.png", "first/ida/b.png", "first/ida/c.png"]);

    let mut child = office.shell(&mark("second")).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines().map(Result::unwrap);
    let mut output = lines.next().unwrap();
    let is_marking = |node: &Node| texts(&output, "/record/node") == [node.name.as_str()];
    let marking = office.cluster.nodes.iter().position(is_marking).unwrap();
    office.cluster.kill(marking);
    output.extend(lines);
    assert!(child.wait().unwrap().success(), "{output}");
    assert_eq!(texts(&output, "/file"), expected_files("second"));
    assert_eq!(office.cluster.caught_up((marking + 1) % 3).len(), 12 + 12);
}

#[test]
fn images_with_one_name_get_different_titles() {
    let office = Office::new();
    office.expect("mkdir day1 day2; cp kit/a.png day1; cp kit/a.png day2", 0, "");
    let output =
        office.expect("$S mark day1/a.png day2/a.png --for anna --force --json 2>/dev/null", 0, "");
    assert_eq!(texts(&output, "/record/mark/title"), ["day1/a.png", "day2/a.png"]);
}

#[test]
fn node_counts_the_copies_since_the_last_backup_that_was_saved() {
    let last_backup = |office: &Office| {
        let last: LastBackup = office.cluster.nodes[0].client.get("/api/last-backup").unwrap().ok();
        (last.exists, last.newer_copies)
    };
    let mut office = Office::new();
    office.expect("$S mark kit/a.png --for anna; ! $S backup create --out - > /dev/full", 0, "");
    office.expect(
        "$S backup create --out - > /dev/null && ! $S backup create --out /dev/null",
        0,
        "",
    );
    assert_eq!(last_backup(&office), (false, 1));
    // The second copy has a parent, and counts once all the same.
    let reminder = "\n1 copy in no backup: stegcluster backup create -o 2";
    let output =
        office.expect("$S backup create --out b; $S mark kit/a.anna.png --for bob", 0, reminder);
    assert!(output.ends_with(".jsonl\n"), "{output}");
    let metrics = office.cluster.nodes[0].client.get("/metrics").unwrap().body;
    let metrics = String::from_utf8(metrics).unwrap();
    assert!(metrics.contains("\nstegcluster_last_backup_timestamp_seconds 1"), "{metrics}");
    assert_eq!(last_backup(&office), (true, 1));
    office.cluster.kill(0);
    office.cluster.start(0);
    office.cluster.wait_healthy();
    assert_eq!(last_backup(&office), (true, 1));

    // Another ledger begins, and finds the note of the first one.
    let note_file = |office: &Office| office.cluster.nodes[0].data_dir.join(LAST_BACKUP_FILE);
    let note = fs::read(note_file(&office)).unwrap();
    drop(office.cluster);
    office.cluster = Cluster::formed(1, &[]);
    fs::write(note_file(&office), note).unwrap();
    assert_eq!(last_backup(&office), (false, 0));
    fs::remove_file(note_file(&office)).unwrap();
    office.expect("$S backup restore b", 0, "");
    assert_eq!(last_backup(&office), (true, 0));
}

#[test]
fn report_has_the_title_of_the_leaked_copy() {
    let office = Office::new();
    office.expect("$S mark kit/a.png --for anna; $S mark kit/a.png --for bob --title Board", 0, "");
    office.expect(
        "echo >> kit/a.anna.png; $S trace kit/a.anna.png --report -",
        0,
        "Image 1: a.png",
    );
}

#[test]
fn existing_copy_with_unwanted_metadata_is_not_kept() {
    let office = Office::new();
    let (start, rest) = PHOTO.split_at(2);
    let commented = [start, b"\xff\xfe\0\x06note", rest].concat();
    fs::write(office.dir.path().join("b.jpg"), commented).unwrap();
    office.expect("$S mark b.jpg --for ida; $S mark b.jpg --for ida", 0, "kept 1 copy");
    office.expect("$S mark b.jpg --for ida --metadata none", 1, "from other options");

    // Each copy is checked, not only the first one.
    office.expect("$S mark b.jpg --for eva --metadata all", 0, "");
    let options = "from other options (--format auto --metadata all)";
    office.expect("$S mark b.jpg --for ida --for eva", 1, options);
    assert_eq!(office.records(), 2);
}

#[test]
fn ctrl_c_says_interrupted() {
    let office = Office::new();
    let mark = office.shell(&format!("seq 1000 > list; exec {MARK}")).spawn().unwrap();
    poll(TIMEOUT, || (office.records() > 0).then_some(())).unwrap();
    kill_process(Pid::from_child(&mark), Signal::INT).unwrap();
    let output = mark.wait_with_output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(text.contains(" more: interrupted") && !text.contains("no response"), "{text}");
    assert_eq!(output.status.code(), Some(130), "{text}");

    // This command has no request to cancel. Once it takes input, its handler is installed.
    let mut capacity = command(&["capacity".into(), "-".into()]);
    let mut capacity = capacity.stdin(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = capacity.stdin.take().unwrap();
    input.write_all(&stegcluster_fixtures::images::PNG_SIGNATURE).unwrap();
    input.write_all(&[0; 1 << 20]).unwrap();
    kill_process(Pid::from_child(&capacity), Signal::INT).unwrap();
    let output = capacity.wait_with_output().unwrap();
    assert_eq!((output.status.code(), &*output.stderr), (Some(130), &b"error: interrupted\n"[..]));
}

#[test]
fn backup_passes_through_any_pipe_but_not_through_a_terminal() {
    if !has_terminal() {
        return;
    }
    let office = Office::new();
    office.expect("$S mark kit/a.png --for anna --out - > copy", 0, "strong");
    office.expect(
        "mkfifo pipe; timeout 60 $S backup restore pipe & \
         $S backup create --out - > pipe; wait $!",
        0,
        "1 already there",
    );
    office.expect("$S backup create --out - > backup", 0, "written to standard output");
    office.expect("$S backup verify backup", 0, "1 record");
    office.expect(
        "SHELL=/bin/sh script -qec '\"$S\" backup create --out -' /dev/null",
        1,
        "a terminal changes line endings",
    );
}

#[test]
fn backup_arrives_unchanged_or_is_refused() {
    let office = Office::new();
    office.expect("$S mark kit/a.png --for anna --out copies", 0, "strong");
    office.expect("$S backup create --out - | cat > piped", 0, "written");
    office.expect("$S backup create --out - > redirected", 0, "written");
    office.expect("cp piped appended; $S backup create -f --out appended >> appended", 0, "");
    for backup in ["piped", "redirected", "appended"] {
        office.expect(&format!("$S backup verify {backup}"), 0, "1 record");
    }
    let secret = office.cluster.nodes[0].data_dir.join("cluster.secret");
    let secret = secret.display();
    let with_secret = |args| format!("cat '{secret}' | $S {args} --cluster-secret-file /dev/stdin");
    office.expect(&with_secret("backup create --out sealed"), 0, "sealed with a secret");
    office.expect(&with_secret("backup verify sealed"), 0, "1 watermark key decrypted");
    office.expect(&with_secret("backup restore sealed"), 0, "1 reference restored");

    for (script, error) in [
        ("$S backup create --out -", "would corrupt it"),
        ("$S backup create --out piped >> piped", "exists already"),
        ("$S backup create --out - 1< piped", "Bad file descriptor"),
        ("$S backup create --out /dev/fd/12", "cannot write /dev/fd/12"),
        ("$S backup create -f --out kit", "kit is a directory"),
        ("mkfifo pipe; $S backup create -f --out pipe", "pipe is a link, a pipe or a device"),
        ("ln -s piped link; $S backup create -f --out link", "link is a link"),
    ] {
        office.expect(script, 1, error);
    }
}

#[test]
fn commands_use_pipes_and_spare_the_terminal() {
    if !has_terminal() {
        return;
    }
    let office = Office::new();
    office.expect("echo anna | $S mark kit/a.png --for-file - --out - > copy", 0, "strong");
    office.expect("$S trace --report - - < copy > page; cat page", 0, "<h1>The copy made for anna");
    office.expect(
        "export TMPDIR=/nowhere; $S backup create --out - > backup; $S backup restore - < backup",
        0,
        "1 already there",
    );
    let short =
        office.cluster.nodes[0].client.record_ids().unwrap().pop_first().unwrap().split_off(24);
    office.expect(&format!("$S records get …{short}"), 0, "anna");
    office.expect("$S records get 000000000000", 1, "404");

    let on_terminal = |line: &str| format!("script -qec \"'$S' {line}\" /dev/null");
    office.expect(
        r"printf '\033[8m' > secret; $S embed secret --no-passphrase --out a/b.png",
        0,
        "",
    );
    for line in ["embed secret --no-passphrase", "extract a/b.png", "mark kit/a.png --for bob"] {
        office.expect(&on_terminal(&format!("{line} --out -")), 1, "would go to the terminal");
    }
    let forget = on_terminal("records forget --for anna");
    office.expect(&format!("echo n | {forget}"), 1, "nothing was erased");
    office.expect("echo y | $S records forget --for anna", 1, "needs --yes");
    office.expect("$S records list --for anna", 0, "a.png");
    assert_eq!(office.records(), 1);
}

#[test]
fn node_reads_lists_and_writes_reports() {
    let office = Office::new();
    let client = &office.cluster.nodes[0].client;
    let read = |list: &[u8]| client.form("/api/recipients", &[], &[("list", list)]).unwrap();
    let long: String = (0..1000).map(|number| format!("Weber, Tom {number}\n")).collect();
    assert_eq!(read(long.as_bytes()).ok::<RecipientList>().recipients.len(), 1000);
    let rejected = read(b"ida\nanna;bob");
    assert!(rejected.status == 400 && rejected.text().contains("line 2"), "{}", rejected.text());

    let copy = crate::support::steps::crop(&crate::support::steps::mark(client, "anna"));
    let page =
        client.form("/api/v1/report", &[], &[("file", &copy), ("original", default_cover())]);
    let page = String::from_utf8(page.unwrap().body).unwrap();
    assert!(
        page.contains("<h1>Has the watermark of the copy made for anna")
            && page.contains("The original of image 1")
    );
}

#[test]
fn files_with_names_are_private_and_a_report_has_only_the_named_recipient() {
    let office = Office::new();
    let script = format!(
        "umask 022; printf 'Ida\\nWhistler\\n' > list; {MARK}
         (cat new/out/Ida/a.png; echo) > leak.png; $S trace leak.png --report r.html
         $S backup create --out b.jsonl; stat -c %a new/out/manifest.csv r.html b.jsonl"
    );
    let text = office.expect(&script, 0, "600\n600\n600\n");
    assert!(text.contains("leak.png: has the watermark of the copy made for Ida\n"), "{text}");
    assert!(!text.contains("1 in 1"), "{text}");
    let report = office.expect("cat r.html", 0, "less than 1 in 1,000,000,000");
    assert!(!report.contains("Whistler"));
}

#[test]
fn killed_backup_leaves_no_draft() {
    if !stegcluster_fixtures::has_tools(&["prlimit"]) {
        return;
    }
    let office = Office::new();
    office.expect(&format!("echo Annabelle > list; {MARK}; mkdir backups"), 0, "");
    // The kernel kills the command when it has written a part of the backup.
    let backup = "! prlimit --fsize=200 --core=0 $S backup create --out backups/b.jsonl >/dev/null";
    office.expect(backup, 0, "");
    assert_eq!(office.expect("ls -A backups", 0, ""), "");
}
