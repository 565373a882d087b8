//! Checks that no files of `src` import each other in a circle. A `mod.rs` and the files below it
//! may import each other, because a module may use what its parent defines.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;

use crate::lexer::{Kind, Token, without_tests};
use crate::tidy::{is_test_file, rust_files};

/// For each module, the modules that it imports.
type Imports = BTreeMap<String, BTreeSet<String>>;

#[test]
fn no_files_import_each_other() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let files = rust_files(root);
    let files = files.iter().filter(|file| file.starts_with("src/") && !is_test_file(file));
    let texts: BTreeMap<String, String> =
        files.map(|file| (module_of(file), fs::read_to_string(root.join(file)).unwrap())).collect();
    let circles = circles(&imports(&texts));
    assert!(circles.is_empty(), "these import each other:\n{}", circles.join("\n"));
}

/// Returns the name of a file's module: `http` for `src/http/mod.rs`.
fn module_of(file: &str) -> String {
    let path = file.trim_start_matches("src/").trim_end_matches(".rs").trim_end_matches("/mod");
    path.replace('/', "::")
}

fn imports(texts: &BTreeMap<String, String>) -> Imports {
    let modules: BTreeSet<&str> = texts.keys().map(String::as_str).collect();
    let imports_of = |(module, text): (&String, &String)| {
        let (tokens, _) = without_tests(text);
        let uses = tokens.iter().enumerate().filter(|(_, token)| token.word() == Some("use"));
        let mut paths = Vec::new();
        for (at, _) in uses {
            expand(&tokens[at + 1..], &mut Vec::new(), &mut paths);
        }
        let found = paths.iter().filter_map(|path| resolve(module, path, &modules));
        let others = found.filter(|other| !is_family(module, other));
        (module.clone(), others.collect())
    };
    texts.iter().map(imports_of).collect()
}

/// Adds every path of a `use` tree to `paths`, and returns how many tokens it has read.
fn expand(tokens: &[Token], prefix: &mut Vec<String>, paths: &mut Vec<Vec<String>>) -> usize {
    let (length, mut at) = (prefix.len(), 0);
    while let Some(token) = tokens.get(at) {
        at += 1;
        match &token.kind {
            Kind::Word(word) => prefix.push(word.clone()),
            Kind::Mark('{') => {
                while !tokens[at - 1].is('}') {
                    at += expand(&tokens[at..], prefix, paths);
                }
                prefix.truncate(length);
                return at + 1;
            }
            Kind::Mark(',' | ';' | '}') => break,
            Kind::PathSep | Kind::Text(_) | Kind::Mark(_) => {}
        }
    }
    // Nothing follows the last comma of a group.
    if prefix.len() > length {
        paths.push(prefix.clone());
        prefix.truncate(length);
    }
    at
}

/// Returns the module that a path leads to. `None` stands for another crate.
fn resolve(module: &str, path: &[String], modules: &BTreeSet<&str>) -> Option<String> {
    let mut place: Vec<&str> = module.split("::").collect();
    let mut path = path.iter().map(String::as_str).peekable();
    match path.next()? {
        "crate" => place.clear(),
        "self" => {}
        "super" => drop(place.pop()),
        _ => return None,
    }
    while path.next_if_eq(&"super").is_some() {
        place.pop();
    }
    place.extend(path);
    while !place.is_empty() {
        let name = place.join("::");
        if modules.contains(name.as_str()) {
            return Some(name);
        }
        place.pop();
    }
    None
}

/// Returns true if both names are the same module, or if one module contains the other.
fn is_family(one: &str, other: &str) -> bool {
    let holds = |parent: &str, child: &str| {
        child.strip_prefix(parent).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
    };
    holds(one, other) || holds(other, one)
}

/// Returns a line for each circle of imports.
fn circles(imports: &Imports) -> Vec<String> {
    let mut found = Vec::new();
    for start in imports.keys() {
        // Search breadth-first, which finds the shortest circle.
        let mut ways = vec![vec![start]];
        let mut seen = BTreeSet::new();
        while let Some(way) = (!ways.is_empty()).then(|| ways.remove(0)) {
            for next in imports.get(way[way.len() - 1]).into_iter().flatten() {
                let mut longer = way.clone();
                longer.push(next);
                // Report each circle only once, from its first module.
                if next == start && way.iter().all(|module| *module >= start) {
                    found.push(longer.iter().map(|m| m.as_str()).collect::<Vec<_>>().join(" -> "));
                    ways.clear();
                    break;
                }
                if next != start && seen.insert(next) {
                    ways.push(longer);
                }
            }
        }
    }
    found
}

#[test]
fn circles_are_found_through_every_form_of_import() {
    let texts = [
        ("a::b", "use crate::{c::D, x::Y};"),
        ("c", "use std::fmt;\nuse crate::a::{E, b::{F, G}};"),
        ("a::d", "use super::e::H;"),
        ("a::e", "#[cfg(test)]\nmod tests { use super::super::d::I; }"),
        ("x", "use crate::a::d;"),
        ("a", "use self::b::J;"),
    ];
    let texts = texts.map(|(module, text)| (module.to_owned(), text.to_owned())).into();
    assert_eq!(circles(&imports(&texts)), ["a::b -> c -> a::b"]);
}
