//! A disk of its own for a folder.

use std::path::Path;
use std::process::Command;

use crate::support::Outcome;

/// Puts an empty disk of this size (`100m`) in the place of a folder. It ends with the world.
pub fn mount(dir: &Path, size: &str) -> Outcome<()> {
    let size = format!("size={size}");
    let mounted = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "disk"]).arg(dir).status()?;
    if mounted.success() { Ok(()) } else { Err(format!("mount: {mounted}").into()) }
}
