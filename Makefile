# What people and CI type. Each target does one thing; `make check` never rewrites, `make fix` does.

CARGO ?= cargo
SEEDS ?= 3000
LATE_SEEDS ?= 1000
COVERAGE_SEEDS ?= 400
# More than there are cores: these tests wait for servers most of the time.
TEST_THREADS ?= 5
# What `make upgrade-test` upgrades: a commit.
UPGRADE_FROM ?= 28a776b
# What `make image` builds, and with what.
IMAGE ?= redis-failover
CONTAINERS ?= podman
TARGET = $(or $(CARGO_TARGET_DIR),target)

.PHONY: build lint check fix test server-tests sim-tests page-test fuzz clients demo bench soak sim coverage replay doc deny clean deps deb deb-test tarball image image-test upgrade-test

build:
	$(CARGO) build --release

lint:
	$(CARGO) fmt --all --check
	rustfmt --edition 2024 --check fuzz/targets/*.rs
	$(CARGO) clippy --workspace --all-targets -- -D warnings
	$(CARGO) clippy -p redis-failover --no-default-features -- -D warnings
	RUSTFLAGS="--cfg redis_failover_no_zookeeper" $(CARGO) clippy -p redis-failover --no-default-features \
		--target-dir "$(TARGET)/no-zookeeper" -- -D warnings

# The quick gate: format, lints, and the tests of the crate that decides.
check: lint
	$(CARGO) test -p failover-core

fix:
	$(CARGO) clippy --workspace --all-targets --fix --allow-dirty --allow-staged
	$(CARGO) fmt --all

# Everything, on real servers. These tests wait most of the time, and the simulator's use what processor time they leave.
test: deps
	$(MAKE) -j2 server-tests sim-tests

server-tests:
	$(CARGO) test -p failover-core -p failover-front -p redis-failover -- --test-threads=$(TEST_THREADS)

# Apart from the others: only there the core can make mistakes on purpose.
sim-tests:
	nice -n 19 $(CARGO) test -p failover-sim --profile sim

# The page in a real browser, with real servers. Apart from the other tests, because only these need a browser.
page-test:
	bash scripts/install-deps.sh redis chromium nodejs
	$(CARGO) build -p redis-failover --bin redis-failover
	cd crates/redis-failover/tests/page && npm install --no-package-lock --no-audit --no-fund --loglevel=error && \
		timeout 120 node page.test.js

# Searches for input that breaks a parser, for so many SECONDS each. `make fuzz FUZZ="resp http"` runs only these targets.
fuzz:
	bash fuzz/run.sh $(or $(SECONDS),60) $(FUZZ)

# Real clients of Redis, before the same faults through a front, with three nodes of ours and with three Sentinels: one round, or
# as many as fit into MINUTES. Apart from the other tests, because it needs Python, Node.js, Go and Java with Maven.
clients: build
	bash scripts/install-deps.sh redis
	bash clients/install.sh
	target/clients/python/bin/python clients/run.py --minutes $(or $(MINUTES),0) \
		"$(TARGET)/release/redis-failover"

# A failover to watch: real servers, a real `kill -9`.
demo:
	bash scripts/demo.sh

# Prints a table with Sentinel beside ours, and writes target/bench.json, in about 25 minutes. `make bench BENCH="kill9 idle"`
# runs these alone.
bench: deps
	$(CARGO) bench -p redis-failover --bench failover -- $(BENCH)

# Random faults of real processes on hosts of their own, for hours if SOAK_ROUNDS says so. Takes root.
soak: deps
	$(CARGO) test -p redis-failover --bench soak

# The decisions in a modelled world, from seeds: a failing one is printed, made shorter, and can be replayed. Then mistakes
# are made on purpose, each of which has to be found.
sim:
	$(CARGO) run --release -p failover-sim -- --seeds $(SEEDS) --shrink
	$(CARGO) run --release -p failover-sim -- --from $(SEEDS) --seeds $(LATE_SEEDS) --late-commits --shrink
	$(CARGO) test --release -p failover-sim --test mutations

# Which lines of the decisions no modelled run comes to. Slow, and a report only.
coverage:
	bash scripts/coverage.sh $(COVERAGE_SEEDS)

# Goes through the journal_file of a real node again, and says where the decisions are others now.
replay:
	$(CARGO) run --release -p failover-sim -- --journal "$(JOURNAL)"

doc:
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc --no-deps --workspace

# Needs cargo-deny, which no other target does. Advisories are left to CI that can fetch them.
deny:
	$(CARGO) deny check bans licenses sources

# A Debian package in target/deb. `make deb-test` installs, upgrades and removes one in a clean root, which takes root.
deb: build
	bash scripts/install-deps.sh debhelper
	bash scripts/package-deb.sh "$(TARGET)/release/redis-failover" "$(TARGET)/deb"

deb-test:
	bash scripts/install-deps.sh debhelper debootstrap lintian
	$(CARGO) build -p redis-failover --bin redis-failover
	bash scripts/package-deb-test.sh "$(TARGET)/debug/redis-failover" "$(TARGET)/deb-test"

# For any Linux with the C library of August 2021 or a later one.
tarball: build
	bash scripts/package-tarball.sh "$(TARGET)/release/redis-failover" "$(TARGET)/tarball"

# With CONTAINERS=docker or CONTAINERS=buildah where there is no podman.
image: build
	mkdir -p "$(TARGET)/image"
	cp "$(TARGET)/release/redis-failover" /etc/ssl/certs/ca-certificates.crt "$(TARGET)/image"
	$(CONTAINERS) build -f packaging/container/Containerfile -t "$(IMAGE)" "$(TARGET)/image"

# Builds the image on a small Debian made here, and has a node in it guard a real master. Takes root.
image-test:
	bash scripts/install-deps.sh redis debootstrap buildah
	$(CARGO) build -p redis-failover --bin redis-failover
	bash scripts/package-image-test.sh "$(TARGET)/debug/redis-failover" "$(TARGET)/image-test"

# Replaces three nodes of an earlier release one by one by this one, and back. Apart from the other tests, because it has to
# build that release.
upgrade-test:
	bash scripts/install-deps.sh redis
	old=$$(bash scripts/build-commit.sh $(UPGRADE_FROM)) && \
		REDIS_FAILOVER_OLD="$$old" $(CARGO) test -p redis-failover --bench upgrade

clean:
	$(CARGO) clean

deps:
	bash scripts/install-deps.sh redis valkey iproute2 etcd zookeeper redis-py haproxy prometheus
