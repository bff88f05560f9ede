//! External toolchains. Finds java, mvn and go, and caches the built client programs by source hash under the target
//! directory.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};

use crate::support::skip;

/// Class paths of the built Java programs.
pub struct Java {
    pub client_5_5_1: String,
    pub client_5_5_0: String,
    pub client_4_9_8: String,
    pub server_5_5_0: String,
    pub proxy_5_5_0: String,
}

/// Builds and returns the Java programs, or `None` if java or mvn is missing.
pub fn java() -> Option<&'static Java> {
    static JAVA: OnceLock<Java> = OnceLock::new();
    (JAVA.get().is_some() || (is_installed("java", "-version") && is_installed("mvn", "-v")))
        .then(|| JAVA.get_or_init(build_java))
}

/// Returns the class path of the servers and the client of a RocketMQ release, or `None` if java or mvn is missing.
pub fn java_release(version: &str) -> Option<String> {
    (is_installed("java", "-version") && is_installed("mvn", "-v")).then(|| {
        let _maven_guard = lock_maven();
        let build_dir = build_cached_variant("java_release", version, |source, build_dir| {
            let mut mvn = maven(source, build_dir);
            mvn.arg(format!("-Drocketmq.version={version}"));
            mvn
        });
        class_path_of(&build_dir.join("release"))
    })
}

/// Builds the Go program and returns its path, or `None` if go is missing.
pub fn go() -> Option<&'static Path> {
    static GO: OnceLock<PathBuf> = OnceLock::new();
    (GO.get().is_some() || is_installed("go", "version")).then(|| GO.get_or_init(build_go).as_path())
}

/// Returns whether `tool` runs successfully with `version_flag`. If it does not, the calling test is reported as
/// skipped.
pub fn is_installed(tool: &str, version_flag: &str) -> bool {
    let found = Command::new(tool).arg(version_flag).stdout(Stdio::null()).stderr(Stdio::null()).status();
    let installed = found.is_ok_and(|status| status.success());
    if !installed {
        skip(&format!("{tool} is not installed"));
    }
    installed
}

/// Returns the lock to hold while mvn runs. Concurrent runs that download the same files into an empty repository can
/// corrupt them.
pub fn lock_maven() -> MutexGuard<'static, ()> {
    static MAVEN_LOCK: Mutex<()> = Mutex::new(());
    MAVEN_LOCK.lock().unwrap_or_else(PoisonError::into_inner)
}

fn maven(source: &Path, build_dir: &Path) -> Command {
    let mut mvn = Command::new("mvn");
    mvn.args(["-B", "-q", "process-classes"])
        .arg(format!("-Dinterop.build={}", build_dir.display()))
        .current_dir(source);
    mvn
}

fn class_path_of(module: &Path) -> String {
    let jars = fs::read_to_string(module.join("classpath")).expect("class path written by maven");
    format!("{}:{}", module.join("classes").display(), jars.trim())
}

fn build_java() -> Java {
    let _maven_guard = lock_maven();
    let build_dir = build_cached("java", maven);
    let class_path = |module: &str| class_path_of(&build_dir.join(module));
    Java {
        client_5_5_1: class_path("client-5.5.1"),
        client_5_5_0: class_path("client-5.5.0"),
        client_4_9_8: class_path("client-4.9.8"),
        server_5_5_0: class_path("server-5.5.0"),
        proxy_5_5_0: class_path("proxy-5.5.0"),
    }
}

fn build_go() -> PathBuf {
    let build_dir = build_cached("go", |source, build_dir| {
        let mut go = Command::new("go");
        go.args(["build", "-o"]).arg(build_dir.join("interop")).arg(".").current_dir(source);
        go
    });
    build_dir.join("interop")
}

/// Builds the sources in `tests/interop/<source_dir_name>` unless a build of exactly these sources exists. `command`
/// receives the source and build directories and returns the build command. Returns the build directory.
pub fn build_cached(source_dir_name: &str, command: impl FnOnce(&Path, &Path) -> Command) -> PathBuf {
    build_cached_by_file(source_dir_name, "", command)
}

/// Like `build_cached`, with a separate build for each `variant` of the same sources.
pub fn build_cached_variant(
    source_dir_name: &str,
    variant: &str,
    command: impl FnOnce(&Path, &Path) -> Command,
) -> PathBuf {
    build_unless_cached(source_dir_name, "", variant, command)
}

/// Like `build_cached`, but only `file` determines whether the cached build is current. If `file` is empty, all source
/// files do.
pub fn build_cached_by_file(
    source_dir_name: &str,
    file: &str,
    command: impl FnOnce(&Path, &Path) -> Command,
) -> PathBuf {
    build_unless_cached(source_dir_name, file, "", command)
}

fn build_unless_cached(
    source_dir_name: &str,
    file: &str,
    variant: &str,
    command: impl FnOnce(&Path, &Path) -> Command,
) -> PathBuf {
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/interop").join(source_dir_name);
    let mut hash = crc32fast::Hasher::new();
    hash.update(variant.as_bytes());
    match file {
        "" => hash_files(&source, Path::new(""), &mut hash),
        file => hash.update(&fs::read(source.join(file)).unwrap()),
    }
    let build_dir =
        Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("interop-{source_dir_name}-{:08x}", hash.finalize()));
    fs::create_dir_all(&build_dir).unwrap();
    // A second build would replace the files that another test is already using.
    let lock = fs::File::create(build_dir.with_added_extension("lock")).unwrap();
    lock.lock().unwrap();
    let done_marker = build_dir.join("done");
    if !done_marker.exists() {
        let output = command(&source, &build_dir).output().expect("start the build");
        assert!(
            output.status.success(),
            "build of {}:\n{}{}",
            source.display(),
            String::from_utf8_lossy(&output.stdout),
            String::from_utf8_lossy(&output.stderr)
        );
        fs::write(done_marker, "").unwrap();
    }
    build_dir
}

/// Hashes the names and contents of all files under `dir`. Names are relative to `source`, so that a copied checkout
/// still finds its cached build.
fn hash_files(source: &Path, dir: &Path, hash: &mut crc32fast::Hasher) {
    let mut names: Vec<PathBuf> = fs::read_dir(source.join(dir))
        .unwrap()
        .map(|entry| dir.join(entry.unwrap().file_name()))
        .filter(|name| !name.ends_with("target"))
        .collect();
    names.sort();
    for name in names {
        let path = source.join(&name);
        if path.is_dir() {
            hash_files(source, &name, hash);
        } else {
            hash.update(name.to_string_lossy().as_bytes());
            hash.update(&fs::read(&path).unwrap());
        }
    }
}
