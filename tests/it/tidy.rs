//! Lints the source tree: module layering, where each crate may be used, file length, test layout
//! and orphaned files.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::lexer::{Token, TokenKind, tokens, without_tests};

/// The main modules, lowest layer first. A module may import only from lower layers. Modules of the
/// first layer may import each other.
const LAYERS: &[&[&str]] = &[
    &["api", "clock", "ident", "limits", "observe", "record", "sim", "view"],
    &["auth", "imaging", "rt"],
    &["config", "datadir", "net", "plot", "pool", "steganalysis", "stego", "store", "watermark"],
    &["client", "ledger", "peer"],
    &["detector", "fleet", "load", "solo"],
    &["drill", "raft"],
    &["bootstrap", "submit"],
    &["service"],
    &["http"],
    &["node"],
    &["cli"],
];

/// The directory of the module `sim`. It is compiled into the library only for simulations.
const SIM: &str = "tests/sim/machine/";

/// Directories that only group main modules.
const GROUPS: [&str; 3] = ["consensus", "host", "tools"];

/// The modules of the server. They must not import `tools`, although it is in a lower layer.
const SERVER: [&str; 3] = ["http", "node", "service"];

/// The paths that may use each crate. Confining a crate keeps it easy to replace.
const CRATES: &[(&str, &[&str])] = &[
    ("anyhow", &["src/cli/"]),
    ("argon2", &["src/stego/"]),
    ("chacha20poly1305", &["src/stego/", "src/auth/watermark_key.rs"]),
    ("clap", &["src/cli/"]),
    ("clap_complete", &["src/cli/reference.rs"]),
    ("clap_mangen", &["src/cli/reference.rs"]),
    ("gif", &["src/imaging/codecs/"]),
    ("heifer_hevc_dec", &["src/imaging/codecs/"]),
    ("heifer_isobmff", &["src/imaging/codecs/"]),
    ("image", &["src/imaging/"]),
    ("image_webp", &["src/imaging/codecs/"]),
    ("indicatif", &["src/cli/"]),
    ("jxl_oxide", &["src/imaging/codecs/"]),
    ("moxcms", &["src/imaging/colour.rs"]),
    ("multer", &["src/http/"]),
    ("nalgebra", &["src/watermark/"]),
    ("openraft", &["src/consensus/raft/"]),
    ("openraft_rt_tokio", &["src/consensus/raft/"]),
    ("plotters", &["src/tools/plot.rs"]),
    ("pulp", &["src/imaging/simd.rs", "src/stego/"]),
    ("prometheus", &["src/node/status.rs", "src/observe/"]),
    // Simulated code must draw its random numbers from the seed.
    ("rand", &["src/consensus/raft/sim_runtime.rs", "src/tools/"]),
    ("rcgen", &["src/auth/"]),
    ("re_rav1d", &["src/imaging/codecs/"]),
    ("realfft", &["src/watermark/"]),
    ("rocksdb", &["src/host/store/rocks.rs"]),
    ("roxmltree", &["src/imaging/metadata/xmp.rs"]),
    ("rustfft", &["src/watermark/"]),
    ("rustls", &["src/host/net/handshake.rs", "src/auth/"]),
    ("serde_yaml", &["src/config/"]),
    ("snow", &["src/auth/secret.rs"]),
    ("tiff", &["src/imaging/codecs/"]),
    ("tokio_rustls", &["src/host/net/handshake.rs"]),
    ("tracing_subscriber", &["src/observe/log.rs"]),
    ("ureq", &["src/tools/client/"]),
    ("warp", &["src/http/"]),
    ("webp", &["src/imaging/lossy.rs"]),
    ("x509_parser", &["src/auth/certificates.rs"]),
    ("zune_jpeg", &["src/imaging/codecs/"]),
];

