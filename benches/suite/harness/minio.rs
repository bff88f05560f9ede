//! A MinIO server on loopback, as the archive's bucket.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use tempfile::TempDir;

use super::process::{Processes, free_port, loopback};
use super::{files, http_get, wait_for};
use crate::Result;

const USER: &str = "benchmark";
const PASSWORD: &str = "benchmark-secret";

pub struct Minio {
    process: Processes,
    address: String,
    dir: TempDir,
}

impl Minio {
    pub fn start() -> Result<Minio> {
        let minio =
            Minio { process: Processes::default(), address: loopback(free_port()?), dir: files::temporary_dir()? };
        fs::create_dir_all(minio.bucket_dir())?;
        let credentials = format!("AWS_ACCESS_KEY_ID={USER}\nAWS_SECRET_ACCESS_KEY={PASSWORD}\n");
        fs::write(minio.dir.path().join("credentials"), credentials)?;
        let mut command = Command::new("minio");
        command.args(["server", "data", "--certs-dir", "certs", "--quiet", "--address", &minio.address]);
        command.envs([("MINIO_ROOT_USER", USER), ("MINIO_ROOT_PASSWORD", PASSWORD)]);
        command.envs([("MINIO_BROWSER", "off"), ("MINIO_UPDATE", "off")]);
        minio.process.start("minio", minio.dir.path(), &mut command)?;
        wait_for("MinIO", || {
            minio.process.ensure_running()?;
            Ok(http_get(&minio.address, "/minio/health/cluster").is_ok())
        })?;
        Ok(minio)
    }

    /// Returns the directory in which MinIO keeps the bucket.
    pub fn bucket_dir(&self) -> PathBuf {
        self.dir.path().join("data/archive")
    }

    /// Returns the `[archive]` table for this server.
    pub fn toml(&self) -> String {
        let credentials = self.dir.path().join("credentials");
        format!(
            "[archive]\nurl = \"s3://archive\"\nendpoint = \"http://{}\"\ncredentials_file = {credentials:?}\n",
            self.address
        )
    }
}
