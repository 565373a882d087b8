//! Lints the source tree: the layers within a crate, where a library may be used, test
//! layout, conditions written as filters, and orphaned files. `crate_graph` checks the
//! dependencies between the crates.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use crate::lexer::{Token, TokenKind, tokens, without_tests};

/// The modules of a crate, lowest layer first. A module may import only from lower layers.
type Layers = &'static [&'static [&'static str]];

/// The crates that have layers.
const LAYERS: &[(&str, Layers)] = &[
    (
        "watermark",
        &[
            &["vision", "warning"],
            &["signal", "suspect"],
            &["detect"],
            &["verify"],
            &["mark"],
            &["trace"],
        ],
    ),
    ("platform", &[&["clock", "executable", "sim"], &["observe"], &["auth", "rt"], &["net"]]),
    (
        "cluster",
        &[
            &["observe"],
            &["store", "view", "watermark_key"],
            &["ledger", "peer"],
            &["peer_status", "state"],
            &["detector", "solo"],
            &["raft"],
            &["bootstrap", "submit"],
            &["membership"],
            &["replica"],
        ],
    ),
    (
        "ops",
        &[
            &["advice"],
            &["client", "measurement"],
            &["fleet", "health", "load", "quorum"],
            &["diagnosis"],
            &["discovery", "drill"],
        ],
    ),
    ("server", &[&["rocks", "scheduler"], &["service"], &["http"], &["node"]]),
];

/// The modules that may import each other: the simulation has a clock, and controls it.
const MUTUAL_IMPORTS: [&str; 2] = ["clock", "sim"];

/// The libraries that only a part of their crate may use. This keeps them easy to replace.
const LIBRARIES: &[(&str, &[&str])] = &[
    ("chacha20poly1305", &["src/stego/", "src/cluster/watermark_key.rs"]),
    ("clap_complete", &["src/cli/reference.rs"]),
    ("clap_mangen", &["src/cli/reference.rs"]),
    ("gif", &["src/imaging/codecs/"]),
    ("heifer_hevc_dec", &["src/imaging/codecs/"]),
    ("heifer_isobmff", &["src/imaging/codecs/"]),
    ("image_webp", &["src/imaging/codecs/"]),
    ("if_addrs", &["src/platform/net/own_address.rs"]),
    ("jxl_oxide", &["src/imaging/codecs/"]),
    ("landlock", &["src/imaging/sandbox.rs"]),
    ("libc", &["src/imaging/sandbox.rs"]),
    ("moxcms", &["src/imaging/colour.rs"]),
    ("multer", &["src/server/http/"]),
    ("openraft", &["src/cluster/raft/"]),
    ("openraft_rt_tokio", &["src/cluster/raft/"]),
    ("plotters", &["src/report/plot.rs"]),
    ("prometheus", &["src/server/node/status/", "src/cluster/observe/"]),
    // Simulated code must draw its random numbers from the seed.
    ("rand", &["src/cluster/raft/sim_runtime.rs", "src/ops/"]),
    ("re_rav1d", &["src/imaging/codecs/"]),
    ("resolv_conf", &["src/platform/net/stub_resolver.rs"]),
    ("rocksdb", &["src/server/rocks/mod.rs"]),
    ("roxmltree", &["src/imaging/metadata/xmp.rs"]),
    ("rustls", &["src/platform/net/handshake.rs", "src/platform/auth/", "src/ops/client/"]),
    ("seccompiler", &["src/imaging/sandbox.rs"]),
    ("serde_yaml", &["src/config/"]),
    ("simple_dns", &["src/platform/net/stub_resolver.rs"]),
    ("snow", &["src/platform/auth/secret.rs"]),
    ("tiff", &["src/imaging/codecs/"]),
    ("tokio_rustls", &["src/platform/net/handshake.rs"]),
    ("tracing_appender", &["src/platform/observe/log_queue.rs"]),
    ("tracing_subscriber", &["src/platform/observe/log.rs"]),
    ("ureq", &["src/ops/client/"]),
    ("warp", &["src/server/http/"]),
    ("webp", &["src/imaging/lossy.rs"]),
    ("zune_jpeg", &["src/imaging/codecs/"]),
    ("zxcvbn", &["src/stego/payload/strength.rs"]),
];

/// Wall-clock APIs, which the `MONOTONIC_ONLY` modules must not use. Leader election must not
/// depend on a clock that can jump.
const WALL_CLOCK: [&str; 3] = ["unix_ms", "SystemTime", "UNIX_EPOCH"];
const MONOTONIC_ONLY: [&str; 12] = [
    "bootstrap",
    "detector",
    "ledger",
    "membership",
    "state",
    "net",
    "peer",
    "raft",
    "rocks",
    "rt",
    "store",
    "submit",
];

/// The test files that may sleep: between two polls, and to inject a pause or a slow name server.
const MAY_SLEEP: [&str; 2] = ["tests/cluster/support.rs", "tests/cluster/dns.rs"];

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
fn rust_files(root: &Path) -> BTreeSet<String> {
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
    let tokens = tokens(text);
    if !in_library(file)
        && !MAY_SLEEP.contains(&file)
        && let Some(word) = tokens.iter().find(|token| sleeps(token))
    {
        problems.push(format!("{file}:{}: a test sleeps; wait for a condition", word.line));
    }
    problems.extend(conditions_as_filters(file, &tokens));
    if !in_library(file) || is_test_file(file) {
        return problems;
    }
    let tokens = without_tests(&tokens);
    problems.extend(imports(file, &tokens));
    problems.extend(libraries(file, &tokens));
    problems.extend(wall_clock(file, &tokens));
    problems
}

fn in_library(file: &str) -> bool {
    file.starts_with("src/") && !is_target_of_its_own(file)
}

/// Returns true if the file is in a crate's `tests` or `examples` directory.
fn is_target_of_its_own(file: &str) -> bool {
    matches!(file.split('/').nth(2), Some("tests" | "examples"))
}

fn sleeps(token: &Token) -> bool {
    matches!(token.word(), Some("sleep" | "sleep_blocking"))
}

/// Returns true if the file's name shows that it is compiled only for tests.
fn is_test_file(file: &str) -> bool {
    let name = file.rsplit('/').next().unwrap_or(file);
    ["tests.rs", "testing.rs"].contains(&name) || file.contains("/tests/")
}

/// Returns the crate and the top-level module of a file in `src/`, or `None` for a crate's root.
fn module_of(file: &str) -> Option<(&str, &str)> {
    let mut parts = file.strip_prefix("src/")?.split('/');
    let krate = parts.next()?;
    let module = parts.next()?.trim_end_matches(".rs");
    (!["lib", "main", "build"].contains(&module)).then_some((krate, module))
}

/// Returns the imports from modules that are not in a lower layer.
fn imports(file: &str, tokens: &[Token]) -> Vec<String> {
    let Some((krate, module)) = module_of(file) else { return Vec::new() };
    let Some((_, layers)) = LAYERS.iter().find(|(name, _)| *name == krate) else {
        return Vec::new();
    };
    let layer_of = |module: &str| layers.iter().position(|modules| modules.contains(&module));
    let Some(layer) = layer_of(module) else {
        return vec![format!("{file}: module {module} is not in the table of layers")];
    };
    let mut problems = Vec::new();
    // A chain of `depth` times `super` is equivalent to `crate`.
    let depth = file.trim_end_matches("/mod.rs").matches('/').count() - 1;
    for (at, token) in tokens.iter().enumerate() {
        let path = tokens[..=at].iter().rev().step_by(2);
        let supers = path.take_while(|token| token.word() == Some("super")).count();
        let is_root = (token.word() == Some("crate") || supers == depth)
            && tokens.get(at + 1).is_some_and(|next| next.kind == TokenKind::PathSep);
        if !is_root {
            continue;
        }
        for named in first_names(&tokens[at + 2..]) {
            let allowed = match layer_of(named) {
                _ if named == module => true,
                _ if MUTUAL_IMPORTS.contains(&module) && MUTUAL_IMPORTS.contains(&named) => true,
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

/// Reports uses of a library outside the paths that [`LIBRARIES`] allows.
fn libraries(file: &str, tokens: &[Token]) -> Vec<String> {
    let mut problems = Vec::new();
    for (at, token) in tokens.iter().enumerate() {
        let Some(word) = token.word() else { continue };
        let Some((name, allowed)) = LIBRARIES.iter().find(|(name, _)| *name == word) else {
            continue;
        };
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
    let is_monotonic =
        |(krate, module): &(&str, &str)| *krate != "cli" && MONOTONIC_ONLY.contains(module);
    let Some((_, module)) = module_of(file).filter(is_monotonic) else {
        return Vec::new();
    };
    let named = tokens.iter().filter_map(|token| Some((token.word()?, token.line)));
    let named = named.filter(|(word, _)| WALL_CLOCK.contains(word));
    named.map(|(word, line)| format!("{file}:{line}: {module} must not use {word}")).collect()
}

/// Reports each `filter` whose closure ignores its argument.
fn conditions_as_filters(file: &str, tokens: &[Token]) -> Vec<String> {
    let mut problems = Vec::new();
    for window in tokens.windows(6) {
        let [dot, method, open, left, argument, right] = window else { continue };
        let is_filter = dot.is('.') && method.word() == Some("filter") && open.is('(');
        if is_filter && left.is('|') && argument.word() == Some("_") && right.is('|') {
            let line = method.line;
            problems.push(format!("{file}:{line}: a filter ignores its item; use if or match"));
        }
    }
    problems
}

/// Reports files that are never compiled, because no `mod` declaration reaches them.
fn orphans(root: &Path, files: &BTreeSet<String>) -> Vec<String> {
    let mut reached = BTreeSet::new();
    let is_root = |file: &str| {
        let name = file.rsplit('/').next().unwrap_or(file);
        ["lib.rs", "main.rs", "build.rs"].contains(&name)
            || file.starts_with("benches/")
            || file.contains("/examples/")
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
    // Most files declare no module, and lexing them is slow.
    if !text.lines().any(|line| line.contains("mod ") && line.contains(';')) {
        return Vec::new();
    }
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
    let found: BTreeSet<(&str, &str)> = files.iter().filter_map(|file| module_of(file)).collect();
    let mut problems = Vec::new();
    for (krate, layers) in LAYERS {
        for module in layers.concat() {
            if !found.contains(&(krate, module)) {
                problems.push(format!("module {module} is in the table, but not in src/{krate}"));
            }
        }
    }
    problems
}

/// Breaks each rule once, to show that the checks work.
#[test]
fn each_rule_finds_a_violation() {
    let head = "//! A head.\n";
    let table: &[(&str, &str, &str)] = &[
        (
            "src/cluster/peer/a.rs",
            "use crate::raft::X;",
            "src/cluster/peer/a.rs:2: peer must not import raft",
        ),
        (
            "src/cluster/raft/a.rs",
            "use crate::{store::X, replica::{a, submit}};",
            "raft must not import replica",
        ),
        (
            "src/cluster/detector/mod.rs",
            "fn a() { crate::raft::b() }",
            "detector must not import raft",
        ),
        (
            "src/cluster/detector/a.rs",
            "use super::super::raft::X;",
            "detector must not import raft",
        ),
        ("src/server/http/mod.rs", "use crate::node::X;", "http must not import node"),
        ("src/server/garage/mod.rs", "", "module garage is not in the table"),
        (
            "src/server/scheduler/pool.rs",
            "use crate::garage::X;",
            "scheduler must not import garage",
        ),
        (
            "src/cluster/ledger/mod.rs",
            "use openraft::Raft;",
            "ledger/mod.rs:2: only src/cluster/raft/ may name openraft",
        ),
        (
            "src/server/node/mod.rs",
            "fn a(db: rocksdb::DB) {}",
            "only src/server/rocks/mod.rs may name rocksdb",
        ),
        ("src/server/node/mod.rs", "use multer;", "only src/server/http/ may name multer"),
        (
            "src/cluster/raft/a.rs",
            "fn a() -> u64 { clock::unix_ms() }",
            "src/cluster/raft/a.rs:2: raft must not use unix_ms",
        ),
        ("src/server/http/a_tests.rs", "", "unit tests belong inline or in tests.rs"),
        ("tests/it/a.rs", "fn a() {\n sleep_blocking(d) }", "tests/it/a.rs:3: a test sleeps"),
        ("tests/it/a.rs", "fn a() { std::thread::sleep(d) }", "tests/it/a.rs:2: a test sleeps"),
        ("src/api/a.rs", "fn a() { b.filter(\n|_| c) }", "a.rs:2: a filter ignores its item"),
    ];
    for (file, source, expected) in table {
        let problems = check_file(file, &format!("{head}{source}\n"));
        assert!(
            problems.iter().any(|problem| problem.contains(expected)),
            "{source}: {problems:?}"
        );
        assert_eq!(problems.len(), 1, "{source}: {problems:?}");
    }
    let headless = check_file("src/server/scheduler/pool.rs", "use std::fs;\n");
    assert!(headless[0].contains("must begin with a //!"), "{headless:?}");
}

#[test]
fn valid_source_passes() {
    let head = "//! A head, which may speak of crate::node.\n";
    let table = [
        ("src/cluster/raft/a.rs", "use crate::detector::X; use openraft::Raft;"),
        ("src/platform/clock.rs", "use crate::sim::X;"),
        ("src/api/a.rs", "fn a() { b.filter(|c| c.d).map(|_| e) }"),
        ("src/server/service/a.rs", "fn a() -> u64 { clock::unix_ms() }"),
        ("src/cluster/raft/a.rs", "fn a() { clock::now(); }"),
        (
            "src/server/http/mod.rs",
            "use crate::http::X; // crate::node::Y\nconst A: &str = \"crate::node\";",
        ),
        ("src/server/scheduler/pool.rs", "#[cfg(test)]\nmod tests { use crate::node::X; }"),
        (
            "src/server/service/mod.rs",
            "use crate::scheduler; fn image(image: u8) {} fn a() { self::image(1) }",
        ),
    ];
    for (file, source) in table {
        let problems = check_file(file, &format!("{head}{source}\n"));
        assert!(problems.is_empty(), "{source}: {problems:?}");
    }
}

#[test]
fn module_paths_resolve_like_rustc() {
    let found = children("src/a/b.rs", "mod c;\n#[path = \"../d.rs\"]\nmod e;\nmod f { }");
    assert!(found.contains(&"src/a/b/c.rs".to_owned()) && found.contains(&"src/d.rs".to_owned()));
    assert!(!found.iter().any(|file| file.contains("/f")), "{found:?}");
    let found = children("src/a/mod.rs", "pub mod c;");
    assert_eq!(found, ["src/a/c.rs", "src/a/c/mod.rs"]);
}
