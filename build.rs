//! Has the linker put the functions that messages pass through side by side (`link/hot.ld`).

use std::env;

fn main() {
    println!("cargo::rerun-if-changed=link/hot.ld");
    let variable = |name| env::var(name).unwrap_or_default();
    // LLD and GNU ld read the script. Somebody's own choice of a linker may not.
    let flags = variable("CARGO_ENCODED_RUSTFLAGS");
    let has_usual_linker = variable("RUSTC_LINKER").is_empty() && !flags.contains("link");
    if variable("PROFILE") == "release" && variable("TARGET").ends_with("-linux-gnu") && has_usual_linker {
        println!("cargo::rustc-link-arg-bins=-T{}/link/hot.ld", variable("CARGO_MANIFEST_DIR"));
    }
}
