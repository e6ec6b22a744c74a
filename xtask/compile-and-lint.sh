#!/usr/bin/env bash
# `cargo xtask test` compiles the crates of the workspace with this script. Its arguments are rustc and those of rustc.
# It needs bash, because dash would drop the variable CARGO_BIN_EXE_bramah-storm from the environment.

# Unit tests compile their crate a second time, and the client's tests run on a fake cell. Optimising them takes longer
# than it saves.
case " $* " in
*/src/lib.rs\ *\ --test\ * | *\ crates/client/tests/*) set -- "$@" -C opt-level=0 ;;
esac

# Clippy's driver is rustc with more lints. A separate `cargo clippy` would check every crate and dependency again.
exec clippy-driver "$@"
