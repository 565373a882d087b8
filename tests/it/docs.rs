//! Checks the documentation against the code: each `stegcluster` command parses, and each link,
//! heading, metric and variable exists. Also checks the commands, metrics and variables in
//! `packaging`.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::error::ErrorKind;
use pulldown_cmark::{CodeBlockKind, Event, Options, Parser, Tag};
use stegcluster::reference;
use stegcluster_api::record::{Erasure, Record, Watermark};
use stegcluster_config::TimingPreset;
use utoipa::PartialSchema as _;

use crate::pages::{Block, blocks};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

/// Returns all files under `dir` with one of these extensions, skipping build output.
pub(crate) fn files(dir: &str, extensions: &[&str]) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut dirs = vec![root().join(dir)];
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(dir).unwrap() {
            let path = entry.unwrap().path();
            let name = path.file_name().unwrap().to_str().unwrap();
            if path.is_dir() {
                if !name.starts_with('.') && !["target", "node_modules"].contains(&name) {
                    dirs.push(path);
                }
            } else if extensions.iter().any(|extension| name.ends_with(extension)) {
                found.push(path);
            }
        }
    }
    found.sort();
    found
}

fn pages() -> Vec<(PathBuf, String)> {
    let pages = files(".", &[".md"]).into_iter();
    pages.map(|path| (path.clone(), fs::read_to_string(path).unwrap())).collect()
}

pub(crate) fn name(path: &Path) -> String {
    path.strip_prefix(root()).unwrap().display().to_string()
}

fn parse(page: &str) -> Parser<'_> {
    Parser::new_ext(page, Options::ENABLE_TABLES)
}

/// Returns the inline code spans.
fn spans(page: &str) -> Vec<String> {
    let span = |event| match event {
        Event::Code(code) => Some(code.into_string()),
        _ => None,
    };
    parse(page).filter_map(span).collect()
}

