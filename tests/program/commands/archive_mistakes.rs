//! The manual's procedures for mistakes with an archive: undoing a removal, a drill beside the original, and a disk that is
//! not mounted.

use std::fs;
use std::time::Instant;

use serde_json::{Value, json};

use super::archive::{BUCKET_DIR, Layout, Site, names, wait_until};
use super::{FAILED, INCOMPLETE, UNHEALTHY};
use crate::support::archive::log_files;
use crate::support::minio::Minio;
use crate::support::store_fixtures::copy_dir;
use crate::support::{DEADLINE, TestResult};

const HISTORY: [&str; 3] = ["0:1", "1:2", "2:3"];
/// What `archive list` can advise about the objects of an archive.
const KEEP: &str = "Do not delete its objects";
const DELETE: &str = "You can delete them";

impl Site {
    fn close_log_file_and_await_its_deletion(&self) {
        self.close_log_file();
        let store = self.path("disk/a-0");
        wait_until("the closed files are deleted", || log_files(&store).len() == 1);
    }

    /// Returns the advice that `archive list` prints for `archive`, which is an entry of its JSON output.
    fn advice_on(&self, archive: &Value) -> Vec<&'static str> {
        let printed = self.run("archive list --broker a").ok();
        let id = archive["id"].as_str().unwrap();
        let section = printed.split("\nArchive ").find(|section| section.starts_with(id)).unwrap();
        [KEEP, DELETE].into_iter().filter(|advice| section.contains(advice)).collect()
    }

    /// Returns a stopped, separate broker whose store has what `archive restore` needs of this site.
    fn recovery_site(&self, minio: Option<&Minio>) -> TestResult<Site> {
        let recovery = Site::new(Layout::Lone, minio)?;
        if minio.is_none() {
            let [from, to] = [self, &recovery].map(|site| site.path("disk/a-0/archive"));
            let started = Instant::now();
            // The running broker may rename a file that the copy has just listed.
            while let Err(error) = copy_dir(&from, &to) {
                assert!(started.elapsed() < DEADLINE, "{error}");
                fs::remove_dir_all(&to)?;
            }
        }
        Ok(recovery)
    }
}

/// Follows "Undo a purge, an expiry or a deletion".
fn undo(mistake: &str, minio: Option<&Minio>) -> TestResult<()> {
    let site = Site::with_three_uploads(minio)?;
    let process = site.start()?;
    site.shell.run(mistake).expect(FAILED, "the archived bytes leave after 72h");
    site.shell.ok(&format!("{mistake} --yes"));
    site.await_archive(&[]);
    site.close_log_file_and_await_its_deletion();

    let recovery = site.recovery_site(minio)?;
    recovery.run("archive restore --yes").expect(FAILED, "nothing to restore");
    recovery.run("archive restore --include-removed --yes").ok();
    let recovery_process = recovery.start()?;
    assert_eq!(recovery.read("t"), HISTORY);

    match mistake {
        "topic delete t" => site.create_topic("t"),
        _ => drop(site.shell.ok("topic update t --retention 30d")),
    }
    let lines = recovery.shell.ok("read t --json");
    site.shell.run_with_input("send t --from-json", lines.as_bytes()).ok();
    let bodies: Vec<_> = site.read("t").iter().map(|message| message[2..].to_owned()).collect();
    assert_eq!(bodies, ["1", "2", "3"]);
    recovery_process.stop()?;
    process.stop()?;
    site.run("archive verify").ok();
    Ok(())
}

#[test]
fn a_purge_is_undone_from_the_bucket() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    undo("topic purge t", Some(&minio))
}

#[test]
fn slow_a_lowered_retention_is_undone_from_the_bucket() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    undo("topic update t --retention 1s", Some(&minio))
}

#[test]
fn a_deletion_is_undone_from_a_copy_of_the_directory() -> TestResult<()> {
    undo("topic delete t", None)
}

#[test]
fn slow_a_deleted_topic_is_recovered_although_its_name_is_in_use_again() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    let process = site.start()?;
    site.shell.ok("topic delete t --yes");
    // The option has a resolution of one second.
    let second = || chrono::Local::now().format("%Y-%m-%dT%H:%M:%S").to_string();
    let deleted_at = second();
    wait_until("the next second", || second() != deleted_at);
    let before = second();
    site.create_topic("t");
    site.shell.ok("send t new");
    site.await_archive(&[("t", 1)]);
    process.stop()?;

    let recovery = site.recovery_site(Some(&minio))?;
    recovery.run("archive restore --include-removed --dry-run").expect(0, "was deleted and created again");
    recovery.run(&format!("archive restore --include-removed --before {before} --yes")).ok();
    assert_eq!(recovery.messages()?, HISTORY);
    Ok(())
}

