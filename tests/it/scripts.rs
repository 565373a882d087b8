//! Tests the scripts behind `make test` on machines that lack something.

use std::fs;
use std::os::unix::fs::symlink;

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
fn rocksdb_compiles_with_and_without_its_cache() {
    let dir = Workspace::new();
    dir.write("rocksdb_lib_sources.txt", "db.cc\n");
    dir.write("rocksdb/db.cc", "int answer() { return 42; }\n");
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/scripts/c++.sh");
    let compile = |home: &str| {
        let line = format!("rm -f db.o; {home} PROFILE=debug '{script}' -o db.o -c rocksdb/db.cc");
        dir.ok(&format!("{line}; grep -q answer db.o"));
    };
    // The second run finds the object in the cache.
    ["HOME=/dev/null", "", "HOME=.", "HOME=."].into_iter().for_each(compile);
    assert_eq!(dir.ok("ls .cache/stegcluster/rocksdb").lines().count(), 1);
}

#[test]
fn scripts_and_tests_pass_on_the_same_few_variables() {
    let caller = "http_proxy=x TMPDIR='/a b' LD_LIBRARY_PATH=/lib HOME=/home TZ=UTC";
    let (_, text) = run(&format!("{caller} packaging/scripts/with-known-environment.sh A=1 env"));
    let variables: Vec<_> = text.lines().filter(|line| !line.contains("PATH=")).collect();
    assert_eq!(variables, ["TMPDIR=/a b", "A=1"]);
    assert!(text.contains("LD_LIBRARY_PATH=/lib\n") && text.contains("\nPATH="), "{text}");

    // Cargo gives each test this variable.
    assert!(std::env::var_os("CARGO_MANIFEST_DIR").is_some());
    let text = stdout(&known_command("env").output().unwrap());
    assert!(text.contains("PATH=") && !text.contains("CARGO_MANIFEST_DIR"), "{text}");
}
