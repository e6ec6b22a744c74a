#!/usr/bin/env bash
# The test commands of `cargo xtask` compile the crates of the workspace with this script. Its arguments are rustc and
# those of rustc. It needs bash, because dash would drop the variable CARGO_BIN_EXE_bramah-storm from the environment.

arguments=() unit=
while (($#)); do
    case "$1 ${2-}" in
    "-C incremental="*) incremental=$2 && shift 2 && continue ;;
    "-C extra-filename="*) suffix=${2#*=} ;;
    "--crate-name "*) name=$2 ;;
    "--out-dir "*) folder=$2 ;;
    "--test "*) unit+=" (tests)" ;;
    *.rs\ *) unit=$1$unit ;;
    esac
    arguments+=("$1")
    shift
done
# Cargo only asks about the compiler.
[[ $folder ]] || exec "${arguments[@]}"

# Unit tests compile their crate a second time, and most other tests spend their time in the libraries. Optimising them
# takes longer than it saves. The checkers and the model are exceptions, because they search through millions of orders.
case $unit in
crates/checkers/tests/*) ;;
crates/cell/tests/model/*) arguments+=(-C opt-level=3) ;;
*"(tests)" | */benches/* | */examples/*) arguments+=(-C opt-level=0) ;;
esac

# Link-time optimisation between the units of a crate would take a third of the time that it takes to compile the crate.
# The profile must not say this: cargo would then compile some dependencies differently for each selection of packages.
arguments+=(-C lto=off)

# Incremental compilation and small units repeat work, and pay only for a crate that changes. So a crate gets them from
# its second build on.
if [[ $incremental && -e $folder/$name$suffix.d ]]; then
    arguments+=(-C "$incremental")
else
    arguments+=(-C "codegen-units=$((($(getconf _NPROCESSORS_ONLN) + 1) / 2))")
fi

# Clippy's driver is rustc with more lints. A separate `cargo clippy` would check every crate and dependency again.
# It is slower than rustc, so a library is linted only when it is compiled with its unit tests.
[[ $unit == */src/lib.rs && $name != bramah_released ]] && BRAMAH_LINTER=
TIMEFORMAT=$'%U\t%R\t'$unit
{ time $BRAMAH_LINTER "${arguments[@]}" 2>&"$errors"; } {errors}>&2 2>>"$BRAMAH_BUILD_TIMES"
