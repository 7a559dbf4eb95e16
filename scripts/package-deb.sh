#!/usr/bin/env bash
# Makes a Debian package from a program that was built, and prints where it is: package-deb.sh PROGRAM DIRECTORY
set -euo pipefail

program=$(realpath "$1")
mkdir -p "$2"
target=$(realpath "$2")
cd "$(dirname "${BASH_SOURCE[0]}")/.."

. scripts/package-common.sh
version=${DEB_VERSION:-$(version_of "$program")}

stage=$target/redis-failover-$version
rm -rf "$stage"
mkdir -p "$stage/usr/bin"
cp -r packaging/debian README.md CHANGELOG.md docs etc "$stage"
cp etc/systemd/redis-failover.service "$stage/debian"
install -m 755 "$program" "$stage/usr/bin/redis-failover"
write_manual "$program" "$stage"

# Defaults of the package: Sentinel clients are answered, and only this host can connect.
set_value() {
    sed -i "s|^$1 = \"$2\"\$|$1 = \"$3\"|" "$stage/failover.toml"
    grep -q "^$1 = \"$3\"\$" "$stage/failover.toml" || { echo "etc/failover.toml has no $1 = \"$2\"" >&2; exit 1; }
}
cp etc/failover.toml "$stage"
set_value addr :11000 127.0.0.1:11000
set_value sentinel_addr "" 127.0.0.1:26379
set_value data_dir "" /var/lib/redis-failover
"$program" check "$stage/failover.toml" >/dev/null

cat >"$stage/debian/changelog" <<END
redis-failover ($version-1) unstable; urgency=medium

  * Package of redis-failover $version.

 -- $(sed -n 's/^Maintainer: //p' packaging/debian/control)  $(git log -1 --format=%cD)
END

(cd "$stage" && dpkg-buildpackage --build=binary --no-sign --no-check-builddeps >"$stage.log" 2>&1) ||
    { cat "$stage.log" >&2; exit 1; }
rm -rf "$stage" "$stage.log"
ls "$target/redis-failover_$version-1"_*.deb
