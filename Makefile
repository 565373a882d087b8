# On a fresh machine, run `make demo` or `make test`. Both first install missing build tools. The
# other targets are for people who work on stegcluster.

WITH_RUST := ./packaging/scripts/with-rust.sh
CARGO := $(WITH_RUST) cargo
# Huge pages spare rustc (jemalloc), the C++ compiler and the unit tests (glibc) most of their page faults.
HUGE_PAGES := $(if $(wildcard /sys/kernel/mm/transparent_hugepage),MALLOC_CONF=thp:always GLIBC_TUNABLES=glibc.malloc.hugetlb=1)

TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
# cargo-nextest adds timeouts, and runs tests side by side (.config/nextest.toml). Without it, the
# same tests run in `cargo test`. The extra thread is for tests that mostly wait.
HAS_NEXTEST = $(shell $(WITH_RUST) sh -c 'command -v cargo-nextest')
NEXTEST = nextest run --profile make --test-threads $$(($$(getconf _NPROCESSORS_ONLN) + 1))
# The flags of every development build. `--package` would select other features, and compile dependencies
# once more. The only default feature is jemalloc, which would take time to compile.
DEV := --locked --workspace --no-default-features
TEST = $(CARGO) $(if $(HAS_NEXTEST),$(NEXTEST),test) $(DEV)
SIM_TARGET := --features stegcluster-cluster/simulation --test sim
# The simulation compiles `platform`, `config` and `cluster` again. Two of them are worth optimising.
SIM_OPTIMISED := $(foreach it,platform cluster,$(addprefix --config profile.dev.package.stegcluster-$(it).,opt-level=2 incremental=true codegen-units=256))
SIM := $(CARGO) test $(DEV) $(SIM_TARGET) $(SIM_OPTIMISED) -- --nocapture
# The processor of `make static`: x86_64 or aarch64. `make release` builds for each one in ARCHS.
ARCH := $(shell uname -m)
ARCHS := $(ARCH)
STATIC_TARGET := $(ARCH)-unknown-linux-gnu
STATIC := $(TARGET_DIR)/$(STATIC_TARGET)/release/stegcluster
FUZZ_TARGETS := $(patsubst fuzz/fuzz_targets/%.rs,%,$(wildcard fuzz/fuzz_targets/*.rs))
# RUSTC_BOOTSTRAP lets a stable compiler use AddressSanitizer. With RUST_BACKTRACE set, the assertions of the AVIF
# decoder would record a backtrace for every access to a buffer. RUST_LIB_BACKTRACE keeps backtraces to panics.
FUZZ := LSAN_OPTIONS=suppressions="$(CURDIR)/fuzz/lsan.supp":allow_addr2line=1 RUST_LIB_BACKTRACE=0 \
  RUSTFLAGS= RUSTC_BOOTSTRAP=1 $(CARGO) fuzz run --features libfuzzer --target-dir $(TARGET_DIR)/fuzz
# The directory in which tools for checks and releases are compiled, so that this happens only once.
TOOLS_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/stegcluster/tools

# The output directory of `make release`.
PACKAGES_DIR := $(TARGET_DIR)/packages

# To use another binary: make soak STEGCLUSTER=target/debug/stegcluster
STEGCLUSTER ?= $(TARGET_DIR)/release/stegcluster

.PHONY: help demo test install test-slow check browser-test sim setup clean \
  test-steps test-slow-steps test-slow-end-to-end test-slow-simulation check-scripts \
  build static reader release publish screencast \
  test-bare test-static reader-test test-container test-deb test-kubernetes test-arm64 \
  reproducible check-macos audit fuzz sim-soak soak attacks bench bench-links bench-limits bench-marks \
  cargo-deny cargo-fuzz cargo-nextest cargo-deb cargo-cyclonedx

# The default target lists the headings and the descriptions that follow two hash signs.
help:
	@awk -F ':.*## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z0-9-]+:.*## / { printf "  make %-16s %s\n", $$1, $$2 }' Makefile

## Start here

demo: ## Build, start three nodes, hide a file, mark copies, kill the leader, extract, trace, run a drill
	@./packaging/scripts/setup.sh demo
	@echo "Compiling. The first time this includes RocksDB, and takes about 10 minutes on two cores."
	@$(HUGE_PAGES) $(CARGO) build $(DEV) --bin stegcluster
	@./packaging/scripts/demo.sh $(TARGET_DIR)/debug/stegcluster $(TARGET_DIR)/demo

# Only the libraries have doc examples. The root package selects the same features as the demo.
DOC_PACKAGES := $(addprefix --package ,stegcluster stegcluster-stego stegcluster-watermark)
UNIT_TARGETS := --lib --examples --test it
# The tests in tests/cluster that `make test` runs. `make test-slow` runs the others, except the
# ignored ones, which are for `make test-static`.
MAIN_CLUSTER_TESTS := failover:: single_node:: solo::lone_node stego:: watermarks::cropped_copy
# These simulate several machines. Without namespaces, the first runs on loopback.
GUIDE_TESTS := deployment_guide::nodes_with_a_list deployment_guide::commands
# This test needs packages from PyPI.
PYTHON_TEST := reader::independent_reader
REPORT_SKIPS := ./tests/report-skips.sh
OR_SKIP := || echo 'set-up: going on; the tests that need these tools will be skipped'

test: setup ## Run the everyday tests: units, commands, the guide's four tests, the drill, a trace
	@./packaging/scripts/setup.sh demo jq namespaces $(OR_SKIP)
	@$(REPORT_SKIPS) $(MAKE) --no-print-directory test-steps

test-steps:
	@echo "test 1/4: compile the tests"
	@$(HUGE_PAGES) $(CARGO) test $(DEV) --no-run $(UNIT_TARGETS) --test cluster
	@echo "test 2/4: unit tests, commands and doc examples"
	$(HUGE_PAGES) $(TEST) $(UNIT_TARGETS) -- --skip $(PYTHON_TEST)
	$(CARGO) test --locked --no-default-features $(DOC_PACKAGES) --doc
	@echo "test 3/4: clusters of real nodes"
	$(TEST) --test cluster -- $(MAIN_CLUSTER_TESTS)
	@echo "test 4/4: the deployment guide's four tests, with the drill"
	./tests/with-namespaces.sh $(TEST) --test cluster -- $(GUIDE_TESTS)

PREFIX ?= /usr/local

# Only the copying needs root, so that the build never leaves files of root in the clone.
install: build ## Build, and put the binary, man pages and completions under PREFIX (/usr/local)
	@./packaging/scripts/install.sh $(TARGET_DIR)/release/stegcluster "$(DESTDIR)$(PREFIX)"

## While you change the code

check: setup cargo-deny check-scripts ## Check formatting, lints, alert rules, and the licenses and sources of dependencies
	$(CARGO) fmt --all -- --check
	$(CARGO) clippy $(DEV) --all-targets -- -D warnings
	$(CARGO) clippy $(DEV) $(SIM_TARGET) -- -D warnings
	$(CARGO) clippy --locked --package stegcluster-reader -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(DEV) --lib --no-deps --document-private-items
	$(CARGO) deny --log-level error check bans licenses sources

BIOME_VERSION := 2.6.12

check-scripts:
	@./packaging/scripts/setup.sh python alerts lints
	@./tests/python.sh $(TOOLS_DIR)/ruff tests/ruff.txt
	$(TOOLS_DIR)/ruff/bin/ruff check --no-cache --config tests/ruff.toml
	shellcheck --severity=warning --external-sources --source-path=SCRIPTDIR $$(git ls-files '*.sh' .ci/run 'packaging/debian/p*')
	npx --yes @biomejs/biome@$(BIOME_VERSION) lint --error-on-warnings $$(git ls-files '*.js' '*.mjs' ':!*/vendor/*')
	promtool test rules packaging/prometheus/alerts_test.yml

test-slow: setup ## Run the slow tests: disk and network faults, end-to-end, 2000 simulated clusters
	@./packaging/scripts/setup.sh demo jq namespaces python browser third-party $(OR_SKIP)
	@$(REPORT_SKIPS) $(MAKE) --no-print-directory test-slow-steps

test-slow-steps:
	@echo "test-slow 1/3: docs/read_stego.py"
	@./tests/python.sh $(TARGET_DIR)/tmp/reader tests/it/reader.txt $(OR_SKIP)
	$(TEST) --test it -- $(PYTHON_TEST)
	@echo "test-slow 2/3: the other tests with real nodes"
	$(TEST) --test cluster -- $(addprefix --skip ,$(MAIN_CLUSTER_TESTS) $(GUIDE_TESTS))
	@echo "test-slow 3/3: the end-to-end tests, and meanwhile the simulation"
	@$(MAKE) --no-print-directory --jobs 2 test-slow-end-to-end test-slow-simulation

test-slow-end-to-end:
	@echo "end-to-end 1/3: check the responses against the OpenAPI description, and generate clients from it"
	@./tests/e2e/api/run.sh $(TARGET_DIR)/debug/stegcluster $(TOOLS_DIR)
	@./tests/e2e/clients/run.sh $(TARGET_DIR)/debug/stegcluster $(TOOLS_DIR)
	@echo "end-to-end 2/3: the dashboard in a browser"
	./tests/e2e/browser/run.sh $(TARGET_DIR)/debug/stegcluster
	@echo "end-to-end 3/3: clients without retries"
	./tests/e2e/outside/run.sh $(TARGET_DIR)/debug/stegcluster

# These tests use only the simulated clock, so they can take whatever CPU time the real nodes leave idle.
# They are also compiled at that low priority.
# Without MAKEFLAGS, Cargo is not limited to the two jobs of `test-slow`.
test-slow-simulation:
	@echo "simulation: scenarios, mutation tests and $(or $(STEGCLUSTER_SIM_RUNS),2000) seeds"
	MAKEFLAGS= nice -n 19 $(TEST) $(SIM_TARGET) $(SIM_OPTIMISED)

browser-test: ## Test the dashboard with three real nodes; skipped if there is no Chromium
	@./packaging/scripts/setup.sh browser
	$(CARGO) build $(DEV) --bin stegcluster
	./tests/e2e/browser/run.sh $(TARGET_DIR)/debug/stegcluster

sim: setup ## Test simulated clusters only; STEGCLUSTER_SIM_SEED=7 replays run 7
	$(SIM)

setup: ## Install only the compilers, to use Cargo yourself
	@./packaging/scripts/setup.sh

clean: ## Remove the build output
	$(CARGO) clean

## Build and release

# jemalloc cannot be compiled in a path with a space. Cargo then keeps its intermediate files elsewhere.
ifneq ($(words $(if $(filter /%,$(TARGET_DIR)),$(TARGET_DIR),$(CURDIR))),1)
build static bench: export CARGO_BUILD_BUILD_DIR ?= {cargo-cache-home}/build/{workspace-path-hash}
endif

# src/server/build.rs puts the file that STEGCLUSTER_READER names into the binary. If that file cannot be
# built, the warning comes after Cargo's output.
WITH_READER := if $(MAKE) --no-print-directory reader; \
  then export STEGCLUSTER_READER="$$(cd "$(TARGET_DIR)" && pwd)/stegcluster-reader.html"; \
  else trap 'echo "warning: this binary lacks the reader; \"make reader\" shows why" >&2' EXIT; fi;

# Only Linux with glibc, on these processors, has a static binary.
HAS_STATIC := $(and $(filter x86_64 aarch64,$(ARCH)),$(shell getconf GNU_LIBC_VERSION 2>/dev/null))

build: $(if $(HAS_STATIC),static,setup) ## Build target/release/stegcluster, with the reader; on Linux, it is static
ifneq ($(HAS_STATIC),)
	@install -D $(STATIC) $(TARGET_DIR)/release/stegcluster
else
	@$(WITH_READER) $(CARGO) build --locked --release --bin stegcluster
endif

static: ## Build the static binary for one processor; ARCH=aarch64 builds for arm64 on x86-64
	@./packaging/scripts/setup.sh static $(if $(filter-out $(shell uname -m),$(ARCH)),cross-compiler)
	@$(WITH_READER) $(HUGE_PAGES) $(WITH_RUST) ./packaging/scripts/with-target.sh $(STATIC_TARGET) ./packaging/scripts/static.sh $(ARCH)

reader: ## Build target/stegcluster-reader.html, which extracts a secret in a browser
	@./packaging/scripts/setup.sh python
	$(WITH_RUST) python3 -B packaging/scripts/reader.py $(TARGET_DIR)

release: reader cargo-deb cargo-cyclonedx ## Build everything for a release: binary, reader, packages, archive, checksums
	for arch in $(ARCHS); do $(MAKE) static ARCH=$$arch || exit 1; done
	$(WITH_RUST) ./packaging/scripts/release.sh "$(TARGET_DIR)" "$(PACKAGES_DIR)" $(ARCHS)

$(TARGET_DIR)/release/stegcluster:
	$(MAKE) build

publish: ## Publish the files of `make release` on GitHub, for the pushed tag TAG=v0.5.0; needs gh
	@./packaging/scripts/check-tag.sh "$$TAG"
	./packaging/scripts/publish.sh "$(PACKAGES_DIR)" "$$TAG"

screencast: $(STEGCLUSTER) ## Make the images in docs/ again, with real nodes and Chromium
	@./packaging/scripts/setup.sh demo browser
	./tests/python.sh $(TARGET_DIR)/tmp/screencast packaging/scripts/screencast.txt
	$(TARGET_DIR)/tmp/screencast/bin/python packaging/scripts/screencast.py $(STEGCLUSTER)

## Checks before a release (CONTRIBUTING.md)

test-bare: ## Run demo and test as an ordinary user without nextest, namespaces or Landlock
	@./packaging/scripts/setup.sh demo python
	./tests/bare-machine.py $(MAKE) --jobs 1 demo test HAS_NEXTEST=

reader-test: reader ## Compare the reader with the command, in Chromium and in Firefox
	@./packaging/scripts/setup.sh browser
	@$(WITH_READER) $(CARGO) build $(DEV) --bin stegcluster
	STEGCLUSTER_TEST_NO_SKIP=1 ./tests/e2e/browser/run.sh $(TARGET_DIR)/debug/stegcluster $(TARGET_DIR)/stegcluster-reader.html

# The previous release. OLD=BINARY names an existing static build of it.
OLD_COMMIT := 09eec0e8
OLD_DIR := $(TARGET_DIR)/$(OLD_COMMIT)
OLD ?= $(OLD_DIR)/stegcluster

$(OLD_DIR)/stegcluster:
	mkdir -p $(OLD_DIR)/source
	git archive --output $(OLD_DIR)/source.tar $(OLD_COMMIT)
	tar -xf $(OLD_DIR)/source.tar -C $(OLD_DIR)/source
	CARGO_TARGET_DIR="$(abspath $(OLD_DIR))/target" $(MAKE) -C $(OLD_DIR)/source static
	cp $(OLD_DIR)/target/$(STATIC_TARGET)/*/stegcluster $@

# These tests build the static binary, unless STEGCLUSTER=BINARY names one.
PACKAGED := $(if $(filter file,$(origin STEGCLUSTER)),$(STATIC),$(STEGCLUSTER))
BUILD_PACKAGED := $(if $(filter file,$(origin STEGCLUSTER)),static)
DEBIAN := $(TOOLS_DIR)/debian-12
ARM64_KERNEL := $(TOOLS_DIR)/arm64-machine/vmlinuz

test-static: $(BUILD_PACKAGED) ## Test the static binary: the README, the help's examples, the guide's four tests, bare laptops
	@./packaging/scripts/setup.sh demo jq namespaces
	$(CARGO) test $(DEV) --no-run --test cluster
	STEGCLUSTER_TEST_NO_SKIP=1 STEGCLUSTER_TEST_BINARY="$$(realpath "$(PACKAGED)")" ./tests/with-namespaces.sh \
	  $(TEST) --test cluster -- --include-ignored guide::readme commands::every_example deployment_guide::bare laptops::three_laptops $(GUIDE_TESTS)

test-container: $(BUILD_PACKAGED) ## Test the image and compose.yaml in podman: health, sandbox, failover, restart (root)
	@./packaging/scripts/setup.sh containers
	./tests/packaging/container.sh $(PACKAGED)

test-deb: $(BUILD_PACKAGED) $(OLD) $(DEBIAN) cargo-deb ## Install, crash, upgrade and purge the package under systemd, in podman (root)
	@./packaging/scripts/setup.sh containers
	$(WITH_RUST) ./tests/packaging/build-debs.sh $(OLD_COMMIT) $(OLD) $(PACKAGED) $(TARGET_DIR)/test-deb
	./tests/packaging/deb.sh $(DEBIAN) $(TARGET_DIR)/test-deb/old.deb $(TARGET_DIR)/test-deb/new.deb

test-kubernetes: $(BUILD_PACKAGED) ## Test the StatefulSet on a real control plane: restart, eviction, lost volume, backup (root)
	@./packaging/scripts/setup.sh kubernetes
	./tests/packaging/kubernetes-lab.sh $(PACKAGED) ./tests/packaging/kubernetes.sh

test-arm64: $(BUILD_PACKAGED) $(ARM64_KERNEL) ## Test the package and the image for arm64 under emulation (root)
	@./packaging/scripts/setup.sh containers emulators
	$(MAKE) release ARCHS=aarch64 PACKAGES_DIR=$(TARGET_DIR)/test-arm64
	./tests/packaging/arm64.sh $(PACKAGED) $(TARGET_DIR)/test-arm64/*.deb $(dir $(ARM64_KERNEL))

$(ARM64_KERNEL):
	@./packaging/scripts/setup.sh emulators
	./tests/packaging/arm64-machine.sh $(@D)

# The mount namespace ends debootstrap's mounts, even after an interrupt.
$(DEBIAN):
	@./packaging/scripts/setup.sh containers
	rm -rf $@.partial
	mkdir -p $@.partial
	unshare --mount debootstrap --variant=minbase --include=systemd-sysv,dbus,procps,curl,jq bookworm $@.partial >/dev/null
	mv $@.partial $@

reproducible: static ## Build the static binary again in another directory, and compare the bytes
	./packaging/scripts/reproducible.sh $(STATIC) $(TARGET_DIR)/reproducible $(ARCH)

# With ROCKSDB_LIB_DIR, RocksDB is not compiled. A check links nothing, so that directory can be empty.
check-macos: setup ## Check that the binary's Rust code compiles for macOS; this runs nothing
	@./packaging/scripts/setup.sh python
	@./tests/python.sh $(TOOLS_DIR)/zig packaging/scripts/macos-check.txt
	@mkdir -p $(TOOLS_DIR)/no-rocksdb
	PATH="$(TOOLS_DIR)/zig/bin:$$PATH" ROCKSDB_LIB_DIR=$(TOOLS_DIR)/no-rocksdb \
	  $(WITH_RUST) ./packaging/scripts/with-target.sh aarch64-apple-darwin \
	  cargo-zigbuild check $(DEV) --bin stegcluster --target aarch64-apple-darwin --target-dir $(TARGET_DIR)/macos

audit: setup cargo-deny ## Look for known vulnerabilities of dependencies; needs the network
	$(CARGO) deny check advisories
	$(CARGO) deny --manifest-path packaging/scripts/bindgen/Cargo.toml check --allow advisory-not-detected advisories

## Long searches for faults

# The image targets also limit their CPU time (fuzz/src/limits.rs). The sanitizer itself takes
# about 500 MiB. FUZZ_TARGETS=tracer selects one target.
fuzz: cargo-fuzz ## Fuzz all parsers of untrusted input, each for FUZZ_SECONDS (60)
	@for target in $(FUZZ_TARGETS); do mkdir -p fuzz/corpus/$$target && \
	  case $$target in host_image|tracer) timeout=120;; decode|suspect_image) timeout=20;; *) timeout=10;; esac && \
	  $(FUZZ) $$target fuzz/corpus/$$target fuzz/seeds/$$target -- \
	  -max_total_time=$(or $(FUZZ_SECONDS),60) -max_len=4096 -timeout=$$timeout \
	  -rss_limit_mb=1024 -malloc_limit_mb=256 -print_funcs=0 || exit 1; done

sim-soak: setup ## Simulate clusters with new seeds until stopped, or for SOAK_MINUTES
	STEGCLUSTER_SIM_MINUTES=$(or $(SOAK_MINUTES),5000000) \
	STEGCLUSTER_SIM_FROM=$(or $(STEGCLUSTER_SIM_FROM),$(shell date +%s)) \
	  $(SIM) every_property

soak: $(STEGCLUSTER) ## Run 3 nodes with load and faults for SOAK_MINUTES (60), to find leaks
	benches/system/cluster/soak.py --stegcluster $(STEGCLUSTER) --minutes $(or $(SOAK_MINUTES),60) \
	  --json $(TARGET_DIR)/soak.json

# ATTACKS takes more options, such as ATTACKS='--minutes 1 --attacks idle slow-tiff'.
attacks: $(STEGCLUSTER) ## Attack 3 nodes in ten ways at once, while a client marks and traces (5 minutes)
	@./tests/python.sh $(TARGET_DIR)/tmp/attacks benches/system/cluster/attacks.txt
	$(TARGET_DIR)/tmp/attacks/bin/python benches/system/cluster/attacks.py $(STEGCLUSTER) $(ATTACKS)

## Benchmarks (docs/benchmarks.md has more)

bench: $(STEGCLUSTER) setup ## Measure codec and cluster, and update docs/benchmarks.md
	$(CARGO) bench --locked --package stegcluster-benches --features jemalloc
	benches/system/cluster/throughput.py --stegcluster $(STEGCLUSTER) --write docs/benchmarks.md
	benches/system/cluster/idle.py --stegcluster $(STEGCLUSTER)
	benches/system/cluster/ledger.py --stegcluster $(STEGCLUSTER)

# LINKS takes more options, such as LINKS='--links 112ms --phases steady'. Needs etcd and iproute2.
bench-links: $(STEGCLUSTER) ## Compare 3 nodes with etcd on a simulated hotspot, as in the README
	benches/system/cluster/links.py $(STEGCLUSTER) --links loopback,hotspot --etcd default,tuned --phases idle,crash,freeze,pauses \
	  --faults 7 --json $(TARGET_DIR)/links.json $(LINKS)

bench-limits: $(STEGCLUSTER) ## Check the upper time limits that need real nodes; run it on an idle machine
	@./packaging/scripts/setup.sh python browser
	benches/system/cluster/time-limits.py $(STEGCLUSTER)
	cd tests/e2e/browser && npm ci --no-audit --no-fund --ignore-scripts --loglevel=error
	STEGCLUSTER="$$(realpath "$(STEGCLUSTER)")" node tests/e2e/browser/dashboard.bench.mjs

# MARKS takes more options, such as MARKS='--only leaks --count 4'. Needs chromium, ffmpeg, pdftoppm and libmagic.
bench-marks: $(STEGCLUSTER) ## Mark, leak, attack and trace photos (PHOTOS=DIR [BASELINE=BINARY])
	@./tests/python.sh $(TARGET_DIR)/tmp/watermark benches/system/watermark/requirements.txt
	@$(TARGET_DIR)/tmp/watermark/bin/python benches/system/watermark/run.py --stegcluster $(abspath $(STEGCLUSTER)) \
	  --photos $(or $(PHOTOS),$(error PHOTOS=DIR names a directory of photos)) $(if $(BASELINE),--baseline $(BASELINE)) $(MARKS)

# A newer version of a tool may need a newer Rust than ours.
CARGO_TOOLS := cargo-deny@0.22.3 cargo-fuzz@0.13.2 cargo-nextest@0.9.154 \
  cargo-deb@3.8.0 cargo-cyclonedx@0.5.10

# These tools do little work, so optimising them would cost more time than it saves.
cargo-deny cargo-fuzz cargo-nextest cargo-deb cargo-cyclonedx: setup
	@$(WITH_RUST) sh -c 'command -v $@' >/dev/null \
	  || CARGO_PROFILE_RELEASE_OPT_LEVEL=0 CARGO_TARGET_DIR="$(TOOLS_DIR)" RUSTFLAGS= \
	  $(CARGO) install --locked $(filter $@@%,$(CARGO_TOOLS))