/// Wall-clock APIs, which the `MONOTONIC_ONLY` modules must not use. Leader election must not
/// depend on a clock that can jump.
const WALL_CLOCK: [&str; 3] = ["unix_ms", "SystemTime", "UNIX_EPOCH"];
const MONOTONIC_ONLY: [&str; 9] =
    ["bootstrap", "detector", "ledger", "net", "peer", "raft", "rt", "store", "submit"];

/// Maximum number of lines per file, excluding tests.
const LINES_MAX: usize = 600;

/// Macros that mark unfinished work.
const UNFINISHED: [&str; 3] = ["todo", "unimplemented", "dbg"];

#[test]
fn the_tree_is_tidy() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = rust_files(root);
    let mut problems = Vec::new();
    for file in &files {
        let text = fs::read_to_string(root.join(file)).unwrap();
        problems.extend(check_file(file, &text));
    }
    problems.extend(orphans(root, &files));
    problems.extend(missing_modules(&files));
    assert!(problems.is_empty(), "\n{}\n", problems.join("\n"));
}

/// Returns the path of every source file, relative to the root.
pub fn rust_files(root: &Path) -> BTreeSet<String> {
    let mut files = BTreeSet::new();
    let mut dirs: Vec<PathBuf> = ["src", "tests", "benches"].map(|name| root.join(name)).into();
    while let Some(dir) = dirs.pop() {
        for entry in fs::read_dir(&dir).into_iter().flatten() {
            let path = entry.unwrap().path();
            if path.is_dir() {
                dirs.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                let relative = path.strip_prefix(root).unwrap();
                files.insert(relative.to_str().unwrap().replace('\\', "/"));
            }
        }
    }
    files
}

/// Returns the rule violations in one file.
fn check_file(file: &str, text: &str) -> Vec<String> {
    let mut problems = Vec::new();
    if !text.starts_with("//!") {
        problems.push(format!("{file}: must begin with a //! comment that says what it is for"));
    }
    if file.ends_with("_tests.rs") {
        problems.push(format!("{file}: unit tests belong inline or in tests.rs"));
    }
    if let Some(word) = tokens(text).iter().find(|token| !in_library(file) && sleeps(token)) {
        problems.push(format!("{file}:{}: a test sleeps; wait for a condition", word.line));
    }
    if !in_library(file) || is_test_file(file) {
        return problems;
    }
    let (tokens, lines) = without_tests(text);
    if lines > LINES_MAX {
        problems.push(format!("{file}: {lines} lines without tests, {LINES_MAX} are allowed"));
    }
    problems.extend(imports(file, &tokens));
    problems.extend(crates(file, &tokens));
    problems.extend(wall_clock(file, &tokens));
    for pair in tokens.windows(2) {
        if pair[1].is('!') && pair[0].word().is_some_and(|word| UNFINISHED.contains(&word)) {
            let (word, line) = (pair[0].word().unwrap_or_default(), pair[0].line);
            problems.push(format!("{file}:{line}: {word}! is unfinished work"));
        }
    }
    problems
}

fn in_library(file: &str) -> bool {
    file.starts_with("src/") || file.starts_with(SIM)
}

fn sleeps(token: &Token) -> bool {
    token.word() == Some("sleep")
}

/// Returns true if the file's name shows that it is compiled only for tests.
pub fn is_test_file(file: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or(file);
    ["tests.rs", "testing.rs"].contains(&name) || file.contains("/tests/")
}

/// Returns the module of a file in `src/`, or `None` for `lib.rs` and `main.rs`.
fn module_of(file: &str) -> Option<&str> {
    if file.starts_with(SIM) {
        return Some("sim");
    }
    let mut parts = file.strip_prefix("src/")?.split('/');
    let module = parts.find(|part| !GROUPS.contains(part))?;
    let module = module.strip_suffix(".rs").unwrap_or(module);
    (!["lib", "main", "mod"].contains(&module)).then_some(module)
}

fn layer_of(module: &str) -> Option<usize> {
    LAYERS.iter().position(|modules| modules.contains(&module))
}

