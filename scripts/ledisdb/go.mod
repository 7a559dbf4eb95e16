// The LedisDB server that `scripts/install-deps.sh ledisdb` builds for the tests. Debian has no package of it.
module ledisdb-for-tests

go 1.16

require (
	github.com/ledisdb/ledisdb v0.0.0-20200510135210-d35789ec47e6
	// With the version that LedisDB names, it crashes if it has a configuration file, and a password needs one.
	github.com/pelletier/go-toml v1.9.5
)
