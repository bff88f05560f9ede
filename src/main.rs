//! The program `mqcontainer`. Its command line is in `src/cli`.

#[cfg(target_os = "linux")]
fn main() -> std::process::ExitCode {
    mqcontainer::internal::main()
}

#[cfg(not(target_os = "linux"))]
fn main() {
    compile_error!("mqcontainer runs only on Linux; on other systems, use a Linux container or virtual machine");
}