/// Returns the imports from modules that are not in a lower layer.
fn imports(file: &str, tokens: &[Token]) -> Vec<String> {
    let Some(module) = module_of(file) else { return Vec::new() };
    let Some(layer) = layer_of(module) else {
        return vec![format!("{file}: module {module} is not in the table of layers")];
    };
    let mut problems = Vec::new();
    // A chain of `depth` times `super` is equivalent to `crate`.
    let depth = file.trim_end_matches("/mod.rs").matches('/').count();
    for (at, token) in tokens.iter().enumerate() {
        let path = tokens[..=at].iter().rev().step_by(2);
        let supers = path.take_while(|token| token.word() == Some("super")).count();
        let is_root = (token.word() == Some("crate") || supers == depth)
            && tokens.get(at + 1).is_some_and(|next| next.kind == TokenKind::PathSep);
        if !is_root {
            continue;
        }
        if SERVER.contains(&module) && tokens.get(at + 2).and_then(Token::word) == Some("tools") {
            problems.push(format!("{file}:{}: {module} must not import tools", token.line));
        }
        for named in first_names(&tokens[at + 2..]) {
            let allowed = match layer_of(named) {
                _ if named == module => true,
                Some(0) if layer == 0 => true,
                Some(other) => other < layer,
                // In an inline module, `super` may lead to an item of the same file.
                None => supers > 0,
            };
            if !allowed {
                let line = token.line;
                problems.push(format!("{file}:{line}: {module} must not import {named}"));
            }
        }
    }
    problems
}

/// Returns the modules after `crate::`: a single one, or all in a group in braces.
fn first_names(tokens: &[Token]) -> Vec<&str> {
    let is_group = tokens.first().and_then(Token::word).is_some_and(|word| GROUPS.contains(&word));
    let tokens = if is_group { tokens.get(2..).unwrap_or_default() } else { tokens };
    match tokens.first() {
        Some(first) if first.is('{') => {}
        Some(first) => return first.word().into_iter().collect(),
        None => return Vec::new(),
    }
    let mut names = Vec::new();
    let mut depth = 0;
    let mut at_start = false;
    for token in tokens {
        match &token.kind {
            TokenKind::Punct('{') => depth += 1,
            TokenKind::Punct('}') => depth -= 1,
            TokenKind::Word(word) if at_start && depth == 1 => names.push(word.as_str()),
            TokenKind::Word(_) | TokenKind::Str(_) | TokenKind::PathSep | TokenKind::Punct(_) => {}
        }
        if depth == 0 {
            break;
        }
        at_start = depth == 1 && (token.is('{') || token.is(','));
    }
    names
}

/// Reports uses of a crate outside the paths that [`CRATES`] allows.
fn crates(file: &str, tokens: &[Token]) -> Vec<String> {
    let mut problems = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Some(word) = token.word() else { continue };
        let Some((name, allowed)) = CRATES.iter().find(|(name, _)| *name == word) else { continue };
        let inside = at > 0 && tokens[at - 1].kind == TokenKind::PathSep;
        let follows = tokens.get(at + 1);
        let is_path = follows.is_some_and(|next| next.kind == TokenKind::PathSep);
        let is_use = at > 0 && tokens[at - 1].word() == Some("use");
        if !inside && (is_path || is_use) && !allowed.iter().any(|prefix| file.starts_with(prefix))
        {
            let line = token.line;
            problems.push(format!("{file}:{line}: only {} may name {name}", allowed.join(" and ")));
        }
    }
    problems
}

fn wall_clock(file: &str, tokens: &[Token]) -> Vec<String> {
    let Some(module) = module_of(file).filter(|module| MONOTONIC_ONLY.contains(module)) else {
        return Vec::new();
    };
    let named = tokens.iter().filter_map(|token| Some((token.word()?, token.line)));
    let named = named.filter(|(word, _)| WALL_CLOCK.contains(word));
    named.map(|(word, line)| format!("{file}:{line}: {module} must not use {word}")).collect()
}

