#!/usr/bin/env bash
# Installs the servers and tools that the tests, the benchmark and the demo start.
#
#   scripts/install-deps.sh [redis] [valkey] [ledisdb] [iproute2] [etcd] [zookeeper] [redis-py] [haproxy] [prometheus]
#                           [chromium] [nodejs] [openssl] [curl] [jq] [kcov] [debhelper] [debootstrap] [lintian] [buildah]
#                           (none named: redis valkey)
#
# For Debian. Packages are installed with apt-get. Valkey and kcov come from the backports if the release does
# not have them. The script is fast when everything is installed, and safe to run twice at once. Services of the
# packages are not started, and not enabled for the next boot.
#
# Debian has no LedisDB. Unless there is a `ledis-server` already, Go builds the one that ledisdb/go.mod names, with the
# fixes in ledisdb/races.sed, into /usr/local/bin.
#
# The tests use iproute2 to create and partition networks, which requires root.
#
# If a package cannot be installed, the script reports it and exits with 1. Valkey, iproute2, etcd and ZooKeeper
# are optional unless CI=true: tests that need them are skipped, and print a message.
set -euo pipefail

readonly LOCK=/run/redis-failover-install-deps.lock
readonly LOCK_WAIT_S=900
readonly POLICY=/usr/sbin/policy-rc.d
readonly POLICY_SAVED=$POLICY.before-redis-failover
readonly MARK='# written by install-deps.sh of redis-failover'
readonly BACKPORTS_FILE=redis-failover-backports.sources

say() { printf 'install-deps: %s\n' "$*" >&2; }
fail() {
    say "ERROR: $*"
    exit 1
}

# --- What is needed ------------------------------------------------------------------------------

known() { case $1 in redis | valkey | ledisdb | iproute2 | etcd | zookeeper | redis-py | haproxy | prometheus | chromium | nodejs | openssl | curl | jq | kcov | debhelper | debootstrap | lintian | buildah) true ;; *) false ;; esac; }

# Debian's library package includes the server, and installs no service.
readonly ZOOKEEPER_JAR=/usr/share/java/zookeeper.jar

present() {
    case $1 in
        redis) command -v redis-server && command -v redis-cli ;;
        valkey) command -v valkey-server ;;
        ledisdb) command -v ledis-server ;;
        iproute2) command -v ip ;;
        etcd) command -v etcd ;;
        zookeeper) [[ -e $ZOOKEEPER_JAR ]] && command -v java ;;
        redis-py) /usr/bin/python3 -c 'import redis.sentinel' 2>/dev/null ;;
        nodejs) command -v node && command -v npm ;;
        debhelper) command -v dh ;;
        *) command -v "$1" ;;
    esac >/dev/null
}

packages_of() {
    case $1 in
        redis) echo redis-server redis-tools ;;
        valkey) echo valkey-server ;;
        etcd) echo etcd-server ;;
        zookeeper) echo libzookeeper-java default-jre-headless ;;
        redis-py) echo python3-redis ;;
        nodejs) if command -v node >/dev/null; then echo npm; else echo nodejs npm; fi ;;
        *) echo "$1" ;;
    esac
}

# The service that the package would start and enable.
service_of() {
    case $1 in
        redis) echo redis-server ;;
        valkey) echo valkey-server ;;
        etcd) echo etcd ;;
        prometheus) echo prometheus ;;
    esac
}

missing() {
    local name
    for name in "$@"; do present "$name" || echo "$name"; done
}

# --- No service is started -----------------------------------------------------------------------

# On Debian, the install scripts of packages run this file before they start a service. Exit status 101 forbids
# the start.
forbid_services() {
    if [[ -e $POLICY || -L $POLICY ]] && ! grep -qsF "$MARK" "$POLICY"; then
        mv "$POLICY" "$POLICY_SAVED"
    fi
    printf '#!/bin/sh\n%s\nexit 101\n' "$MARK" >"$POLICY"
    chmod 755 "$POLICY"
}

# Also cleans up after an earlier run that was killed.
allow_services() {
    if grep -qsF "$MARK" "$POLICY"; then rm -f "$POLICY"; fi
    if [[ -e $POLICY_SAVED || -L $POLICY_SAVED ]]; then mv "$POLICY_SAVED" "$POLICY"; fi
}

# Only for packages that this run installed. Services that existed before are not changed.
disable_service() {
    local service=$1
    deb-systemd-helper --quiet disable "$service.service" >/dev/null 2>&1 || true
    update-rc.d "$service" disable >/dev/null 2>&1 || true
}

# --- Where packages come from --------------------------------------------------------------------

