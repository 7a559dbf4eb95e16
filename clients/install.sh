#!/usr/bin/env bash
# Installs the libraries and builds the programs that use them, in target/clients and clients/node/node_modules.
# Needs Python 3.15, Node.js 26, Go 1.27, Java 25 with Maven 3.10, and Rust 1.100.
set -euo pipefail
cd "$(dirname "$0")"
readonly BUILT=$PWD/../target/clients

mkdir -p "$BUILT"
[[ -x $BUILT/python/bin/python ]] || python3 -m venv "$BUILT/python"
"$BUILT/python/bin/pip" install --quiet --disable-pip-version-check -r python/requirements.txt
(cd node && npm install --no-package-lock --no-audit --no-fund --loglevel=error)
(cd go && go build -o "$BUILT/go" .)
(cd java && mvn --quiet compile dependency:copy-dependencies -DincludeScope=runtime)
(cd rust && CARGO_TARGET_DIR=$BUILT/rust cargo build --quiet)