/// Reports files that are never compiled, because no `mod` declaration reaches them.
fn orphans(root: &Path, files: &BTreeSet<String>) -> Vec<String> {
    let mut reached = BTreeSet::new();
    let is_root = |file: &str| {
        ["src/lib.rs", "src/main.rs"].contains(&file)
            || file.starts_with("benches/")
            || (file.starts_with("tests/") && file.split('/').count() == 2)
            || (file.starts_with("tests/") && file.ends_with("/main.rs"))
    };
    let mut pending: Vec<String> = files.iter().filter(|file| is_root(file)).cloned().collect();
    while let Some(file) = pending.pop() {
        if !reached.insert(file.clone()) {
            continue;
        }
        let text = fs::read_to_string(root.join(&file)).unwrap_or_default();
        pending.extend(children(&file, &text).into_iter().filter(|child| files.contains(child)));
    }
    let orphans = files.difference(&reached);
    orphans.map(|file| format!("{file}: no mod declaration reaches it")).collect()
}

/// Returns the candidate paths of the modules that a file declares.
fn children(file: &str, text: &str) -> Vec<String> {
    let (dir, name) = file.rsplit_once('/').unwrap_or(("", file));
    let own = match name {
        "mod.rs" | "lib.rs" | "main.rs" => dir.to_owned(),
        _ => file.trim_end_matches(".rs").to_owned(),
    };
    let tokens = tokens(text);
    let mut children = Vec::new();
    for window in tokens.windows(3) {
        let [first, second, third] = window else { continue };
        match (first.word(), second.word(), &third.kind) {
            (Some("mod"), Some(name), TokenKind::Punct(';')) => {
                children.push(format!("{own}/{name}.rs"));
                children.push(format!("{own}/{name}/mod.rs"));
            }
            // The path in `#[path = "..."]` is relative to the file's own directory.
            (Some("path"), None, TokenKind::Str(path)) if second.is('=') => {
                children.push(normalize(&format!("{dir}/{path}")));
            }
            _ => {}
        }
    }
    children
}

/// Resolves `..` in a path.
fn normalize(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        if part == ".." {
            parts.pop();
        } else {
            parts.push(part);
        }
    }
    parts.join("/")
}

fn missing_modules(files: &BTreeSet<String>) -> Vec<String> {
    let found: BTreeSet<&str> = files.iter().filter_map(|file| module_of(file)).collect();
    let listed = LAYERS.iter().flat_map(|modules| modules.iter());
    let missing = listed.filter(|module| !found.contains(**module));
    missing.map(|module| format!("module {module} is in the table, but not in src")).collect()
}

