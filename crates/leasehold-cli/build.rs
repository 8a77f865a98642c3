//! Stops the build with one message on systems that are not Unix, before the compiler prints dozens.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var_os("CARGO_CFG_UNIX").is_none() {
        println!(
            "cargo::error=the command leasehold needs Unix signals and processes; on Windows, use WSL"
        );
    }
}
