//! A MinIO server on loopback with one bucket, which a test can pause, kill and restart.
//!
//! With `TEST_S3_SERVER=seaweedfs`, the server is SeaweedFS instead.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs, thread};

use mqcontainer::internal;
use mqcontainer_config::Config;
use mqcontainer_env::{Bucket, BucketOptions, ObjectStore};
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use tempfile::TempDir;

use super::{DEADLINE, TestResult, ports, skip};

pub const BUCKET: &str = "archive";
pub const PREFIX: &str = "test";
pub const ACCESS_KEY: &str = "test-access-key";
pub const SECRET_KEY: &str = "test-secret-key";

/// The server is killed and its data removed when this value is dropped.
pub struct Minio {
    program: PathBuf,
    dir: TempDir,
    /// SeaweedFS also uses the next few ports.
    port: u16,
    uses_tls: bool,
    child: Option<Child>,
}

impl Minio {
    /// Starts a server without TLS. If MinIO is not installed, reports the test as skipped and returns `None`.
    pub fn start() -> TestResult<Option<Minio>> {
        Minio::start_with(false)
    }

    /// Like `start`, with a certificate from a new CA, which `toml` names as `ca_file`.
    pub fn start_with_tls() -> TestResult<Option<Minio>> {
        Minio::start_with(true)
    }

    fn start_with(uses_tls: bool) -> TestResult<Option<Minio>> {
        let name = if is_seaweedfs() { "weed" } else { "minio" };
        let Some(program) = find_installed(name) else {
            skip(&format!("{name} is not installed"));
            return Ok(None);
        };
        let port = ports::claim(if is_seaweedfs() { &[0, 1, 2, 3, 4, 5, 6, 7] } else { &[0] });
        let mut minio = Minio { program, dir: tempfile::tempdir()?, port, uses_tls, child: None };
        // MinIO serves each top-level directory as a bucket. SeaweedFS creates a bucket with its first object.
        fs::create_dir_all(minio.dir.path().join("data").join(BUCKET))?;
        fs::write(minio.credentials_file(), credentials(ACCESS_KEY, SECRET_KEY))?;
        if uses_tls {
            write_certificates(&minio.dir.path().join("certs"), &minio.ca_file())?;
        }
        minio.restart()?;
        Ok(Some(minio))
    }

    pub fn endpoint(&self) -> String {
        format!("{}://127.0.0.1:{}", if self.uses_tls { "https" } else { "http" }, self.port)
    }

    pub fn credentials_file(&self) -> PathBuf {
        self.dir.path().join("credentials")
    }

    pub fn ca_file(&self) -> PathBuf {
        self.dir.path().join("ca.crt")
    }

    /// Returns the `[archive]` table for this server. A test may append further keys, such as `read_timeout`.
    pub fn toml(&self) -> String {
        let ca_line = if self.uses_tls { format!("ca_file = {:?}\n", self.ca_file()) } else { String::new() };
        format!(
            "[archive]\nurl = \"s3://{BUCKET}/{PREFIX}\"\nendpoint = \"{}\"\ncredentials_file = {:?}\n{ca_line}",
            self.endpoint(),
            self.credentials_file()
        )
    }

    /// Returns the options that `toml` results in, with time limits that a busy machine does not reach.
    pub fn options(&self) -> TestResult<BucketOptions> {
        let text = format!("[namesrv]\n{}", self.toml());
        let config = Config::load(Path::new("container.toml"), text.as_bytes(), &internal::host_env())?.0;
        let options = config.archive.bucket.ok_or("the configuration has no bucket")?;
        Ok(BucketOptions { read_timeout: DEADLINE, write_timeout: DEADLINE, ..options })
    }

    /// Returns the objects below `PREFIX/subdir`, for a test to inspect or damage.
    pub fn objects(&self, subdir: &str) -> TestResult<Arc<dyn ObjectStore>> {
        Ok(Bucket::connect(&self.options()?)?.objects(subdir))
    }

    /// Stops the process with SIGSTOP. The kernel still accepts connections, but no request gets a response.
    pub fn pause(&self) -> TestResult<()> {
        kill_process(self.pid()?, Signal::STOP)?;
        waitid(WaitId::Pid(self.pid()?), WaitIdOptions::STOPPED)?;
        Ok(())
    }

    /// Continues after `pause`. The server may then carry out requests whose clients have given up.
    pub fn resume(&self) -> TestResult<()> {
        Ok(kill_process(self.pid()?, Signal::CONT)?)
    }

    /// Kills the process with SIGKILL, so that connections are refused. The objects remain.
    pub fn kill(&mut self) -> TestResult<()> {
        if let Some(mut child) = self.child.take() {
            child.kill()?;
            child.wait()?;
        }
        Ok(())
    }