/// Breaks each rule once, to show that the checks work.
#[test]
fn each_rule_finds_a_violation() {
    let head = "//! A head.\n";
    let table: &[(&str, &str, &str)] = &[
        (
            "src/stego/a.rs",
            "use crate::consensus::raft::X;",
            "src/stego/a.rs:2: stego must not import raft",
        ),
        (
            "src/consensus/raft/a.rs",
            "use crate::{ident::X, http::{a, node}};",
            "raft must not import http",
        ),
        (
            "src/consensus/detector/mod.rs",
            "fn a() { crate::consensus::raft::b() }",
            "detector must not import raft",
        ),
        ("src/http/mod.rs", "use crate::node::X;", "http must not import node"),
        ("src/http/mod.rs", "use crate::tools::client::X;", "http must not import tools"),
        ("src/garage/mod.rs", "", "module garage is not in the table"),
        ("src/pool.rs", "use crate::garage::X;", "pool must not import garage"),
        (
            "src/http/mod.rs",
            "use openraft::Raft;",
            "http/mod.rs:2: only src/consensus/raft/ may name openraft",
        ),
        (
            "src/host/store/mod.rs",
            "fn a(db: rocksdb::DB) {}",
            "only src/host/store/rocks.rs may name rocksdb",
        ),
        ("src/tools/load/mod.rs", "use anyhow::Context;", "only src/cli/ may name anyhow"),
        ("src/node/mod.rs", "use multer;", "only src/http/ may name multer"),
        (
            "src/consensus/raft/a.rs",
            "fn a() -> u64 { crate::clock::unix_ms() }",
            "src/consensus/raft/a.rs:2: raft must not use unix_ms",
        ),
        ("src/http/a_tests.rs", "", "unit tests belong inline or in tests.rs"),
        ("src/pool.rs", "fn a() { todo!() }", "src/pool.rs:2: todo! is unfinished work"),
        ("src/pool.rs", "fn a() {\n dbg!(1); }", "src/pool.rs:3: dbg! is unfinished work"),
        ("tests/it/a.rs", "fn a() { std::thread::sleep(d) }", "tests/it/a.rs:2: a test sleeps"),
    ];
    for (file, source, expected) in table {
        let problems = check_file(file, &format!("{head}{source}\n"));
        assert!(
            problems.iter().any(|problem| problem.contains(expected)),
            "{source}: {problems:?}"
        );
        assert_eq!(problems.len(), 1, "{source}: {problems:?}");
    }
    let headless = check_file("src/pool.rs", "use std::fs;\n");
    assert!(headless[0].contains("must begin with a //!"), "{headless:?}");
    let long = format!("{head}{}", "fn a() {}\n".repeat(LINES_MAX));
    assert!(check_file("src/pool.rs", &long)[0].contains("601 lines"));
}

#[test]
fn image_modules_build_on_imaging_and_never_import_each_other() {
    let modules = ["imaging", "steganalysis", "stego", "watermark"];
    for module in modules {
        for other in modules {
            for root in ["crate", "super::super"] {
                let source = format!("//! A head.\nuse {root}::{other}::X;\n");
                let problems = check_file(&format!("src/{module}/a.rs"), &source);
                let is_allowed = other == module || other == "imaging";
                assert_eq!(problems.is_empty(), is_allowed, "{module}: {source}");
            }
        }
    }
}

#[test]
fn valid_source_passes() {
    let head = "//! A head, which may speak of crate::node.\n";
    let table = [
        ("src/consensus/raft/a.rs", "use crate::consensus::detector::X; use openraft::Raft;"),
        ("src/record.rs", "use crate::ident::X;"),
        ("src/service/a.rs", "fn a() -> u64 { crate::clock::unix_ms() }"),
        ("src/consensus/raft/a.rs", "fn a() { crate::clock::now(); }"),
        (
            "src/http/mod.rs",
            "use crate::http::X; // crate::node::Y\nconst A: &str = \"crate::node\";",
        ),
        ("src/stego/a.rs", "#[cfg(test)]\nmod tests { use crate::node::X; fn a() { todo!() } }"),
        (
            "src/service/mod.rs",
            "use crate::limits; fn image(image: u8) {} fn a() { self::image(1) }",
        ),
    ];
    for (file, source) in table {
        let problems = check_file(file, &format!("{head}{source}\n"));
        assert!(problems.is_empty(), "{source}: {problems:?}");
    }
    let lines = format!("{head}#[cfg(test)]\nmod t {{\n{}}}\n", "fn a() {}\n".repeat(LINES_MAX));
    assert!(check_file("src/pool.rs", &lines).is_empty());
}

#[test]
fn module_paths_resolve_like_rustc() {
    let found = children("src/a/b.rs", "mod c;\n#[path = \"../d.rs\"]\nmod e;\nmod f { }");
    assert!(found.contains(&"src/a/b/c.rs".to_owned()) && found.contains(&"src/d.rs".to_owned()));
    assert!(!found.iter().any(|file| file.contains("/f")), "{found:?}");
    let found = children("src/a/mod.rs", "pub mod c;");
    assert_eq!(found, ["src/a/c.rs", "src/a/c/mod.rs"]);
}
