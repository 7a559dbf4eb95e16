# Targets for developers and CI. Each target does one thing. `make check` never changes files; `make fix` does.

CARGO ?= cargo
SEEDS ?= 3000
LATE_SEEDS ?= 1000
NEWEST_SEEDS ?= 1000
CUT_SEEDS ?= 1000
NAME_SEEDS ?= 1000
FLUSH_SEEDS ?= 1000
DUMP_SEEDS ?= 1000
# How often `make sim` repeats the scripted incidents, each time with other seeds.
ROUNDS ?= 5
COVERAGE_SEEDS ?= 400
# More threads than cores, because these tests wait for servers most of the time.
TEST_THREADS ?= 5
# The commit that `make upgrade-test` upgrades from.
UPGRADE_FROM ?= 28a776b
# The commit whose public interface `make api-check` compares with. Raise it after each release.
API_FROM ?= 9fb2d58e
# The name of the image that `make image` builds, and the tool that builds it.
IMAGE ?= redis-failover
CONTAINERS ?= podman
TARGET = $(or $(CARGO_TARGET_DIR),target)

.PHONY: build lint check fix test server-tests sim-tests page-test fuzz clients demo bench soak sim coverage replay doc deny api-check clean deps deb deb-test tarball image image-test upgrade-test

build:
	$(CARGO) build --release

