#!/bin/sh
# `cargo xtask portable` compiles the crates of the workspace with this script. In RUSTFLAGS, the flag would compile every
# dependency again.
exec "$@" --cfg bramah_portable
