//! Tests the scripts behind `make test` on machines that lack something.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::symlink;
use std::process::Command;

use stegcluster_fixtures::known_command;

use crate::cli::stdout;
use crate::workspace::Workspace;

/// Runs `script` in the repository. Returns its exit code and all that it has printed.
fn run(script: &str) -> (Option<i32>, String) {
    let mut bash = known_command("bash");
    bash.args(["-c", &format!("exec 2>&1; {script}")]).current_dir(env!("CARGO_MANIFEST_DIR"));
    let output = bash.output().unwrap();
    (output.status.code(), String::from_utf8(output.stdout).unwrap())
}

#[test]
fn skipped_test_is_listed_and_not_called_passed() {
    // This test needs tools, and finds none.
    let test = "cli_output::colours_are_for_terminals_only";
    let binary = std::env::current_exe().unwrap();
    let line = format!("tests/report-skips.sh env PATH=/none '{}' {test}", binary.display());
    for threads in [1, 2] {
        let (code, text) = run(&format!("CI=true {line} --test-threads {threads}"));
        assert_eq!(code, Some(0), "{text}");
        assert!(text.contains(&format!("test {test} ... SKIPPED\n")), "{text}");
        assert!(text.contains(" 0 passed, 1 could not run"), "{text}");
        assert!(text.ends_with(&format!("SKIPPED {test}: script is not installed\n")), "{text}");
    }
    let (code, text) = run(&format!("STEGCLUSTER_TEST_NO_SKIP=1 {line}"));
    assert!(code == Some(101) && text.contains("1 failed"), "{text}");
}

#[test]
fn report_of_nextest_is_corrected_too() {
    let (code, text) = run(r#"tests/report-skips.sh bash -c '
        (. tests/skip.sh; skip a::one "no tool")
        echo "        PASS [   0.090s] (1/2) stegcluster::it a::one"
        echo "        PASS [   0.090s] (2/2) stegcluster::it a::one_more"
        echo "     Summary [   0.180s] 2 tests run: 2 passed, 7 skipped"'"#);
    assert_eq!(code, Some(0), "{text}");
    for part in ["SKIPPED [   0.090s] (1/2)", "PASS [   0.090s] (2/2)", "1 passed, 1 could not run"]
    {
        assert!(text.contains(part), "{text}");
    }
}

#[test]
fn setup_outlasts_a_dead_source_and_gives_up_with_the_whole_command() {
    // This machine has no compiler, no git and no sudo, and its apt-get always fails.
    let bin = tempfile::tempdir().unwrap();
    for tool in ["cut", "dirname", "env", "head", "sed", "sort", "uname"] {
        symlink(run(&format!("type -P {tool}")).1.trim(), bin.path().join(tool)).unwrap();
    }
    let dir = bin.path().display();
    let script = |text: &str| format!("#!/bin/sh\n{text}\n");
    fs::write(bin.path().join("apt-get.txt"), script("echo \"tried to $1\"; exit 100")).unwrap();
    fs::write(bin.path().join("id.txt"), script("echo $USER_ID")).unwrap();
    // A file that this process has written may still be open in a child, and so cannot be executed.
    run(&format!("cd '{dir}'; install apt-get.txt apt-get; install id.txt id"));
    for (user, cause) in [(0, "tried to install"), (1000, "there is no sudo")] {
        let (code, text) = run(&format!("USER_ID={user} PATH='{dir}' packaging/scripts/setup.sh"));
        assert!(code == Some(1) && text.contains(cause), "{text}");
        let advice = text.lines().last().unwrap();
        assert!(
            advice.contains("apt-get install build-essential") && !advice.contains("git"),
            "{text}"
        );
    }
}

#[test]
fn rocksdb_compiles_without_its_cache_and_only_once_with_it() {
    let dir = Workspace::new();
    dir.write("rocksdb_lib_sources.txt", "db.cc\n");
    // The last argument of a compilation is the object.
    let compiler = "[ $1 = --version ] || { for last; do :; done; cat >$last; echo >>calls; }";
    dir.write("compiler", compiler);
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/scripts/c++.sh");
    let compile = format!("CXX='sh compiler' PROFILE=debug '{script}' -o db.o -c rocksdb/db.cc");
    for (home, calls) in [("HOME=/dev/null", 1), ("", 2), ("HOME=.", 3), ("HOME=.", 3)] {
        let object = dir.ok(&format!("rm -f db.o; {home} {compile}; cat db.o"));
        assert_eq!(object, "#include \"rocksdb/db.cc\"\n");
        assert_eq!(dir.ok("cat calls").lines().count(), calls, "{home}");
    }
}

#[test]
fn scripts_and_tests_pass_on_the_same_few_variables() {
    let variables = |command: &mut Command| -> BTreeSet<String> {
        stdout(&command.output().unwrap()).lines().map(str::to_owned).collect()
    };
    let known = variables(&mut known_command("env"));
    // Cargo gives each test this variable.
    assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
    assert!(!known.iter().any(|line| line.starts_with("CARGO_MANIFEST_DIR=")), "{known:?}");
    assert!(known.iter().any(|line| line.starts_with("PATH=")), "{known:?}");

    let script = "/packaging/scripts/with-known-environment.sh";
    let mut with_script = Command::new(format!("{}{script}", env!("CARGO_MANIFEST_DIR")));
    assert_eq!(variables(with_script.arg("env")), known);
}

#[test]
fn uninstall_removes_exactly_what_was_installed() {
    let dir = Workspace::new();
    let kept = ["my prefix/bin/other", "my prefix/share/stegcluster/node/cluster.secret"];
    for file in kept {
        dir.write(file, "keep this");
    }
    let root = env!("CARGO_MANIFEST_DIR");
    dir.ok(&format!("'{root}/packaging/scripts/install.sh' note.txt \"$PWD/my prefix\""));
    assert!(dir.path("my prefix/share/man/man1/stegcluster-serve.1").exists());

    let uninstall = format!("make -s -C '{root}' uninstall PREFIX=\"$PWD/my prefix\"");
    dir.ok(&uninstall);
    assert_eq!(dir.ok("find 'my prefix' -type f | sort").lines().collect::<Vec<_>>(), kept);
    assert!(!dir.run(&uninstall).status.success());
}
