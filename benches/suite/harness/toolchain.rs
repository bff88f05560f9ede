//! Builds of the other servers and of the drivers. drivers/java/pom.xml and drivers/nats/go.mod pin their versions.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use super::process::output;
use crate::Result;

const SOURCES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/benches/suite/drivers");
const BUILDS: &str = concat!(env!("CARGO_TARGET_TMPDIR"), "/suite");

/// Builds a profile of the Maven project and returns its class path.
pub fn class_path(profile: &str) -> Result<String> {
    let (source, build) = (Path::new(SOURCES).join("java"), Path::new(BUILDS).join(profile));
    let jars = build.join("classpath");
    // Maven runs only if a source file is newer than the last build, because it needs several seconds even if it has
    // nothing to do.
    let built_at = fs::metadata(&jars).and_then(|file| file.modified()).ok();
    let is_newer = |file: &PathBuf| fs::metadata(file).and_then(|file| file.modified()).ok() > built_at;
    if super::files::files_below(&source)?.iter().any(is_newer) {
        let _missing = fs::remove_dir_all(&build);
        let mut maven = Command::new("mvn");
        maven.current_dir(source).args(["-B", "-q", "process-classes", "-P", profile]);
        output(maven.arg(format!("-Dbench.build={}", build.display())))?;
    }
    Ok(format!("{}:{}", build.join("classes").display(), fs::read_to_string(jars)?.trim()))
}

/// Builds a package of the Go module and returns the path of the program.
pub fn go_program(package: &str, name: &str) -> Result<PathBuf> {
    let (source, program) = (Path::new(SOURCES).join("nats"), Path::new(BUILDS).join(name));
    output(Command::new("go").current_dir(source).args(["build", "-buildvcs=false", "-o"]).arg(&program).arg(package))?;
    Ok(program)
}
