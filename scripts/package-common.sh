# Functions that the packaging scripts share. Source this file.

# The version of the program. Between releases it ends with the time of the commit, so that each package is an upgrade of the
# one before: 0.1.0~202612221630.
version_of() {
    local version
    version=$("$1" --version | cut -d ' ' -f 2)
    [[ -n $(git tag --points-at HEAD --list "v$version") ]] ||
        version+="~$(git log -1 --format=%cd --date=format:%Y%m%d%H%M)"
    echo "$version"
}

# Writes the manual page and the completions of a program into a directory.
write_manual() {
    local program=$1 dir=$2
    mkdir -p "$dir/completions"
    "$program" man >"$dir/redis-failover.1"
    "$program" completions bash >"$dir/completions/redis-failover"
    "$program" completions zsh >"$dir/completions/_redis-failover"
    "$program" completions fish >"$dir/completions/redis-failover.fish"
}

# Writes an archive of a small Debian of this release, unless it exists. Requires root and debootstrap.
make_clean_root() {
    local clean=$1 root=$1.root log=$1.log release mirror
    [[ ! -e $clean ]] || return 0
    rm -rf "$root"
    release=$(. /etc/os-release && echo "$VERSION_CODENAME")
    mirror=$(apt-get indextargets --format '$(REPO_URI)' "Codename: $release" | head -1)
    debootstrap --variant=minbase --include=adduser,ca-certificates "$release" "$root" "$mirror" >"$log" ||
        { tail "$log" >&2; return 1; }
    tar -C "$root" -cf "$clean.part" .
    mv "$clean.part" "$clean"
    rm -rf "$root"
}
