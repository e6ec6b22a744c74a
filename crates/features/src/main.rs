//! This package has no code. Its manifest fixes the features of all dependencies, so that the test commands share one
//! build (`xtask/src/shared_build.rs`).

fn main() {}
