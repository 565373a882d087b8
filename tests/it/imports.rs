//! Checks that no files import each other in a circle. A module and its own submodules count as one.

use std::collections::BTreeSet;
use std::fs;

use itertools::Itertools as _;

use crate::docs::{files, name};

/// The crate's directory, and then the names of the modules.
type Module = Vec<String>;

fn module_of(file: &str) -> Module {
    let parts = file.trim_end_matches(".rs").split('/').skip(1);
    parts.filter(|part| !["mod", "lib", "main"].contains(part)).map(str::to_owned).collect()
}

/// Returns the absolute path of each item that `module` names through `crate::` or `super::`.
fn used_paths(module: &Module, source: &str) -> Vec<Module> {
    let code = source.split("\nmod tests {").next().unwrap();
    let code = code.lines().filter(|line| !line.trim_start().starts_with("//")).join(" ");
    let is_in_path = |c: char| c.is_alphanumeric() || "_:".contains(c);
    let mut paths = Vec::new();
    for (at, _) in code.match_indices("crate::").chain(code.match_indices("super::")) {
        if code[..at].ends_with(is_in_path) {
            continue;
        }
        let (prefix, rest) = code[at..].split_at(code[at..].find(|c| !is_in_path(c)).unwrap());
        for item in expand(prefix, rest) {
            let mut path = module.clone();
            for part in item.split("::") {
                match part {
                    "crate" => path.truncate(if module.starts_with(&simulation()) { 3 } else { 1 }),
                    "super" => drop(path.pop()),
                    name => path.push(name.to_owned()),
                }
            }
            paths.push(path);
        }
    }
    paths
}

/// Returns the paths that begin with `prefix`, if `rest` begins with a group such as `{a, b::{c}}`.
fn expand(prefix: &str, rest: &str) -> Vec<String> {
    let mut paths = vec![prefix.to_owned()];
    let mut open = Vec::new();
    if rest.starts_with('{') {
        for character in rest.chars().filter(|it| !it.is_whitespace()) {
            match character {
                '{' => open.push(paths.last().unwrap().clone()),
                '}' if open.len() == 1 => break,
                '}' => drop(open.pop()),
                ',' => paths.push(open.last().unwrap().clone()),
                _ => paths.last_mut().unwrap().push(character),
            }
        }
    }
    paths
}

/// Returns the imports that are part of a circle.
fn in_circles(imports: &BTreeSet<(String, String)>) -> Vec<&(String, String)> {
    let targets = imports.iter().map(|(from, to)| (from, to)).into_group_map();
    let leads_back = |(from, to): &&(String, String)| {
        let (mut seen, mut waiting) = (BTreeSet::new(), vec![to]);
        while let Some(module) = waiting.pop() {
            if seen.insert(module) {
                waiting.extend(targets.get(module).into_iter().flatten());
            }
        }
        seen.contains(from)
    };
    imports.iter().filter(leads_back).collect()
}

/// The root of the simulation, which is a crate of its own.
fn simulation() -> Module {
    module_of("src/cluster/tests/sim/main.rs")
}

#[test]
fn no_files_import_each_other_in_a_circle() {
    let sources = files("src", &[".rs"]);
    let modules: BTreeSet<_> = sources.iter().map(|path| module_of(&name(path))).collect();
    let mut imports = BTreeSet::new();
    for path in &sources {
        let from = module_of(&name(path));
        for used in used_paths(&from, &fs::read_to_string(path).unwrap()) {
            let Some(to) = modules.iter().rfind(|module| used.starts_with(module)) else {
                continue;
            };
            if !from.starts_with(to) && !to.starts_with(&from) {
                imports.insert((from.join("/"), to.join("/")));
            }
        }
    }
    assert!(imports.contains(&("cluster/peer/link".into(), "cluster/peer/pool".into())));
    assert_eq!(in_circles(&imports), Vec::<&(String, String)>::new());
}

#[test]
fn long_circle_and_nested_group_are_found() {
    let imports = [("x", "a"), ("a", "b"), ("b", "c"), ("c", "d"), ("d", "a"), ("d", "y")];
    let imports = imports.map(|(from, to)| (from.to_owned(), to.to_owned())).into();
    assert_eq!(in_circles(&imports).iter().map(|it| &it.0).join(""), "abcd");
    assert_eq!(expand("crate::", "{a::{b, c}, d}; e"), ["crate::a::b", "crate::a::c", "crate::d"]);
}
