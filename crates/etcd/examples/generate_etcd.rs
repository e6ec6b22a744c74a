//! Generates `src/generated/` from `proto/`, without `protoc`: run it after changing the `.proto` file. A test fails
//! when the two differ.

use std::error::Error;
use std::path::{Path, PathBuf};

use prost::Message;

/// Writes the Rust code of the messages, and their description for JSON, into an existing folder.
pub(crate) fn generate(into: &Path) -> Result<(), Box<dyn Error>> {
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("proto");
    let mut descriptors = protox::compile([protos.join("etcd.proto")], [protos])?;
    descriptors.file.iter_mut().for_each(|file| file.source_code_info = None);
    std::fs::write(into.join("etcd.binpb"), descriptors.encode_to_vec())?;
    tonic_prost_build::configure().bytes(".").out_dir(into).compile_fds(descriptors)?;
    Ok(())
}

/// The folder of the generated files in the repository.
pub(crate) fn kept() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("src/generated")
}

#[allow(dead_code, reason = "the test that includes this file has no main")]
fn main() -> Result<(), Box<dyn Error>> {
    generate(&kept())
}
