//! Checks that no two files import each other. A module and its own submodules count as one.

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
        let group = rest.strip_prefix('{').map_or("", |rest| rest.split('}').next().unwrap());
        for item in group.split(',') {
            let mut path = module.clone();
            for part in format!("{prefix}{}", item.trim()).split("::") {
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

/// The root of the simulation, which is a crate of its own.
fn simulation() -> Module {
    module_of("src/cluster/tests/sim/main.rs")
}

#[test]
fn no_two_files_import_each_other() {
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
    let pairs = imports.iter().filter(|(from, to)| imports.contains(&(to.clone(), from.clone())));
    assert_eq!(pairs.collect_vec(), Vec::<&(String, String)>::new());
}
