#!/usr/bin/env bash
# `cargo xtask test` compiles the crates of the workspace with this script. Its arguments are rustc and those of rustc.
# It needs bash, because dash would drop the variable CARGO_BIN_EXE_bramah-storm from the environment.

# Unit tests compile their crate a second time, and most other tests spend their time in the libraries. Optimising them
# takes longer than it saves. The simulator's tests are the exception, because they search through millions of orders.
case " $* " in
*\ crates/sim/tests/*) ;;
*\ --test\ * | */benches/* | */scenario_driver.rs*) set -- "$@" -C opt-level=0 ;;
esac

# Clippy's driver is rustc with more lints. A separate `cargo clippy` would check every crate and dependency again.
exec clippy-driver "$@"
