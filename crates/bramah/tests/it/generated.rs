//! The etcd client of the benchmark is generated from `proto/`. It is kept in the repository, so that building the
//! program does not build the generator.

use std::fs::read;
use std::path::Path;

#[test]
fn generated_code_is_up_to_date() {
    let folder = Path::new(env!("CARGO_TARGET_TMPDIR"));
    let descriptors =
        protox::compile(["proto/etcd.proto", "proto/etcd_lock.proto"], ["proto"]).expect("valid files");
    let generator = tonic_prost_build::configure().build_server(false).bytes(".").out_dir(folder);
    generator.compile_fds(descriptors).expect("it is written");
    for name in ["etcdserverpb.rs", "v3lockpb.rs"] {
        let (made, kept) = (folder.join(name), Path::new("src/generated").join(name));
        assert!(
            read(&made).expect("it was made") == read(&kept).expect("it is kept"),
            "copy {made:?} to {kept:?}"
        );
    }
}
