//! Tests of the scripts that build a release. They need no host. `.ci/artifacts` checks the artifacts themselves.

use std::fs;
use std::path::Path;
use std::process::Command;

use super::{repository_path, run};
use crate::support::shell::Exited;

/// Returns a command that runs a shell line in `directory`. The line finds this repository in `$REPOSITORY`.
fn shell(directory: &Path, line: &str) -> Command {
    let mut command = Command::new("bash");
    command.args(["-ec", line]).current_dir(directory).env("REPOSITORY", repository_path(""));
    command.env("GIT_CONFIG_GLOBAL", "/dev/null");
    command
}

/// Adds an empty commit to the repository in `directory`, at the given second of a fixed minute.
fn commit(directory: &Path, second: u32) {
    let line = "git -c user.name=test -c user.email=test@example.com commit --allow-empty --message test";
    run(shell(directory, line).env("GIT_COMMITTER_DATE", format!("2027-01-01T00:00:{second:02}Z")));
}

#[test]
fn slow_package_versions_sort_in_the_order_of_their_commits() {
    let scratch = tempfile::tempdir().unwrap();
    let clone = scratch.path();
    let version_of_head = |version: &str| {
        let line = format!(r#""$REPOSITORY/deploy/debian/version.sh" {version}"#);
        run(&mut shell(clone, &line)).trim().to_owned()
    };
    // The packages of 0.1.1 had versions of this form.
    let mut versions = vec!["0.1.1+git20261229000000.39963ca5".to_owned()];
    run(&mut shell(clone, "git init"));
    for second in [1, 2] {
        commit(clone, second);
        versions.push(version_of_head("0.1.2"));
    }
    run(&mut shell(clone, "git tag v0.1.2"));
    assert_eq!(version_of_head("0.1.2"), "0.1.2");
    versions.push("0.1.2".to_owned());
    commit(clone, 3);
    versions.extend([version_of_head("0.1.2"), version_of_head("0.1.3"), "0.1.3".to_owned()]);

    for pair in versions.windows(2) {
        let compared = Exited::run(Command::new("dpkg").args(["--compare-versions", &pair[0], "lt", &pair[1]]), b"");
        assert_eq!(compared.code, 0, "{pair:?}");
    }
}

#[test]
fn slow_a_clone_on_windows_has_no_crlf() {
    let scratch = tempfile::tempdir().unwrap();
    let line = r#"git clone --config core.autocrlf=true "$REPOSITORY" .; git ls-files --eol deploy"#;
    let files = run(&mut shell(scratch.path(), line));
    assert!(files.contains("deploy/docker/install.sh"), "{files}");
    assert_eq!(files.lines().find(|file| file.contains("w/crlf")), None);
}

#[test]
fn slow_the_release_script_lists_all_problems_before_it_builds() {
    let scratch = tempfile::tempdir().unwrap();
    // The script is untracked, and the PATH has none of the build tools.
    let line = r#"
        git init --quiet
        mkdir bin deploy output
        touch output/older.deb
        cp "$REPOSITORY/deploy/release.sh" deploy
        for program in bash dirname git ls realpath; do ln -s "$(command -v $program)" bin; done
        PATH=$PWD/bin deploy/release.sh --output output"#;
    let refused = Exited::run(&mut shell(scratch.path(), line), b"");
    assert_eq!(refused.code, 2, "{refused:#?}");
    for problem in ["cargo is not", "docker is not", "helm is not", "dpkg-dev", "?? deploy/", "output is not empty"] {
        assert!(refused.stderr.contains(problem), "{problem}: {refused:#?}");
    }
}

/// Creates an empty library in `directory`, with `dependencies` at the end of its manifest.
fn create_crate(directory: &Path, name: &str, dependencies: &str) {
    fs::create_dir_all(directory.join("src")).unwrap();
    fs::write(directory.join("src/lib.rs"), "").unwrap();
    let manifest = format!("[package]\nname = '{name}'\nversion = '1.0.0'\nedition = '2024'\n{dependencies}");
    fs::write(directory.join("Cargo.toml"), manifest).unwrap();
}

#[test]
fn slow_every_linked_crate_needs_a_licence_text() {
    let scratch = tempfile::tempdir().unwrap();
    let program = scratch.path().join("program");
    let linked = scratch.path().join("linked-1.0.0");
    // The workspace's own crates need no licence text. The program links `part`, but not `support`.
    let workspace = "[dependencies]\npart.path = 'part'\n\
                     [dev-dependencies]\nsupport.path = 'support'\n\
                     [workspace]\ndefault-members = ['.', 'part', 'support']\n";
    create_crate(&program, "mqcontainer", workspace);
    create_crate(&program.join("part"), "part", "[dependencies]\nlinked.path = '../../linked-1.0.0'\n");
    create_crate(&program.join("support"), "support", "[dependencies]\nunlinked.path = '../../unlinked-1.0.0'\n");
    create_crate(&linked, "linked", "");
    create_crate(&scratch.path().join("unlinked-1.0.0"), "unlinked", "");
    let line = r#"cargo generate-lockfile --offline; "$REPOSITORY/deploy/licenses.sh""#;

    fs::write(linked.join("NOTICE"), "the notice\n").unwrap();
    fs::write(linked.join("src/LICENSE"), "the terms of bundled code\n").unwrap();
    Exited::run(&mut shell(&program, line), b"").expect(1, "linked-1.0.0 has no licence text");

    fs::write(linked.join("LICENSE-MIT"), "the terms of the crate\n").unwrap();
    let licences = run(&mut shell(&program, line));
    for text in ["the notice", "the terms of bundled code", "the terms of the crate"] {
        assert!(licences.contains(text), "{licences}");
    }
    assert!(!licences.contains("unlinked"), "{licences}");
}
