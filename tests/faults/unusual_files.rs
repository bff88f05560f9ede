//! Files on unusual mounts, and configuration files that are links or belong to another user.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::Path;
use std::process::Command as Program;

use mqcontainer_env::{Disk, SystemDisk};
use mqcontainer_protocol::codes::request;
use mqcontainer_protocol::command::Command;

use crate::disk;
use crate::support::namespaces::run_isolated;
use crate::support::{TestClient, TestContainer, TestResult, free_port, java_conf};

fn run(program: &str, arguments: &[&str]) -> TestResult<()> {
    let status = Program::new(program).args(arguments).status()?;
    if status.success() { Ok(()) } else { Err(format!("{program} {arguments:?}: {status}").into()) }
}

/// Writes a broker's configuration to `target` and starts the broker with `conf`, a link to `target` or a bind mount of
/// it. Then changes one key at run time and asserts that the change was written to `target`.
fn assert_update_reaches_target(conf: &Path, target: &Path) -> TestResult<()> {
    let (port, store) = (free_port(), tempfile::tempdir()?);
    let before = java_conf("a", port, store.path());
    fs::write(target, &before)?;
    tokio::runtime::Runtime::new()?.block_on(async {
        let running = TestContainer::start(&format!("[[broker]]\ninclude = \"{}\"\n", conf.display())).await?;
        let body = b"fileReservedTime=9".to_vec().into();
        let update = Command { code: request::UPDATE_BROKER_CONFIG, body, ..Command::default() };
        TestClient::new().call(&format!("127.0.0.1:{port}"), update).await?;
        running.stop().await;
        TestResult::Ok(())
    })?;
    assert_eq!(fs::read_to_string(target)?, format!("{before}fileReservedTime=9\n"));
    assert!(!conf.with_added_extension("new").exists());
    Ok(())
}

#[test]
fn an_updated_configuration_file_keeps_its_links_owner_mode_and_mount() -> TestResult<()> {
    run_isolated(|| {
        run("ip", &["link", "set", "lo", "up"])?;
        let dir = tempfile::tempdir()?;
        let [target, symbolic, hard, mounted] =
            ["target", "symbolic", "hard", "mounted"].map(|name| dir.path().join(name).with_extension("conf"));
        fs::write(&target, "")?;
        fs::set_permissions(&target, Permissions::from_mode(0o640))?;
        // Give the file to another user if possible. In a user namespace, only root exists, so the owner stays 0.
        let owner = if chown(&target, Some(3000), Some(3000)).is_ok() { 3000 } else { 0 };
        symlink(&target, &symbolic)?;
        assert_update_reaches_target(&symbolic, &target)?;
        let metadata = fs::metadata(&target)?;
        assert!(symbolic.is_symlink());
        assert_eq!((metadata.uid(), metadata.gid(), metadata.mode() & 0o777), (owner, owner, 0o640));

        fs::write(&mounted, "")?;
        run("mount", &["--bind", target.to_str().unwrap(), mounted.to_str().unwrap()])?;
        assert_update_reaches_target(&mounted, &target)?;
        run("umount", &[mounted.to_str().unwrap()])?;

        fs::hard_link(&target, &hard)?;
        assert_update_reaches_target(&hard, &target)
    })
}

#[test]
fn a_configuration_file_that_is_overwritten_on_a_full_disk_keeps_its_content() -> TestResult<()> {
    run_isolated(|| {
        let dir = tempfile::tempdir()?;
        disk::mount(dir.path(), "1m")?;
        let (conf, before) = (dir.path().join("a.conf"), "a".repeat(4095));
        fs::write(&conf, &before)?;
        // A file with a second link is overwritten in place.
        fs::hard_link(&conf, dir.path().join("link"))?;
        assert!(SystemDisk.rewrite_operator_file(&conf, &vec![b'b'; 2 << 20]).is_err());
        assert!(fs::read_to_string(&conf)? == before, "the old content must be restored");
        Ok(())
    })
}

/// Linking across two mounts fails as it does on a file system without hard links.
#[test]
fn a_file_and_its_backup_are_replaced_where_no_hard_link_can_be_made() -> TestResult<()> {
    run_isolated(|| {
        let (dir, other_mount) = (tempfile::tempdir()?, tempfile::tempdir()?);
        disk::mount(other_mount.path(), "1m")?;
        let (file, backup) = (dir.path().join("topics.json"), other_mount.path().join("topics.json.bak"));
        for version in ["1", "2", "3"] {
            SystemDisk.replace(&file, version.as_bytes(), Some(&backup))?;
        }
        assert_eq!([fs::read_to_string(file)?, fs::read_to_string(backup)?], ["3", "2"]);
        run("umount", &[other_mount.path().to_str().unwrap()])
    })
}
