//! Generates the server and the client from `shop.proto`, without `protoc`.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo::rerun-if-changed=shop.proto");
    tonic_prost_build::compile_fds(protox::compile(["shop.proto"], ["."])?)?;
    Ok(())
}
