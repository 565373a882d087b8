//! Checks that `src` has no import cycles. Imports between a module and its ancestors are exempt.
//! A path in the code, such as `super::query::get(id)`, counts as an import.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::lexer::{Token, TokenKind, tokens, without_tests};
use crate::tidy::{is_test_file, rust_files};

/// For each module, the modules that it imports.
type ImportGraph = BTreeMap<String, BTreeSet<String>>;

/// The one import that may close a cycle: the simulation has a clock, and controls it.
const EXEMPT_IMPORT: (&str, &str) = ("platform::clock", "platform::sim::process");

#[test]
fn no_files_import_each_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = rust_files(root);
    let files = files.iter().filter(|file| file.starts_with("src/") && !is_test_file(file));
    let texts: BTreeMap<String, String> =
        files.map(|file| (module_of(file), fs::read_to_string(root.join(file)).unwrap())).collect();
    let mut imports = imports(&texts);
    let (importer, imported) = EXEMPT_IMPORT;
    imports.get_mut(importer).unwrap().remove(imported);
    let cycles = cycles(&imports);
    assert!(cycles.is_empty(), "these import each other:\n{}", cycles.join("\n"));
}

/// Returns the name of a file's module: `server::http` for `src/server/http/mod.rs`.
fn module_of(file: &str) -> String {
    let path = file
        .trim_start_matches("src/")
        .trim_end_matches(".rs")
        .trim_end_matches("/mod")
        .trim_end_matches("/lib");
    path.replace('/', "::")
}

fn imports(texts: &BTreeMap<String, String>) -> ImportGraph {
    let modules: BTreeSet<&str> = texts.keys().map(String::as_str).collect();
    let imports_of = |(module, text): (&String, &String)| {
        let tokens = without_tests(&tokens(text));
        let uses = tokens.iter().enumerate().filter(|(_, token)| token.word() == Some("use"));
        let mut paths = paths_in_code(&tokens);
        for (at, _) in uses {
            expand(&tokens[at + 1..], &mut Vec::new(), &mut paths);
        }
        let found = paths.iter().filter_map(|path| resolve(module, path, &modules));
        let others = found.filter(|other| !is_nested(module, other));
        (module.clone(), others.collect())
    };
    texts.iter().map(imports_of).collect()
}

/// Returns every path that begins with `crate` or `super`.
fn paths_in_code(tokens: &[Token]) -> Vec<Vec<String>> {
    let is_joined = |left: &Token, right: &Token| {
        left.kind == TokenKind::PathSep || right.kind == TokenKind::PathSep
    };
    let words = |path: &[Token]| path.iter().filter_map(Token::word).map(str::to_owned).collect();
    let paths = tokens.chunk_by(is_joined).filter(|path| path.len() > 1);
    paths.filter(|path| matches!(path[0].word(), Some("crate" | "super"))).map(words).collect()
}

/// Adds every path of a `use` tree to `paths`, and returns how many tokens it has read.
fn expand(tokens: &[Token], prefix: &mut Vec<String>, paths: &mut Vec<Vec<String>>) -> usize {
    let (length, mut at) = (prefix.len(), 0);
    while let Some(token) = tokens.get(at) {
        at += 1;
        match &token.kind {
            TokenKind::Word(word) => prefix.push(word.clone()),
            TokenKind::Punct('{') => {
                while !tokens[at - 1].is('}') {
                    at += expand(&tokens[at..], prefix, paths);
                }
                prefix.truncate(length);
                return at + 1;
            }
            TokenKind::Punct(',' | ';' | '}') => break,
            TokenKind::PathSep | TokenKind::Str(_) | TokenKind::Punct(_) => {}
        }
    }
    // A trailing comma in a group adds no path.
    if prefix.len() > length {
        paths.push(prefix.clone());
        prefix.truncate(length);
    }
    at
}

/// Resolves a `use` path to a module. Returns `None` for an external crate.
fn resolve(module: &str, path: &[String], modules: &BTreeSet<&str>) -> Option<String> {
    let mut segments: Vec<&str> = module.split("::").collect();
    let mut path = path.iter().map(String::as_str).peekable();
    match path.next()? {
        "crate" => segments.truncate(1),
        "self" => {}
        "super" => drop(segments.pop()),
        _ => return None,
    }
    while path.next_if_eq(&"super").is_some() {
        segments.pop();
    }
    segments.extend(path);
    while !segments.is_empty() {
        let name = segments.join("::");
        if modules.contains(name.as_str()) {
            return Some(name);
        }
        segments.pop();
    }
    None
}

/// Returns true if both names are the same module, or if one module contains the other.
fn is_nested(one: &str, other: &str) -> bool {
    let contains = |parent: &str, child: &str| {
        child.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    contains(one, other) || contains(other, one)
}

/// Returns each import cycle, formatted as `a -> b -> a`.
fn cycles(imports: &ImportGraph) -> Vec<String> {
    let mut found = Vec::new();
    for start in imports.keys() {
        // Breadth-first search finds the shortest cycle.
        let mut queue = vec![vec![start]];
        let mut seen = BTreeSet::new();
        while let Some(path) = (!queue.is_empty()).then(|| queue.remove(0)) {
            for next in imports.get(path[path.len() - 1]).into_iter().flatten() {
                let mut longer = path.clone();
                longer.push(next);
                // Report each cycle once, starting at its alphabetically first module.
                if next == start && path.iter().all(|module| *module >= start) {
                    found.push(longer.iter().map(|m| m.as_str()).collect::<Vec<_>>().join(" -> "));
                    queue.clear();
                    break;
                }
                if next != start && seen.insert(next) {
                    queue.push(longer);
                }
            }
        }
    }
    found
}

#[test]
fn detects_cycles_through_every_form_of_import() {
    let texts = [
        ("a::b", "use crate::{c::D, x::Y};"),
        ("c", "use std::fmt;\nuse crate::a::{E, b::{F, G}};"),
        ("a::d", "use super::e::H;"),
        ("a::e", "#[cfg(test)]\nmod tests { use super::super::d::I; }"),
        ("x", "use crate::a::d;"),
        ("a", "use self::b::J;"),
    ];
    let texts = texts.map(|(module, text)| (format!("platform::{module}"), text.to_owned())).into();
    assert_eq!(cycles(&imports(&texts)), ["platform::a::b -> platform::c -> platform::a::b"]);
}

#[test]
fn detects_cycles_through_paths_in_code() {
    let texts = [
        ("a", "use super::b::C;"),
        ("b", "pub(super) fn d() { super::a::e::<u8>(); }"),
        ("f", "use super::g::H;"),
        ("g", "/// See [`super::f`].\npub(crate) fn i() {}"),
    ];
    let texts = texts.map(|(module, text)| (format!("platform::{module}"), text.to_owned())).into();
    assert_eq!(cycles(&imports(&texts)), ["platform::a -> platform::b -> platform::a"]);
}