#[test]
fn slow_a_copy_that_deletes_a_topic_leaves_the_original_and_its_recovery_intact() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::with_three_uploads(Some(&minio))?;
    site.edit_config("[archive]\n", "[archive]\ndelete_after = 0\n")?;
    site.run("backup saved").ok();
    let objects = minio.objects(BUCKET_DIR)?;
    let data = names(&*objects, "data", "");
    for method in ["restore", "archive restore", "cp"] {
        let copy = Site::new(Layout::Lone, Some(&minio))?;
        copy.edit_config("[archive]\n", "[archive]\ndelete_after = 0\n")?;
        match method {
            "restore" => drop(copy.run(&format!("restore {}", site.path("saved").display())).ok()),
            "archive restore" => drop(copy.run("archive restore --yes").ok()),
            _ => assert!(
                std::process::Command::new("cp")
                    .arg("-a")
                    .args([site.path("disk"), copy.path("disk")])
                    .status()?
                    .success()
            ),
        }
        let original = site.start()?;
        let process = copy.start()?;
        assert_eq!(copy.read("t"), HISTORY, "{method}");
        copy.shell.ok("topic delete t --yes");
        // The copy has deleted whatever it will by the time that it has uploaded a later file.
        copy.create_topic("own");
        copy.shell.ok("send own 1");
        let manifests = names(&*objects, "manifests", "").len();
        copy.close_log_file_and_await_its_deletion();
        assert!(names(&*objects, "manifests", "").len() > manifests);
        process.stop()?;
        let stored = names(&*objects, "data", "");
        assert!(data.iter().all(|name| stored.contains(name)), "{method}");
        site.await_succession();
        let listing = site.json("archive list --broker a")["brokers"][0].take();
        let ended = listing["superseded_archives"].as_array().unwrap();
        assert!(ended.iter().all(|archive| archive["is_removable"] == true), "{listing:#}");
        assert_eq!(listing["archives"][0]["is_removable"], false);
        assert_eq!(site.advice_on(&ended[0]), [DELETE]);
        assert_eq!(site.advice_on(&listing["archives"][0]), [KEEP]);
        original.stop()?;
        assert_eq!(site.messages()?, HISTORY, "{method}");
    }
    site.lose_disk()?;
    site.run("archive restore --yes").expect(0, "is left out");
    let process = site.start()?;
    assert_eq!(site.read("t"), HISTORY);
    // The restored broker writes its state to the bucket in the background.
    wait_until("the lost site is superseded", || {
        site.json("archive list --broker a")["brokers"][0]["superseded_archives"].as_array().unwrap().len() == 4
    });
    process.stop()?;
    let listing = site.json("archive list --broker a")["brokers"][0].take();
    let mut archives = ["archives", "superseded_archives"].into_iter().flat_map(|key| listing[key].as_array().unwrap());
    let lost = archives.find(|archive| archive["copy_of"] == json!([])).unwrap();
    assert!(lost["is_removable"] == false && lost["needed_by"].as_array().unwrap().len() == 4, "{listing:#}");
    assert_eq!(site.advice_on(lost), [KEEP]);
    Ok(())
}

#[test]
fn a_grace_period_without_a_unit_gets_a_warning() -> TestResult<()> {
    for (value, is_doubtful) in [("72", true), ("\"72\"", true), ("0", false), ("\"72s\"", false)] {
        let site = Site::new(Layout::Lone, None)?;
        site.edit_config("[[broker]]", &format!("[archive]\ndelete_after = {value}\n[[broker]]"))?;
        let checked = site.run("check");
        assert_eq!(
            (checked.code, checked.stderr.contains("a plain number means seconds")),
            (0, is_doubtful),
            "{checked:?}"
        );
    }
    Ok(())
}

#[test]
fn a_disk_that_is_not_mounted_is_an_outage_with_a_way_out() -> TestResult<()> {
    let site = Site::with_three_uploads(None)?;
    let process = site.start()?;
    site.close_log_file_and_await_its_deletion();
    process.stop()?;
    fs::rename(site.path("disk/a-0/archive"), site.path("unmounted"))?;
    site.run("backup saved").expect(INCOMPLETE, "is missing or empty");

    let process = site.launch()?;
    wait_until("status names the cause", || site.shell.run("status").stdout.contains("is missing or empty"));
    let status = site.shell.run("status").expect(UNHEALTHY, "");
    assert!(status.contains("mount or restore the right directory") && status.contains("archiveMarker"), "{status}");
    assert_ne!(site.shell.run("read t --timeout 3s").code, 0);
    site.shell.ok("send t 4");
    process.stop()?;
    assert!(!site.path("disk/a-0/archive").exists());

    fs::rename(site.path("unmounted"), site.path("disk/a-0/archive"))?;
    assert_eq!(site.messages()?, ["0:1", "1:2", "2:3", "3:4"]);

    fs::remove_dir_all(site.path("disk/a-0/archive"))?;
    fs::remove_file(site.path("disk/a-0/archiveMarker"))?;
    assert_eq!(site.messages()?, ["3:4"]);
    Ok(())
}

#[test]
fn a_site_is_recovered_with_the_messages_of_a_file_that_was_not_full() -> TestResult<()> {
    let Some(minio) = Minio::start()? else { return Ok(()) };
    let site = Site::new(Layout::Lone, Some(&minio))?;
    site.edit_config("[archive]\n", "[archive]\nupload_within = \"1s\"\n")?;
    let process = site.start()?;
    site.create_topic("t");
    for count in 1..=3 {
        site.shell.ok(&format!("send t {count}"));
        wait_until("the message is uploaded", || {
            site.json("archive list --broker a")["brokers"][0]["archives"][0]["topics"][0]["messages"] == count
        });
    }
    process.kill()?;
    site.lose_disk()?;
    site.run("archive restore --yes").ok();
    assert_eq!(site.messages()?, HISTORY);
    Ok(())
}