/// Returns the Markdown source of each element that `is_wanted`.
fn sources(page: &str, is_wanted: fn(&Tag<'_>) -> bool) -> impl Iterator<Item = &str> {
    parse(page).into_offset_iter().filter_map(move |(event, range)| match event {
        Event::Start(tag) if is_wanted(&tag) => Some(&page[range]),
        _ => None,
    })
}

// --- links ---------------------------------------------------------------

/// Returns the targets of links and images.
fn links(page: &str) -> impl Iterator<Item = String> {
    parse(page).filter_map(|event| match event {
        Event::Start(Tag::Link { dest_url, .. } | Tag::Image { dest_url, .. }) => {
            Some(dest_url.into_string())
        }
        _ => None,
    })
}

/// Returns the anchors that GitHub creates for a page's headings.
fn anchors(page: &str) -> Vec<String> {
    let mut seen: BTreeMap<String, usize> = BTreeMap::new();
    let headings = sources(page, |tag| matches!(tag, Tag::Heading { .. }));
    headings
        .map(|line| {
            let text = line.trim_start_matches('#').trim().to_lowercase();
            let kept = text.chars().filter(|c| c.is_alphanumeric() || " -_".contains(*c));
            let anchor: String = kept.map(|c| if c == ' ' { '-' } else { c }).collect();
            let count = seen.entry(anchor.clone()).or_default();
            *count += 1;
            if *count == 1 { anchor } else { format!("{anchor}-{}", *count - 1) }
        })
        .collect()
}

#[test]
fn every_link_resolves() {
    let mut broken = Vec::new();
    let mut checked = 0;
    for (path, page) in pages() {
        for link in links(&page) {
            if link.contains("://") || link.starts_with("mailto:") {
                continue;
            }
            checked += 1;
            let (file, anchor) = link.split_once('#').unwrap_or((&link, ""));
            let to =
                if file.is_empty() { path.clone() } else { path.with_file_name("").join(file) };
            if !to.exists() {
                broken.push(format!("{}: {link}: there is no such file", name(&path)));
            } else if !anchor.is_empty() {
                let anchors = anchors(&fs::read_to_string(&to).unwrap());
                if !anchors.iter().any(|own| own == anchor) {
                    broken.push(format!("{}: {link}: the page has only {anchors:?}", name(&path)));
                }
            }
        }
    }
    assert!(broken.is_empty(), "\n{}", broken.join("\n"));
    assert!(checked > 40, "only {checked} links were found");
}

// --- commands ------------------------------------------------------------

/// Splits a line of shell into simple commands, each as a list of words. Replaces `variables`.
fn commands(line: &str, variables: &BTreeMap<String, String>) -> Vec<Vec<String>> {
    let mut commands = vec![Vec::new()];
    let mut word: Option<String> = None;
    let mut rest = line.chars().peekable();
    let mut quote = None;
    while let Some(next) = rest.next() {
        match (quote, next) {
            (Some(open), _) if next == open => quote = None,
            (None, '\'' | '"') => {
                quote = Some(next);
                word.get_or_insert_default();
            }
            (None, '#') if word.is_none() => break,
            (None | Some('"'), '$') if rest.peek().is_some_and(|c| c.is_alphabetic()) => {
                let mut variable = String::new();
                while let Some(c) = rest.next_if(|c| c.is_alphanumeric() || *c == '_') {
                    variable.push(c);
                }
                let value = variables.get(&variable).map_or("x", String::as_str);
                word.get_or_insert_default().push_str(value);
            }
            (None, '|' | ';' | '&' | '(' | ')') => {
                commands.last_mut().unwrap().extend(word.take());
                commands.push(Vec::new());
            }
            (None, '<' | '>') => {
                // In `2>file`, the number belongs to the redirection, and the next word is a file.
                word.take_if(|word| word.chars().all(|c| c.is_ascii_digit()));
                commands.last_mut().unwrap().extend(word.take());
                while rest.next_if(|c| " >&".contains(*c)).is_some() {}
                while rest.next_if(|c| !" |;&)".contains(*c)).is_some() {}
            }
            (None, ' ') => commands.last_mut().unwrap().extend(word.take()),
            _ => word.get_or_insert_default().push(next),
        }
    }
    commands.last_mut().unwrap().extend(word);
    commands.retain(|command| !command.is_empty());
    commands
}

/// Returns the shell commands in a block, without the text of here-documents. In an `sh` block
/// every line is a command, in other blocks only the lines after a `$` prompt.
fn shell(block: &Block) -> Vec<String> {
    let text = block.text.replace("\\\n", " ");
    let all = block.language == "sh";
    let mut heredoc = None;
    let mut lines = Vec::new();
    for line in text.lines() {
        if heredoc.as_deref() == Some(line) {
            heredoc = None;
        } else if heredoc.is_none() {
            let line = if all { Some(line) } else { line.strip_prefix("$ ") };
            let Some(line) = line else { continue };
            heredoc = line.split_once("<<").map(|(_, end)| end.trim_matches('\'').to_owned());
            lines.push(line.to_owned());
        }
    }
    lines
}

/// Returns clap's error for `args`, if any. Inline mentions may omit required arguments.
fn parse_error(args: &[String], is_inline: bool) -> Option<String> {
    // In the documentation, N stands for any number.
    let number = |word: &'_ String| if word == "N" { "1".to_owned() } else { word.clone() };
    let words = std::iter::once("stegcluster".to_owned()).chain(args.iter().map(number));
    let error = reference::public_command().try_get_matches_from(words).err()?;
    let is_allowed = match error.kind() {
        ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
        ErrorKind::MissingRequiredArgument
        | ErrorKind::MissingSubcommand
        | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => is_inline,
        // Allow `bench --rate` without its value.
        ErrorKind::InvalidValue => is_inline && error.to_string().contains("a value is required"),
        // Files named in examples do not exist here.
        ErrorKind::ValueValidation => error.to_string().contains("No such file or directory"),
        _ => false,
    };
    (!is_allowed).then(|| format!("stegcluster {}: {error}", args.join(" ")))
}

#[test]
fn every_command_in_the_pages_parses() {
    let names: Vec<String> = reference::public_command()
        .get_subcommands()
        .map(|command| command.get_name().to_owned())
        .collect();
    let (mut errors, mut checked) = (Vec::new(), 0);
    let mut check = |page: &Path, args: &[String], is_inline: bool| {
        checked += 1;
        let error = parse_error(args, is_inline);
        errors.extend(error.map(|error| format!("{}: {error}", name(page))));
    };
    for (path, page) in pages() {
        let mut variables = BTreeMap::new();
        let indented = sources(&page, |tag| *tag == Tag::CodeBlock(CodeBlockKind::Indented))
            .flat_map(str::lines);
        for line in blocks(&page).iter().flat_map(shell).chain(indented.map(str::to_owned)) {
            for mut words in commands(&line, &variables) {
                // Words like NAME=VALUE set variables.
                while let Some((variable, value)) = words.first().and_then(|w| w.split_once('=')) {
                    variables.insert(variable.to_owned(), value.to_owned());
                    words.remove(0);
                }
                if words.first().is_some_and(|word| word == "stegcluster") {
                    check(&path, &words[1..], false);
                }
            }
        }
        for span in spans(&page) {
            let Some(words) = commands(&span, &variables).into_iter().next() else { continue };
            let is_flag = |word: &String| word.starts_with("--");
            if words[0] == "stegcluster" && words.get(1).is_some_and(|word| word != "COMMAND") {
                check(&path, &words[1..], true);
            } else if names.contains(&words[0]) && words.iter().any(is_flag) {
                check(&path, &words, true);
            }
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
    assert!(checked > 60, "only {checked} commands were found");
}

#[test]
fn no_curl_asks_a_proxy_for_a_node() {
    let mut checked = 0;
    let extensions = [".md", ".sh", ".rs", ".js", ".html"];
    let scripts = ["src", "packaging", "tests/packaging"].map(|dir| files(dir, &extensions));
    for path in files(".", &[".md"]).into_iter().chain(scripts.into_iter().flatten()) {
        let text = fs::read_to_string(&path).unwrap();
        let rests = text.split("curl ").skip(1).filter_map(|rest| rest.lines().next());
        let starts = ["-", "$", "\"$", "http", "localhost", "10.", "127."];
        for call in rests.filter(|rest| starts.iter().any(|start| rest.starts_with(start))) {
            checked += 1;
            // The line of `members invite --install` must be short, and has an empty `-x` instead.
            let is_direct = call.contains("noproxy '*'") || call.contains("x \"\"");
            let is_download = call.contains("https://sh.rustup.rs");
            assert!(is_direct || is_download, "{}: curl {call}", name(&path));
        }
    }
    assert!(checked > 10, "only {checked} calls were found");
}

/// `tests/cluster/manual/guide.rs` runs `sh` blocks by their tags, and would skip a mistyped one.
#[test]
fn runnable_blocks_have_valid_tags() {
    let machines = ["n1", "n2", "n3", "all"];
    let modes = ["stays", "until", "beside", "diagnoses", "stops", "pastes"];
    for (path, page) in pages() {
        for block in blocks(&page).iter().filter(|block| block.language == "sh") {
            let location = format!("{} line {}", name(&path), block.line);
            let known = |word: &String| [&machines[..], &modes].concat().contains(&word.as_str());
            assert!(block.words.iter().all(known), "{location}: {:?}", block.words);
            let has_machine = machines.iter().any(|machine| block.is(machine));
            assert!(block.words.is_empty() || has_machine, "{location}: it names no machine");
        }
    }
}

#[test]
fn every_command_in_packaging_parses() {
    let read = |file: &str| fs::read_to_string(root().join("packaging").join(file)).unwrap();
    let mut found = Vec::new();
    let unit = read("systemd/stegcluster@.service").replace("%i", "n1");
    found.extend(
        unit.lines().filter_map(|line| line.strip_prefix("ExecStart=/usr/bin/stegcluster")),
    );
    let list = |text: &str| text.replace(['[', ']', '"', ','], " ");
    let dockerfile = read("docker/Dockerfile");
    let image: Vec<_> =
        dockerfile.lines().filter_map(|line| line.strip_prefix("CMD ")).map(list).collect();
    let compose = read("docker/compose.yaml");
    let services: Vec<_> = compose
        .lines()
        .filter_map(|line| line.trim().strip_prefix("command: "))
        .map(list)
        .collect();
    found.extend(image.iter().chain(&services).map(String::as_str));
    assert_eq!(found.len(), 5, "{found:?}");
    for command in found {
        let words: Vec<_> = command.split_whitespace().map(str::to_owned).collect();
        assert_eq!(parse_error(&words, false), None);
    }
}

// --- names ---------------------------------------------------------------

/// Returns the words in `text` that start with `prefix`.
fn words_with<'a>(text: &'a str, prefix: &str, is_word_char: fn(char) -> bool) -> Vec<&'a str> {
    let starts = text.match_indices(prefix).map(|(start, _)| &text[start..]);
    let word = |rest: &'a str| rest.split(|c| !is_word_char(c)).next().unwrap_or_default();
    starts.map(word).filter(|word| word.len() > prefix.len()).collect()
}

#[test]
fn every_metric_that_is_named_exists() {
    let table = fs::read_to_string(root().join("src/cluster/observe/metrics.rs")).unwrap();
    let exists = |metric: &str| {
        let suffixes = ["", "_bucket", "_sum", "_count"];
        suffixes.iter().filter_map(|end| metric.strip_suffix(end)).any(|metric| {
            let bare = metric.strip_prefix("stegcluster_").unwrap();
            table.contains(&format!("    {bare}: "))
        })
    };
    let mut unknown = Vec::new();
    let mut checked = 0;
    let dashboards = files("packaging", &[".json", ".yml"]);
    let texts =
        dashboards.into_iter().map(|path| (path.clone(), fs::read_to_string(path).unwrap()));
    for (path, text) in texts.chain(pages()) {
        let metrics = words_with(&text, "stegcluster_", |c| c.is_ascii_alphanumeric() || c == '_');
        // Skip file names such as stegcluster_0.1.0-1_amd64.deb.
        for metric in metrics.iter().filter(|word| word.as_bytes()[12].is_ascii_lowercase()) {
            // A library's README names its crate.
            let library = root().join("src").join(&metric["stegcluster_".len()..]);
            if library.join("lib.rs").exists() {
                continue;
            }
            checked += 1;
            if !exists(metric) {
                unknown.push(format!("{}: {metric}", name(&path)));
            }
        }
    }
    assert!(unknown.is_empty(), "\n{}", unknown.join("\n"));
    assert!(checked > 50, "only {checked} metrics were found");
}

#[test]
fn every_variable_that_is_named_exists() {
    let manual = files("man", &[".1"]);
    let code =
        ["src", "tests", "benches", ".ci"].map(|dir| files(dir, &[".rs", ".py", "run", ".sh"]));
    let sources = manual.into_iter().chain(code.into_iter().flatten());
    let known: String = sources.map(|path| fs::read_to_string(path).unwrap()).collect();
    // roff writes a hyphen as \-.
    let known = known.replace('\\', "") + &fs::read_to_string(root().join("Makefile")).unwrap();
    for (path, page) in pages() {
        let is_word_char = |c: char| c.is_ascii_uppercase() || c == '_';
        for variable in words_with(&page, "STEGCLUSTER_", is_word_char) {
            assert!(known.contains(variable), "{}: no code reads {variable}", name(&path));
        }
    }
}

/// The page promises that a record holds nothing but these fields.
#[test]
fn security_page_lists_every_field_of_a_record() {
    let page = fs::read_to_string(root().join("SECURITY.md")).unwrap();
    let section = page.split("\n## ").find(|it| it.starts_with("What a record holds")).unwrap();
    let listed = spans(section);
    for schema in [Record::schema(), Watermark::schema(), Erasure::schema()] {
        let schema = serde_json::to_value(schema).unwrap();
        for field in schema["properties"].as_object().unwrap().keys() {
            assert!(listed.contains(field), "SECURITY.md does not list `{field}`");
        }
    }
}

#[test]
fn package_version_matches_the_crate() {
    let changes = fs::read_to_string(root().join("packaging/debian/changelog")).unwrap();
    let first = changes.lines().next().unwrap();
    let expected = concat!("stegcluster (", env!("CARGO_PKG_VERSION"), "-1) ");
    assert!(
        first.starts_with(expected),
        "packaging/debian/changelog begins {first:?}, not {expected:?}"
    );
}

#[test]
fn shell_lines_are_split_into_commands() {
    let variables = BTreeMap::from([("nodes".to_owned(), "a,b".to_owned())]);
    let table: &[(&str, &[&[&str]])] = &[
        ("a --b 'c d' | e > f 2>&1", &[&["a", "--b", "c d"], &["e"]]),
        ("a $nodes \"$nodes\" $other # not this", &[&["a", "a,b", "a,b", "x"]]),
        ("A=1 b && c; d &", &[&["A=1", "b"], &["c"], &["d"]]),
        ("a '<0.1%' < in", &[&["a", "<0.1%"]]),
    ];
    for (line, expected) in table {
        assert_eq!(commands(line, &variables), *expected, "{line}");
    }
    assert!(parse_error(&["serve".into(), "--nonsense".into()], true).is_some());
    assert!(parse_error(&["nonsense".into()], true).is_some());
    assert!(parse_error(&["bench".into(), "--clients".into(), "many".into()], true).is_some());
    assert_eq!(anchors("# A `b`, c?\n## D\n# D\n```\n# e\n```\n"), ["a-b-c", "d", "d-1"]);
}

#[test]
fn protocol_page_lists_exactly_the_routes_between_nodes() {
    let mut in_code = BTreeSet::new();
    let dirs = ["src/cluster", "src/server/node", "src/server/references", "src/server/service"];
    for file in dirs.iter().flat_map(|dir| files(dir, &[".rs"])) {
        let code = fs::read_to_string(file).unwrap();
        let constants = code.split(": &str = \"/").skip(1);
        in_code.extend(constants.map(|rest| format!("/{}", rest.split('"').next().unwrap())));
    }
    let page = fs::read_to_string(root().join("docs/protocol.md")).unwrap();
    let rows = page.lines().filter_map(|line| line.strip_prefix("| `/"));
    let in_table: BTreeSet<String> =
        rows.map(|row| format!("/{}", row.split('`').next().unwrap())).collect();
    assert_eq!(in_table, in_code);
}

/// `rate` needs two samples, and Prometheus takes one a minute by default. Grafana makes
/// `$__rate_interval` four times a query's least step.
#[test]
fn grafana_ranges_hold_two_samples_at_the_default_scrape_interval() {
    let dashboard = fs::read(root().join("packaging/grafana/stegcluster.json")).unwrap();
    let dashboard: serde_json::Value = serde_json::from_slice(&dashboard).unwrap();
    let list = |value: &serde_json::Value| value.as_array().unwrap().clone();
    let panels = list(&dashboard["panels"]).into_iter().flat_map(|panel| list(&panel["targets"]));
    let mut ranges = 0;
    for query in panels.chain(list(&dashboard["annotations"]["list"])) {
        for range in query["expr"].as_str().unwrap().split('[').skip(1) {
            assert!(range.starts_with("$__rate_interval]"), "{query}");
            assert!(query["interval"] == "1m" || query["step"] == "1m", "{query}");
            ranges += 1;
        }
    }
    assert!(ranges >= 15, "{ranges}");
}

#[test]
fn pages_give_the_time_of_an_election_by_rafts_own_timer() {
    for (page, preset) in
        [("architecture.md", TimingPreset::Lan), ("known-issues.md", TimingPreset::Wan)]
    {
        let timings = preset.timings();
        let least_s = (timings.election_timeout_max_ms + timings.election_timeout_min_ms) / 1000;
        let time = format!("{least_s} to {} seconds", timings.fallback_election_max_ms() / 1000);
        let text = fs::read_to_string(root().join("docs").join(page)).unwrap();
        assert!(text.replace('\n', " ").contains(&time), "{page} lacks {time}");
    }
}
