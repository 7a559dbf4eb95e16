#!/usr/bin/env bash
# Usage: fuzz/run.sh SECONDS [TARGET...]
# Runs each target for SECONDS. Its inputs, including any that crash it, are kept in target/fuzz.
set -euo pipefail
cd "$(dirname "$0")/.."
seconds=$1
shift
command -v cargo-fuzz >/dev/null || cargo install --locked cargo-fuzz
work="$(realpath -m "${CARGO_TARGET_DIR:-target}")/fuzz"
# The same versions of all libraries as in the program.
cp Cargo.lock fuzz/Cargo.lock

for target in ${*:-$(cargo fuzz list)}; do
    mkdir -p "$work/inputs/$target"
    case $target in
        config) more=(etc) ;;
        resp) more=(crates/redis-failover/tests/fixtures/info) ;;
        *) more=() ;;
    esac
    # Our code is safe Rust, and without a sanitizer the stable compiler is enough.
    cargo fuzz run --sanitizer none --codegen-units 16 --target-dir "$work" "$target" \
        "$work/inputs/$target" "fuzz/seeds/$target" "${more[@]}" -- \
        -max_total_time="$seconds" -max_len=4096 -timeout=60 -dict=fuzz/words.dict -artifact_prefix="$work/$target-"
done
