//! What only a process of its own shows: its log, its memory, and the commands that read its configuration.

use std::ffi::OsStr;
use std::fs;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::symlink;

use super::*;
use crate::support::archive::log_files;
use crate::support::configuration;
use crate::support::process::Process;
use crate::support::s3_mock::{Listing, S3Mock, odd_names};
use crate::support::shell::{Exited, run_with_config};

/// The name of an upload that no broker has made.
const UPLOAD: &str = "00000000000000000000-0000000000000001-0000000000000002-0000000000000003";

struct Site {
    dir: tempfile::TempDir,
    address: String,
    client: TestClient,
    shell: Shell,
}

impl Site {
    fn new(archive: &str) -> TestResult<Site> {
        let dir = tempfile::tempdir()?;
        let port = free_port();
        let namesrv = free_port();
        let tables = format!("{}{EXPIRING_LOG}{archive}", broker_table("a", port));
        fs::write(dir.path().join("container.toml"), configuration(dir.path(), free_port(), namesrv, &tables))?;
        let shell = Shell::new(&format!("127.0.0.1:{namesrv}"));
        Ok(Site { dir, address: format!("127.0.0.1:{port}"), client: TestClient::new(), shell })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.dir.path().join(name)
    }

    fn start(&self) -> TestResult<Process> {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_mqcontainer"));
        command.arg("-c").arg(self.path("container.toml")).current_dir(&self.dir);
        let process = Process::start(command.stderr(fs::File::create(self.path("log"))?))?;
        self.shell.ok("status --wait 60s --brokers 1");
        self.client.disconnect(&self.address);
        Ok(process)
    }

    /// Runs a command that must succeed, and whose output must be plain text.
    #[track_caller]
    fn ok(&self, line: &str) -> String {
        let exited = run_with_config(&self.path("container.toml"), line);
        assert_is_text(&exited.stderr);
        let output = exited.ok();
        assert_is_text(&output);
        output
    }

    async fn expire_log(&self) {
        fill_file(&self.client, &self.address).await;
        // Each file gets its own deadline, because there can be many.
        for start in log_files(&self.path("a")) {
            until_log_starts_at(&self.path("a"), start).await;
        }
    }

    /// Archives a message, adds foreign objects, and checks that archiving and the commands still work.
    async fn check_tolerates(&self, add_foreign_objects: impl FnOnce()) -> TestResult<()> {
        let process = self.start()?;
        self.shell.ok("topic create t --queues 1 --retention 30d");
        self.client.send(&self.address, "t", "before").await?;
        self.expire_log().await;
        process.stop()?;
        add_foreign_objects();

        let process = self.start()?;
        self.client.send(&self.address, "t", "after").await?;
        self.expire_log().await;
        let doctor = Exited::run(self.shell.command("doctor").current_dir(&self.dir), b"").stdout;
        assert!(doctor.contains("unknown object") && !doctor.contains("[bucket]"), "{doctor}");
        self.ok("check");
        assert!(self.ok("archive list").contains("\\u{1b}[2J"));
        self.ok("archive list --json");
        self.ok("archive verify");
        process.stop()?;
        let log = fs::read_to_string(self.path("log"))?;
        assert!(log.contains("do not belong to this commit log") && !log.contains("archive is failing"), "{log}");
        assert_is_text(&log);
        Ok(())
    }

    async fn check_restore(&self) -> TestResult<()> {
        self.ok("archive restore --yes");
        let process = self.start()?;
        assert_eq!(self.client.pull_all(&self.address, "t", 2).await?, ["before", "after"]);
        process.stop()
    }
}

#[track_caller]
fn assert_is_text(output: &str) {
    assert!(!output.contains(|c: char| c.is_control() && c != '\n'), "{output:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_foreign_key_stops_archiving_or_a_command() -> TestResult<()> {
    let mock = S3Mock::start();
    mock.state().listing = Listing::AnsweredAsVersion1;
    mock.state().page_len = 5;
    let site = Site::new(&mock.toml())?;
    let mut foreign = vec![
        format!("p/../a/manifests/{UPLOAD}"),
        format!("p///manifests/{UPLOAD}"),
        format!("p/c\x1b/a/manifests/{UPLOAD}"),
        format!("p/DefaultCluster/a/manifests/{UPLOAD}/"),
        format!("p/DefaultCluster/a/manifests/{:020}{}", i64::MAX, &UPLOAD[20..]),
    ];
    for dir in ["", "probe/", "DefaultCluster/a/", "DefaultCluster/a/manifests/", "DefaultCluster/a/state/"] {
        foreign.extend(odd_names().iter().map(|name| format!("p/{dir}{name}")));
    }
    let add_foreign_objects = || {
        let objects = &mut mock.state().objects;
        // This resembles an object that the broker has abandoned in a file that it still has.
        let own = objects.keys().find_map(|key| key.strip_prefix("p/DefaultCluster/a/data/")).unwrap();
        foreign.push(format!("p/DefaultCluster/a/data/{:020}{}/../x", 1u64 << 40, &own[20..]));
        objects.extend(foreign.iter().map(|key| (key.clone(), vec![0])));
    };
    site.check_tolerates(add_foreign_objects).await?;
    fs::remove_dir_all(site.path("a"))?;
    site.check_restore().await?;
    assert!(foreign.iter().all(|key| mock.state().objects.contains_key(key)));
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_odd_file_in_the_directory_stops_archiving_or_a_command() -> TestResult<()> {
    let site = Site::new("")?;
    let add_foreign_files = || {
        for dir in ["", "manifests", "state", "data"].map(|dir| site.path("a/archive").join(dir)) {
            for name in [&b"\xff\xfe"[..], b"\r\n\x1b[2J", &[b'x'; 255]] {
                fs::write(dir.join(OsStr::from_bytes(name)), "x").unwrap();
            }
            symlink("absent", dir.join("dangling")).unwrap();
            symlink("loop", dir.join("loop")).unwrap();
            symlink("..", dir.join("parent")).unwrap();
        }
    };
    site.check_tolerates(add_foreign_files).await?;
    fs::rename(site.path("a/archive"), site.path("survivor"))?;
    fs::remove_dir_all(site.path("a"))?;
    fs::create_dir(site.path("a"))?;
    fs::rename(site.path("survivor"), site.path("a/archive"))?;
    site.check_restore().await
}

fn anonymous_mib(process: &Process) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid())).unwrap();
    let line = status.lines().find_map(|line| line.strip_prefix("RssAnon:")).unwrap();
    line.trim().trim_end_matches(" kB").parse::<u64>().unwrap() >> 10
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_the_memory_of_a_replay_returns_to_the_system() -> TestResult<()> {
    /// Of 256 KiB each, which makes 64 MiB.
    const MESSAGES: i64 = 256;
    let site = Site::new("")?;
    let process = site.start()?;
    site.shell.ok("topic create t --queues 1 --retention 30d");
    for _ in 0..MESSAGES {
        site.client.send(&site.address, "t", &"x".repeat(256 << 10)).await?;
    }
    site.expire_log().await;
    process.stop()?;

    let process = site.start()?;
    let before = anonymous_mib(&process);
    let mut from = 0;
    while from < MESSAGES {
        from += site.client.pull(&site.address, "t", QueueOffset(from)).await?.len() as i64;
    }
    until("the memory has returned", || async { anonymous_mib(&process) < before + 32 }).await;
    process.stop()
}
