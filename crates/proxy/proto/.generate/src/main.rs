//! Writes proto/generated from the interfaces in proto/.

use std::path::Path;

use prost::Message;

const FILES: [&str; 3] =
    ["apache/rocketmq/v2/service.proto", "grpc/health/v1/health.proto", "grpc/reflection/v1/reflection.proto"];

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let proto = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let out = proto.join("generated");
    std::fs::create_dir_all(&out)?;
    let mut descriptors = protox::compile(FILES, [&proto])?;
    for file in &mut descriptors.file {
        file.source_code_info = None;
    }
    std::fs::write(out.join("descriptors.bin"), descriptors.encode_to_vec())?;
    prost_build::Config::new()
        .out_dir(out)
        .compile_well_known_types()
        .bytes(["."])
        .btree_map(["."])
        .compile_fds(descriptors)?;
    Ok(())
}