    /// Kills the process if it runs, starts it with the same port and data, and waits until it serves the bucket.
    pub fn restart(&mut self) -> TestResult<()> {
        self.kill()?;
        let dir = self.dir.path();
        let log = fs::File::create(dir.join("log"))?;
        let mut command = Command::new(&self.program);
        command.env_clear().env("HOME", dir);
        if is_seaweedfs() {
            self.configure_seaweedfs(&mut command);
        } else {
            self.configure_minio(&mut command);
        }
        self.child = Some(command.stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log).spawn()?);
        self.wait_until_ready()
    }

    fn configure_minio(&self, command: &mut Command) {
        let dir = self.dir.path();
        command.arg("server").arg(dir.join("data")).arg("--certs-dir").arg(dir.join("certs"));
        command.args(["--quiet", "--address", &format!("127.0.0.1:{}", self.port)]);
        command.env("MINIO_ROOT_USER", ACCESS_KEY).env("MINIO_ROOT_PASSWORD", SECRET_KEY);
        // The server must neither open a console port nor look for updates.
        command.env("MINIO_BROWSER", "off").env("MINIO_UPDATE", "off");
    }

    fn configure_seaweedfs(&self, command: &mut Command) {
        let dir = self.dir.path();
        command.current_dir(dir).env("TMPDIR", dir);
        command.env("AWS_ACCESS_KEY_ID", ACCESS_KEY).env("AWS_SECRET_ACCESS_KEY", SECRET_KEY);
        command.args(["-logtostderr", "server", "-dir=data", "-ip=127.0.0.1", "-master.telemetry=false"]);
        command.args(["-master.volumeSizeLimitMB=64", "-volume.max=100", "-filer.localSocket=filer.sock"]);
        command.args(["-s3", "-s3.port.iceberg=0", "-s3.localSocket=s3.sock"]);
        for (service, port) in ["s3", "master", "volume", "filer"].into_iter().zip((self.port..).step_by(2)) {
            command.args([format!("-{service}.port={port}"), format!("-{service}.port.grpc={}", port + 1)]);
        }
        if self.uses_tls {
            command.args(["-s3.cert.file=certs/public.crt", "-s3.key.file=certs/private.key"]);
        }
    }

    fn wait_until_ready(&mut self) -> TestResult<()> {
        let objects = Bucket::connect(&BucketOptions { prefix: String::new(), ..self.options()? })?.objects("");
        // SeaweedFS lists objects before it can store or read any.
        let write_and_delete = || objects.put("ready", "x".into()).and_then(|()| objects.delete("ready"));
        let start = Instant::now();
        while let Err(error) = write_and_delete() {
            let has_exited = self.child.as_mut().ok_or("MinIO is not running")?.try_wait()?.is_some();
            if has_exited || start.elapsed() > DEADLINE {
                let log = fs::read_to_string(self.dir.path().join("log"))?;
                return Err(format!("MinIO did not become ready: {error}\n{log}").into());
            }
            thread::sleep(Duration::from_millis(20));
        }
        Ok(())
    }

    fn pid(&self) -> TestResult<Pid> {
        Ok(Pid::from_child(self.child.as_ref().ok_or("MinIO is not running")?))
    }
}

impl Drop for Minio {
    fn drop(&mut self) {
        let _already_gone = self.kill();
    }
}

/// Returns the content of a credentials file.
pub fn credentials(access_key: &str, secret_key: &str) -> String {
    format!("AWS_ACCESS_KEY_ID={access_key}\nAWS_SECRET_ACCESS_KEY={secret_key}\n")
}

/// Returns whether a write to a missing bucket creates it.
pub fn creates_missing_buckets() -> bool {
    is_seaweedfs()
}

fn is_seaweedfs() -> bool {
    env::var_os("TEST_S3_SERVER").is_some_and(|name| name == "seaweedfs")
}

/// Returns the path of SeaweedFS.
pub fn find_seaweedfs() -> Option<PathBuf> {
    find_installed("weed")
}

/// Looks on the PATH and in the directory into which the scripts in `.ci` install a program.
fn find_installed(name: &str) -> Option<PathBuf> {
    let home_cache = || Some(Path::new(&env::var_os("HOME")?).join(".cache"));
    let cache = env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(home_cache);
    let path = env::var_os("PATH").unwrap_or_default();
    let dirs = env::split_paths(&path).chain(cache.map(|cache| cache.join(format!("mqcontainer/{name}/bin"))));
    dirs.map(|dir| dir.join(name)).find(|program| program.is_file())
}

/// Writes a certificate for 127.0.0.1 and its key under the names that MinIO expects, and a new CA that issued it.
pub fn write_certificates(dir: &Path, ca_file: &Path) -> TestResult<()> {
    let mut ca = CertificateParams::default();
    ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    ca.distinguished_name.push(DnType::CommonName, "test CA");
    let ca = CertifiedIssuer::self_signed(ca, KeyPair::generate()?)?;
    let key = KeyPair::generate()?;
    let certificate = CertificateParams::new(["127.0.0.1".to_owned()])?.signed_by(&key, &ca)?;
    fs::create_dir_all(dir)?;
    fs::write(dir.join("public.crt"), certificate.pem())?;
    fs::write(dir.join("private.key"), key.serialize_pem())?;
    Ok(fs::write(ca_file, ca.pem())?)
}
