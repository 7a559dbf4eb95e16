#!/usr/bin/env bash
# Builds the container image and runs a node in it: package-image-test.sh PROGRAM DIRECTORY
#
# Needs root, buildah, debootstrap and redis-server. The base of the image is made here, so that no registry is needed.
set -euo pipefail

program=$(realpath "$1")
mkdir -p "$2"
target=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/.."
. scripts/package-common.sh

readonly BASE=localhost/redis-failover-test-base IMAGE=localhost/redis-failover-test
readonly PATIENCE_S=30

say() { printf '== %s\n' "$*"; }
fail() { printf 'package-image-test: %s\n' "$*" >&2; exit 1; }

free_port() {
    local port
    while port=$((20000 + RANDOM % 10000)) && (: <"/dev/tcp/127.0.0.1/$port") 2>/dev/null; do :; done
    echo "$port"
}

started=() containers=()
clean_up() {
    [[ ${#started[@]} -eq 0 ]] || kill "${started[@]}" 2>/dev/null || true
    [[ ${#containers[@]} -eq 0 ]] || buildah rm "${containers[@]}" >/dev/null
    buildah rmi --force "$IMAGE" "$BASE" >/dev/null 2>&1 || true
}
trap clean_up EXIT

[[ $EUID -eq 0 ]] || fail "run it as root"
make_clean_root "$target/root-clean.tar"

say "building the image"
base=$(buildah from scratch)
containers+=("$base")
buildah add --quiet "$base" "$target/root-clean.tar" / >/dev/null
buildah commit --quiet "$base" "$BASE" >/dev/null
mkdir -p "$target/context"
cp "$program" "$target/context/redis-failover"
cp /etc/ssl/certs/ca-certificates.crt "$target/context"
buildah build --quiet --isolation chroot --build-arg "BASE=$BASE" -f packaging/container/Containerfile -t "$IMAGE" \
    "$target/context" >/dev/null
[[ $(buildah inspect --type image --format '{{.OCIv1.Config.User}}' "$IMAGE") == 65534:65534 ]] || fail "it does not run as nobody"
[[ $(buildah inspect --type image --format '{{.OCIv1.Config.Entrypoint}}' "$IMAGE") == "[/usr/bin/redis-failover]" ]] ||
    fail "it does not start the program"

say "monitoring a master from a container"
port=$(free_port)
redis-server --bind 127.0.0.1 --port "$port" --save "" --dir "$target" >"$target/redis.log" &
started+=($!)
http=$(free_port)
node=$(buildah from "$IMAGE")
containers+=("$node")
buildah run --isolation chroot "$node" -- /usr/bin/redis-failover "-addr=127.0.0.1:$http" "-masters=127.0.0.1:$port" \
    >"$target/node.log" 2>&1 &
started+=($!)
for ((waited = 0; waited < PATIENCE_S * 10; waited++)); do
    view=$("$program" status --nodes "http://127.0.0.1:$http" --format json 2>/dev/null) && [[ $view == *'"NoReplicas"'* ]] && break
    sleep 0.1
done
[[ ${view:-} == *'"NoReplicas"'* ]] || { cat "$target/node.log" >&2; fail "the node does not see the master"; }
say "all checks passed"
