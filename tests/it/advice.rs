//! Checks that the commands and flags in the product's messages and pages exist.

use std::collections::BTreeSet;

use clap::{Arg, Command};
use proc_macro2::{TokenStream, TokenTree};
use stegcluster::reference::public_command;

use crate::docs::{files, name};

/// The words after "stegcluster" where it is a noun, or part of a key's label.
const PROSE: &[&str] = &[
    "backup mark",
    "before",
    "can",
    "invitation",
    "lacks",
    "manual",
    "no",
    "node",
    "on",
    "peer",
    "secret",
    "that",
    "watermark",
];
/// The other programs whose flags we name.
const OTHER_PROGRAMS: [&str; 4] = ["curl", "rsvg-convert", "systemctl", "wsl"];
/// Parts of the paths of files that have none of our messages.
const IGNORED_PATHS: [&str; 4] = ["/test", "/vendor/", "/examples/", "/server/build.rs"];

/// Returns the string literals of a Rust file, or the lines of a page or a script.
fn texts(path: &str, source: &str) -> Vec<String> {
    if !path.ends_with(".rs") {
        let is_comment = |line: &str| line.trim_start().starts_with(['/', '*']);
        let without_css_variables =
            |line: &str| line.replace("(--", "").replace("\"--", "").replace("`--", "");
        return source.lines().filter(|it| !is_comment(it)).map(without_css_variables).collect();
    }
    let product = source.split("\nmod tests {").next().unwrap();
    let literals = string_literals(product.parse().unwrap()).into_iter();
    // A single word is an argument of a child process, and may be a hidden flag.
    let messages = literals.filter(|text| text.contains(' '));
    let join = |text: String| text.split("\\\n").map(str::trim_start).collect::<String>();
    messages.map(|text| join(text).replace("\\n", "\n")).collect()
}

/// Returns what stands between the quotes of each string literal, except in doc comments.
fn string_literals(tokens: TokenStream) -> Vec<String> {
    let mut literals = Vec::new();
    for token in tokens {
        match token {
            TokenTree::Group(group) if group.to_string().starts_with("[doc =") => {}
            TokenTree::Group(group) => literals.extend(string_literals(group.stream())),
            TokenTree::Literal(literal) => {
                let text = literal.to_string();
                let quoted = text.split_once('"').and_then(|(_, rest)| rest.rsplit_once('"'));
                literals.extend(quoted.map(|(quoted, _)| quoted.to_owned()));
            }
            TokenTree::Ident(_) | TokenTree::Punct(_) => {}
        }
    }
    literals
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_ascii_alphanumeric() && c != '-')
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_lowercase())
}

/// Returns the flags that the help of `command` and of its subcommands shows.
fn flags(command: &Command) -> BTreeSet<&str> {
    let own = command.get_arguments().filter(|arg| !arg.is_hide_set()).filter_map(Arg::get_long);
    own.chain(command.get_subcommands().flat_map(flags)).collect()
}

/// Returns the flags that the file at `path` may name without their command.
fn flags_of_file<'a>(root: &'a Command, path: &str) -> BTreeSet<&'a str> {
    let command = if let Some(module) = path.strip_prefix("src/cli/") {
        module.split(['/', '.']).find_map(|part| root.find_subcommand(part.replace('_', "-")))
    } else if path.starts_with("src/ops/client/") {
        // Every command prints these errors. This one has hardly more than the connection flags.
        root.find_subcommand("status")
    } else {
        None
    };
    // Any command may say how to start a node.
    &flags(command.unwrap_or(root)) | &flags(root.find_subcommand("serve").unwrap())
}

fn has_only_flags(text: &str, allowed: &BTreeSet<&str>) -> bool {
    let named = words(text).filter_map(|word| word.strip_prefix("--"));
    named.filter(|flag| is_name(flag)).all(|flag| allowed.contains(flag))
}

/// Returns true if `arguments` name a command, and only its flags.
fn is_command_line(root: &Command, arguments: &str) -> bool {
    let mut command = root;
    for word in words(arguments).take_while(|word| is_name(word)) {
        match command.find_subcommand(word) {
            Some(inner) => command = inner,
            None if command.has_subcommands() => return false,
            None => break,
        }
    }
    has_only_flags(arguments, &flags(command))
}

/// Returns the clauses of `text` that name an unknown command or flag.
fn wrong_clauses(root: &Command, file_flags: &BTreeSet<&str>, text: &str) -> Vec<String> {
    let is_prose =
        |rest: &str| PROSE.iter().any(|it| format!("{rest} ").starts_with(&format!("{it} ")));
    let is_right = |clause: &str| match clause.split_once("stegcluster ") {
        Some((before, rest)) if !is_prose(rest) => {
            has_only_flags(before, file_flags) && is_command_line(root, rest)
        }
        _ if words(clause).any(|word| OTHER_PROGRAMS.contains(&word)) => true,
        _ => has_only_flags(clause, file_flags),
    };
    let text = text.replace("sudo -u stegcluster ", "").replace(". ", "\n").replace(", ", "\n");
    let clauses = text.split(['\n', '`', ';', '|', '&', '(', ')']);
    clauses.filter(|clause| !is_right(clause)).map(str::to_owned).collect()
}

/// Advice that is worded elsewhere would not fit a node that runs as a service or in a container.
#[test]
fn one_module_words_the_advice_about_starting_and_admitting_nodes() {
    const COMMANDS: [&str; 7] = [
        "`stegcluster serve",
        "stegcluster start-over",
        "stegcluster recover",
        "stegcluster members invite",
        "stegcluster members add",
        "stegcluster members remove",
        "systemctl",
    ];
    let mut errors = Vec::new();
    for file in files("src", &[".rs"]) {
        let path = name(&file);
        if path == "src/advice/steps.rs" || IGNORED_PATHS.iter().any(|part| path.contains(part)) {
            continue;
        }
        let texts = texts(&path, &std::fs::read_to_string(file).unwrap());
        let messages = texts.iter().filter(|text| !text.contains("Examples:"));
        let wrong = messages.filter(|text| COMMANDS.iter().any(|command| text.contains(command)));
        errors.extend(wrong.map(|text| format!("{path}: {text}")));
    }
    assert!(errors.is_empty(), "use a `Step` for these:\n{}", errors.join("\n"));
}

#[test]
fn every_command_and_flag_in_a_message_exists() {
    let root = public_command();
    for wrong in ["add --stale", "see stegcluster members list", "run `stegcluster status --force`"]
    {
        let file_flags = flags_of_file(&root, "src/cli/image/mark/mod.rs");
        assert_eq!(wrong_clauses(&root, &file_flags, wrong).len(), 1, "{wrong}");
    }
    let mut errors = Vec::new();
    let mut checked = 0;
    for file in files("src", &[".rs", ".js", ".html"]) {
        let path = name(&file);
        if IGNORED_PATHS.iter().any(|part| path.contains(part)) {
            continue;
        }
        let file_flags = flags_of_file(&root, &path);
        for text in texts(&path, &std::fs::read_to_string(file).unwrap()) {
            checked += text.matches("stegcluster ").count();
            let wrong = wrong_clauses(&root, &file_flags, &text);
            errors.extend(wrong.iter().map(|clause| format!("{path}: {clause}")));
        }
    }
    assert!(errors.is_empty(), "\n{}", errors.join("\n"));
    assert!(checked > 150, "only {checked} commands were found");
}
