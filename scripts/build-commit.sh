#!/usr/bin/env bash
# Builds the program of an earlier commit, and prints where it is: build-commit.sh COMMIT
set -euo pipefail

cd "$(dirname "${BASH_SOURCE[0]}")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
commit=$(git rev-parse --verify --quiet "$1^{commit}") || {
    echo "build-commit.sh: there is no commit $1 here. A shallow clone lacks it: git fetch --unshallow" >&2
    exit 1
}
dir=$target/commits/$commit
if [[ ! -x $dir/redis-failover ]]; then
    rm -rf "$dir"
    mkdir -p "$dir/source"
    # Cargo tells two versions of a workspace apart only by the times of their files. So these get the present time, and are
    # not built in the target directory of the checkout: one program would be taken for the other.
    git archive "$commit" | tar -x --touch -C "$dir/source"
    build=$target/commits/build
    cargo build --manifest-path "$dir/source/Cargo.toml" --target-dir "$build" -p redis-failover --bin redis-failover >&2
    cp "$build/debug/redis-failover" "$dir/redis-failover"
fi
echo "$dir/redis-failover"
