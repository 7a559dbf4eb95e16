#!/usr/bin/env bash
# Installs, upgrades, removes and purges a Debian package in a clean root: package-deb-test.sh PROGRAM DIRECTORY
#
# Needs root and debootstrap. The clean root is kept in DIRECTORY for the next time.
set -euo pipefail

program=$(realpath "$1")
mkdir -p "$2"
target=$(realpath "$2")
scripts=$(dirname "$(realpath "${BASH_SOURCE[0]}")")
. "$scripts/package-common.sh"
clean=$target/root-clean.tar
root=$target/root

say() { printf '== %s\n' "$*"; }
fail() { printf 'package-deb-test: %s\n' "$*" >&2; exit 1; }
inside() { chroot "$root" env -i PATH=/usr/sbin:/usr/bin:/sbin:/bin DEBIAN_FRONTEND=noninteractive "$@"; }
has() { [[ -e $root$1 ]] || fail "$1 is missing after: $step"; }
lacks() { [[ ! -e $root$1 ]] || fail "$1 is there after: $step"; }
# The owner, the group and the mode of a path.
rights() { inside stat -c '%U:%G %a' "$1"; }

[[ $EUID -eq 0 ]] || fail "run it as root"
make_clean_root "$clean"
rm -rf "$root"
mkdir "$root"
tar -C "$root" -xf "$clean"

say "making two packages"
old=$(DEB_VERSION=0.0.1 bash "$scripts/package-deb.sh" "$program" "$target")
new=$(bash "$scripts/package-deb.sh" "$program" "$target")
cp "$old" "$new" "$root/tmp"

step="the installation"
say "$step"
inside dpkg --install "/tmp/${old##*/}"
for path in /usr/bin/redis-failover /etc/redis-failover/failover.toml /usr/share/man/man1/redis-failover.1.gz \
    /usr/share/bash-completion/completions/redis-failover /usr/share/zsh/vendor-completions/_redis-failover \
    /usr/share/fish/vendor_completions.d/redis-failover.fish; do has "$path"; done
inside redis-failover --version
[[ $(rights /etc/redis-failover) == "root:redis-failover 750" ]] || fail "others can read the settings"
inside test -L /etc/systemd/system/multi-user.target.wants/redis-failover.service || fail "it does not start with the system"
code=0
inside redis-failover check --to-monitor /etc/redis-failover/failover.toml || code=$?
[[ $code -eq 3 ]] || fail "the shipped file has something to monitor"

step="an upgrade"
say "$step"
config=/etc/redis-failover/failover.toml
sed -i 's/^masters = .*/masters = ["127.0.0.1:6379"]/' "$root$config"
mkdir -p "$root/var/lib/redis-failover/raft"
inside dpkg --install "/tmp/${new##*/}"
grep -q '^masters = \["127.0.0.1:6379"\]$' "$root$config" || fail "the settings were replaced"
has /var/lib/redis-failover/raft

step="the removal"
say "$step"
inside dpkg --remove redis-failover
lacks /usr/bin/redis-failover
has "$config"
has /var/lib/redis-failover/raft

step="the purge"
say "$step"
inside dpkg --purge redis-failover
lacks /etc/redis-failover
lacks /var/lib/redis-failover
lacks /etc/systemd/system/multi-user.target.wants/redis-failover.service

say "lintian"
# The suppressed tag applies only to uploads to Debian itself.
lintian --fail-on error,warning --suppress-tags initial-upload-closes-no-bugs "$new"
say "all checks passed"