lint:
	$(CARGO) fmt --all --check
	rustfmt --edition 2024 --check fuzz/targets/*.rs
	$(CARGO) clippy --workspace --all-targets -- -D warnings
	$(CARGO) clippy -p redis-failover --no-default-features -- -D warnings
	RUSTFLAGS="--cfg redis_failover_no_zookeeper" $(CARGO) clippy -p redis-failover --no-default-features \
		--target-dir "$(TARGET)/no-zookeeper" -- -D warnings

# The quick check: format, lints, and the tests of the core crate.
check: lint
	$(CARGO) test -p failover-core

fix:
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

# All tests, on real servers. The server tests wait most of the time, so the simulator tests run at the same time.
test: deps
	$(MAKE) -j2 server-tests sim-tests

server-tests:
	$(CARGO) test -p failover-core -p failover-front -p redis-failover -- --test-threads=$(TEST_THREADS)

# Separate from the other tests, because only this build of the core can make mistakes on purpose.
sim-tests:
	nice -n 19 $(CARGO) test -p failover-sim --profile sim

# Tests the page in a real browser, with real servers. Separate from the other tests, because only these need a browser.
page-test:
	bash scripts/install-deps.sh redis chromium nodejs openssl
	$(CARGO) build -p redis-failover --bin redis-failover
	cd crates/redis-failover/tests/page && npm install --no-package-lock --no-audit --no-fund --loglevel=error && \
		timeout 600 node page.test.js

# Searches for input that breaks a parser, for SECONDS per parser. `make fuzz FUZZ="resp http"` runs only these targets.
fuzz:
	bash fuzz/run.sh $(or $(SECONDS),60) $(FUZZ)

# Tests real Redis clients with the same faults in three setups: a front, three of our nodes, and three Sentinels. Runs one
# round, or as many as fit into MINUTES. Separate from the other tests, because it needs Python, Node.js, Go and Java with Maven.
clients: build
	bash scripts/install-deps.sh redis
	bash clients/install.sh
	target/clients/python/bin/python clients/run.py --minutes $(or $(MINUTES),0) \
		"$(TARGET)/release/redis-failover"

# Shows a failover of real servers after `kill -9`.
demo:
	bash scripts/demo.sh

# Prints a table that compares us with Sentinel, and writes target/bench.json, in about 40 minutes. `make bench BENCH="kill9 idle"`
# runs only these benchmarks.
bench: deps
	$(CARGO) bench -p redis-failover --bench failover -- $(BENCH)

# Injects random faults into real processes on separate hosts. With a large SOAK_ROUNDS it runs for hours. Requires root.
soak: deps
	$(CARGO) test -p redis-failover --bench soak

# Runs the core in the simulator, once per seed. A failing run is printed and shortened, and can be replayed. Then procedures
# are interrupted at each step. At last the mutation tests add mistakes on purpose, and the simulator must find each of them.
# Two seeds end at limits of a name that follows the master (docs/failover.md): it is moved to a replica that has just restarted
# (151), and the master changes again before the nodes have noticed the move (530).
sim:
	$(CARGO) run --release -p failover-sim -- --seeds $(SEEDS) --shrink
	$(CARGO) run --release -p failover-sim -- --from $(SEEDS) --seeds $(LATE_SEEDS) --late-commits --shrink
	$(CARGO) run --release -p failover-sim -- --from $(SEEDS) --seeds $(NEWEST_SEEDS) --newest-only --shrink
	$(CARGO) run --release -p failover-sim -- --from $(SEEDS) --seeds $(CUT_SEEDS) --cut-leader --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(FLUSH_SEEDS) --flavor redis --flushdb --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(DUMP_SEEDS) --flavor redis --undated-dumps --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(NAME_SEEDS) --names announced --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(NAME_SEEDS) --names listed --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(NAME_SEEDS) --role-name --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(NAME_SEEDS) --role-name --names announced --shrink
	$(CARGO) run --release -p failover-sim -- --seeds $(NAME_SEEDS) --role-name --names listed --except 151 --except 530 --shrink
	ROUNDS=$(ROUNDS) $(CARGO) test --release -p failover-sim --test incidents --test mutations

# Reports the lines of the core that no simulated run reaches. It is slow, and enforces no minimum.
coverage:
	bash scripts/coverage.sh $(COVERAGE_SEEDS)

# Replays the journal_file of a real node, and reports where this build decides differently.
replay:
	$(CARGO) run --release -p failover-sim -- --journal "$(JOURNAL)"

doc:
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --no-deps --workspace

# Only this target needs cargo-deny. It does not check advisories; a CI system that can fetch them should do that.
deny:
	$(CARGO) deny check bans licenses sources

# Finds changes of the libraries that break programs. Only this target needs cargo-semver-checks, which takes too long to build
# in CI.
api-check:
	$(CARGO) semver-checks -p failover-core -p failover-front -p redis-failover --default-features \
		--baseline-rev $(API_FROM) --release-type minor

# A Debian package in target/deb. `make deb-test` installs, upgrades and removes one in a clean chroot. That requires root.
deb: build
	bash scripts/install-deps.sh debhelper
	bash scripts/package-deb.sh "$(TARGET)/release/redis-failover" "$(TARGET)/deb"

deb-test:
	bash scripts/install-deps.sh debhelper debootstrap lintian
	$(CARGO) build -p redis-failover --bin redis-failover
	bash scripts/package-deb-test.sh "$(TARGET)/debug/redis-failover" "$(TARGET)/deb-test"

# An archive for any Linux with glibc 2.34 (August 2021) or newer.
tarball: build
	bash scripts/package-tarball.sh "$(TARGET)/release/redis-failover" "$(TARGET)/tarball"

# Builds the container image. Set CONTAINERS=docker or CONTAINERS=buildah if podman is not installed.
image: build
	mkdir -p "$(TARGET)/image"
	cp "$(TARGET)/release/redis-failover" /etc/ssl/certs/ca-certificates.crt "$(TARGET)/image"
	$(CONTAINERS) build -f packaging/container/Containerfile -t "$(IMAGE)" "$(TARGET)/image"

# Builds the image on a small, locally built Debian, and checks that a node in it monitors a real master. Requires root.
image-test:
	bash scripts/install-deps.sh redis debootstrap buildah
	$(CARGO) build -p redis-failover --bin redis-failover
	bash scripts/package-image-test.sh "$(TARGET)/debug/redis-failover" "$(TARGET)/image-test"

# Upgrades three nodes from an earlier release to this one, one at a time, and downgrades them again. Separate from the other
# tests, because it has to build that release.
upgrade-test:
	bash scripts/install-deps.sh redis
	old=$$(bash scripts/build-commit.sh $(UPGRADE_FROM)) && \
		REDIS_FAILOVER_OLD="$$old" $(CARGO) test -p redis-failover --bench upgrade

clean:
	$(CARGO) clean

deps:
	bash scripts/install-deps.sh redis valkey ledisdb iproute2 etcd zookeeper redis-py haproxy prometheus openssl