# Prints an apt source for the backports of release $2, derived from the sources in $1 (an
# /etc/apt): it has the same URI, options and keys as the release itself, but another suite. So it works with
# any mirror.
backports_source() {
    local etc=$1 release=$2 file stanza line
    for file in "$etc"/sources.list.d/*.sources; do
        [[ -f $file ]] || continue
        stanza=$(awk -v release="$release" '
            BEGIN { RS = ""; FS = "\n" }
            {
                deb = wanted = off = 0
                for (i = 1; i <= NF; i++) {
                    words = tolower($i) " "
                    if (words ~ /^types:.*[ \t]deb /) deb = 1
                    if (words ~ /^enabled:[ \t]*(no|false|0) /) off = 1
                    if (words ~ "^suites:.*[ \t]" release " ") { wanted = 1; suites = i }
                }
                if (!deb || !wanted || off) next
                for (i = 1; i <= NF; i++)
                    if ($i !~ /^#/) print (i == suites) ? "Suites: " release "-backports" : $i
                exit
            }' "$file")
        [[ -n $stanza ]] && { printf '%s\n' "$stanza"; return 0; }
    done
    # A source in the one-line format is printed in that format: `deb [options] URI suite components`.
    for file in "$etc"/sources.list "$etc"/sources.list.d/*.list; do
        [[ -f $file ]] || continue
        line=$(awk -v release="$release" '
            $1 == "deb" {
                at = 2
                if ($2 ~ /^\[/) while ($(at++) !~ /\]$/ && at <= NF) ;
                if ($(at + 1) == release) { $(at + 1) = release "-backports"; print; exit }
            }' "$file")
        [[ -n $line ]] && { printf '%s\n' "$line"; return 0; }
    done
    return 1
}

# Whether apt knows a version of the package that it could install.
installable() {
    local policy
    policy=$(LC_ALL=C apt-cache policy "$1" 2>/dev/null) && [[ $policy == *"  Candidate: "[!\(]* ]]
}

apt() {
    DEBIAN_FRONTEND=noninteractive apt-get -q -o DPkg::Lock::Timeout=600 "$@" >&2
}

add_backports() {
    local release source file=/etc/apt/sources.list.d/$BACKPORTS_FILE
    release=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
    [[ -n $release ]] || { say "this system does not name its release"; return 1; }
    if ! source=$(backports_source /etc/apt "$release"); then
        say "no apt source of $release found to derive $release-backports from"
        return 1
    fi
    case $source in deb\ *) file=${file%.sources}.list ;; esac
    say "adding $release-backports in $file (used only for packages that the release lacks)"
    printf '# Derived by redis-failover, scripts/install-deps.sh; packages of it are taken only on request.\n%s\n' \
        "$source" >"$file"
    if ! apt update; then
        rm -f "$file"
        say "$release-backports cannot be read from where this machine gets its packages"
        return 1
    fi
}

# --- Installing ----------------------------------------------------------------------------------

build_ledisdb() {
    command -v go >/dev/null || apt install --yes --no-install-recommends golang-go ca-certificates || return 1
    say "building LedisDB"
    (
        module=github.com/ledisdb/ledisdb
        work=$(mktemp -d) || exit
        trap 'rm -rf "$work"' EXIT
        cp "$(dirname "${BASH_SOURCE[0]}")"/ledisdb/* "$work" && cd "$work" && go mod download "$module" &&
            cp -r --no-preserve=mode "$(go list -m -f '{{.Dir}}' "$module")" source &&
            sed -i -f races.sed source/server/replication.go &&
            go mod edit -replace "$module=./source" &&
            CGO_ENABLED=0 go build -buildvcs=false -o /usr/local/bin/ledis-server "$module/cmd/ledis-server"
    )
}

install_one() {
    local name=$1 package
    if [[ $name == ledisdb ]]; then
        build_ledisdb
        return
    fi
    read -ra packages <<<"$(packages_of "$name")"
    for package in "${packages[@]}"; do
        installable "$package" && continue
        [[ $name == @(valkey|kcov) ]] || return 1
        add_backports || return 1
        installable "$package" || return 1
    done
    say "installing ${packages[*]}"
    apt install --yes --no-install-recommends "${packages[@]}" || return 1
    if [[ -n $(service_of "$name") ]]; then disable_service "$(service_of "$name")"; fi
    present "$name"
}

main() {
    local name lacking=() failed=()
    [[ $# -gt 0 ]] || set -- redis valkey
    for name in "$@"; do known "$name" || { say "unknown: $name"; exit 2; }; done

    mapfile -t lacking < <(missing "$@")
    [[ ${#lacking[@]} -gt 0 ]] || exit 0

    if [[ $EUID -ne 0 ]]; then
        # If sudo needs no password, run the whole script again as root.
        if command -v sudo >/dev/null && sudo -n true 2>/dev/null; then
            exec sudo -n env CI="${CI:-}" bash "${BASH_SOURCE[0]}" "$@"
        fi
        say "missing: ${lacking[*]}. Run this as root: bash scripts/install-deps.sh $*"
        settle "${lacking[@]}"
    fi
    if ! command -v apt-get >/dev/null; then
        say "missing: ${lacking[*]}. There is no apt-get here: please install them by hand"
        settle "${lacking[@]}"
    fi

    exec 9>"$LOCK"
    flock -w "$LOCK_WAIT_S" 9 || fail "another run has held $LOCK for ${LOCK_WAIT_S} s"
    # Another run may have installed the packages in the meantime.
    mapfile -t lacking < <(missing "$@")
    [[ ${#lacking[@]} -gt 0 ]] || exit 0

    trap allow_services EXIT
    trap 'exit 130' INT
    trap 'exit 143' TERM HUP
    allow_services
    forbid_services
    apt update || say "apt-get update had errors; continuing with the existing lists"
    for name in "${lacking[@]}"; do install_one "$name" || failed+=("$name"); done
    [[ ${#failed[@]} -eq 0 ]] || settle "${failed[@]}"
}

# Reports the packages that could not be installed, and exits.
settle() {
    local name code=0
    for name in "$@"; do
        say "**** $name IS MISSING AND COULD NOT BE INSTALLED ****"
        if [[ $name == @(valkey|iproute2|etcd|zookeeper) && ${CI:-} != true ]]; then
            say "**** tests that need $name will be skipped ****"
        else
            code=1
        fi
    done
    exit "$code"
}

if [[ ${BASH_SOURCE[0]} == "$0" ]]; then main "$@"; fi
