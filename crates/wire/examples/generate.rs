//! Generates the Rust code for `proto/` in `src/generated/`, without `protoc`: run it after changing a
//! `.proto` file. The generated code is in the repository, so that users of this crate need not compile the
//! generator; a test fails when the two differ.

use std::error::Error;
use std::path::{Path, PathBuf};

const PROTOS: [&str; 9] = [
    "bramah/v1/bramah.proto",
    "bramah/v1/peer.proto",
    "bramah/access/v1/access.proto",
    "bramah/backup/v1/backup.proto",
    "bramah/leader/v1/leader.proto",
    "bramah/leases/v1/leases.proto",
    "bramah/mirrors/v1/mirrors.proto",
    "bramah/sessions/v1/sessions.proto",
    "grpc/health/v1/health.proto",
];

/// Generates all files in an existing folder.
pub(crate) fn generate(into: &Path) -> Result<(), Box<dyn Error>> {
    let protos = crate_folder().join("proto");
    let files = PROTOS.map(|file| protos.join(file));
    let descriptors = protox::compile(files, [protos])?;
    // `Bytes` for every bytes field, so that contents are not copied between the socket and the log.
    tonic_prost_build::configure()
        .bytes(".")
        .codec_path("crate::codec::Codec")
        .out_dir(into)
        .compile_fds(descriptors)?;
    Ok(())
}

/// The folder of the generated code in the repository.
pub(crate) fn kept() -> PathBuf {
    crate_folder().join("src/generated")
}

fn crate_folder() -> PathBuf {
    PathBuf::from(env!("CARGO_MANIFEST_DIR"))
}

#[allow(dead_code, reason = "the test that includes this file has no main")]
fn main() -> Result<(), Box<dyn Error>> {
    generate(&kept())
}
