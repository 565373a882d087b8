# On a fresh machine, run `make demo` or `make test`. Both first install missing build tools. The
# other targets are for people who work on stegcluster.

SETUP := ./packaging/scripts/setup.sh
OR_SKIP := || echo 'set-up: going on; the tests that need these tools will be skipped'
WITH_RUST := ./packaging/scripts/with-rust.sh
CARGO := $(WITH_RUST) cargo
TARGET_DIR := $(or $(CARGO_TARGET_DIR),target)
# The tools for checks and releases are kept here, so that `make clean` spares them.
TOOLS_DIR := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/stegcluster/tools

# The flags of every development build. `--package` would select other features, and compile
# dependencies once more. The only default feature is jemalloc, which would take time to compile.
# The tests need tokio's paused clock, and would compile tokio again if the demo lacked it.
DEV := --locked --workspace --no-default-features --features tokio/test-util
# Huge pages spare rustc (jemalloc), the C++ compiler and the unit tests (glibc) most page faults.
HUGE_PAGES := $(if $(wildcard /sys/kernel/mm/transparent_hugepage),MALLOC_CONF=thp:always GLIBC_TUNABLES=glibc.malloc.hugetlb=1)
# tests/run.sh needs this environment.
WITH_FLAGS := env DEV='$(DEV)' HUGE_PAGES='$(HUGE_PAGES)' $(WITH_RUST)

# The pictures and benchmarks build the binary, unless STEGCLUSTER=BINARY names one.
BINARY := $(or $(STEGCLUSTER),$(TARGET_DIR)/release/stegcluster)
BUILD_BINARY := $(if $(STEGCLUSTER),,build)

.PHONY: help demo test install uninstall check test-slow browser-test sim setup clean \
  build static reader package release pictures fuzz audit bench-links bench-class bench-marks \
  bench-commands bench-drill

# The default target lists the headings and the descriptions that follow two hash signs.
help:
	@awk -F ':.*## ' '/^## / { print "\n" substr($$0, 4) } /^[a-z0-9-]+:.*## / { printf "  make %-14s %s\n", $$1, $$2 }' Makefile

## Start here

demo: setup ## Build, start three nodes, hide a file, mark copies, kill the leader, extract, trace, run a drill
	@$(SETUP) demo || echo 'set-up: going on; the demo will skip the steps that need these tools'
	@echo "Compiling. The first time this includes RocksDB, and takes 4 to 10 minutes on two cores."
	@$(HUGE_PAGES) $(CARGO) build $(DEV) --bin stegcluster
	@./packaging/scripts/demo.sh $(TARGET_DIR)/debug/stegcluster $(TARGET_DIR)/demo

test: setup ## Run the everyday tests: units, commands, the README, the guide's four tests, the drill, a trace
	@$(SETUP) demo jq namespaces $(OR_SKIP)
	@./tests/report-skips.sh $(WITH_FLAGS) ./tests/run.sh everyday

PREFIX ?= /usr/local

# Only the copying needs root, so that the build never leaves files of root in the clone.
install: build ## Build, and put the binary, man pages and completions under PREFIX (/usr/local)
	@./packaging/scripts/install.sh $(TARGET_DIR)/release/stegcluster "$(DESTDIR)$(PREFIX)"

uninstall: ## Remove what `make install` has copied to PREFIX; this deletes no data
	@./packaging/scripts/install.sh --remove "$(DESTDIR)$(PREFIX)"

## While you change the code

BIOME_VERSION := 2.6.13

check: ## Check formatting, lints, alert rules, and the licenses and sources of dependencies
	@$(SETUP) python alerts lints cargo-deny
	@./tests/python.sh $(TOOLS_DIR)/ruff tests/ruff.txt
	$(TOOLS_DIR)/ruff/bin/ruff check --no-cache --config tests/ruff.toml
	shellcheck --severity=warning --external-sources --source-path=SCRIPTDIR $$(git ls-files '*.sh' .ci/run 'packaging/debian/p*')
	npx --yes @biomejs/biome@$(BIOME_VERSION) lint --error-on-warnings $$(git ls-files '*.js' '*.mjs' ':!*/vendor/*')
	promtool test rules packaging/prometheus/alerts_test.yml
	$(CARGO) fmt --all -- --check
	$(CARGO) clippy $(DEV) --all-targets -- -D warnings
	$(CARGO) clippy $(DEV) --features stegcluster-cluster/simulation --test sim -- -D warnings
	$(CARGO) clippy --locked --package stegcluster-reader -- -D warnings
	RUSTDOCFLAGS="-D warnings" $(CARGO) doc $(DEV) --lib --no-deps --document-private-items
	$(CARGO) deny --log-level error check bans licenses sources

test-slow: setup ## Run the slow tests: disk and network faults, end-to-end, 2000 simulated clusters
	@$(SETUP) demo jq namespaces python browser strace $(OR_SKIP)
	@./tests/report-skips.sh $(WITH_FLAGS) ./tests/run.sh slow

browser-test: setup ## Test the dashboard with three real nodes; skipped if there is no Chromium
	@$(SETUP) namespaces python browser $(OR_SKIP)
	$(CARGO) build $(DEV) --bin stegcluster
	./tests/e2e/browser/run.sh $(TARGET_DIR)/debug/stegcluster

sim: setup ## Test simulated clusters only; STEGCLUSTER_SIM_SEED=7 replays run 7
	@$(WITH_FLAGS) ./tests/run.sh simulation

setup: ## Install only the compilers, to use Cargo yourself
	@$(SETUP)

clean: ## Remove the build output
	$(CARGO) clean

## Build and release

# The processor of `make static`: x86_64 or aarch64. `make package` builds for each one in ARCHS.
ARCH := $(shell uname -m)
ARCHS := $(ARCH)
STATIC_TARGET := $(ARCH)-unknown-linux-gnu
# Only Linux with glibc, on these processors, has a static binary.
HAS_STATIC := $(and $(filter x86_64 aarch64,$(ARCH)),$(shell getconf GNU_LIBC_VERSION 2>/dev/null))

# jemalloc cannot be compiled in a path with a space. Cargo then keeps intermediate files elsewhere.
ifneq ($(words $(if $(filter /%,$(TARGET_DIR)),$(TARGET_DIR),$(CURDIR))),1)
build static: export CARGO_BUILD_BUILD_DIR ?= {cargo-cache-home}/build/{workspace-path-hash}
endif

# src/server/build.rs puts the file that STEGCLUSTER_READER names into the binary. If that file
# cannot be built, the warning comes after Cargo's output.
WITH_READER := if $(MAKE) --no-print-directory reader; \
  then export STEGCLUSTER_READER="$$(cd "$(TARGET_DIR)" && pwd)/stegcluster-reader.html"; \
  else trap 'echo "warning: this binary lacks the reader; \"make reader\" shows why" >&2' EXIT; fi;

build: $(if $(HAS_STATIC),static,setup) ## Build target/release/stegcluster, with the reader; on Linux, it is static
ifneq ($(HAS_STATIC),)
	@install -D $(TARGET_DIR)/$(STATIC_TARGET)/release/stegcluster $(TARGET_DIR)/release/stegcluster
else
	@$(WITH_READER) $(CARGO) build --locked --release --bin stegcluster
endif

static: ## Build the static binary for one processor; ARCH=aarch64 builds for arm64 on x86-64
	@$(SETUP) static $(if $(filter-out $(shell uname -m),$(ARCH)),cross-compiler)
	@$(WITH_READER) $(HUGE_PAGES) $(WITH_RUST) ./packaging/scripts/with-target.sh $(STATIC_TARGET) ./packaging/scripts/static.sh $(ARCH)

reader: ## Build target/stegcluster-reader.html, which hides and extracts a secret in a browser
	@$(SETUP) python
	$(WITH_RUST) python3 -B packaging/scripts/reader.py $(TARGET_DIR)

package: reader ## Build the files for download in target/packages: binary, reader, Debian package, archive
	@$(SETUP) cargo-deb cargo-cyclonedx
	for arch in $(ARCHS); do $(MAKE) static ARCH=$$arch || exit 1; done
	$(WITH_RUST) ./packaging/scripts/package.sh "$(TARGET_DIR)" "$(TARGET_DIR)/packages" $(ARCHS)

# The script's first lines describe the steps and the variables.
release: setup ## Build and check everything for a release, as root; STEPS='deb sim' repeats some steps
	@$(WITH_FLAGS) ./packaging/scripts/release.sh

pictures: $(BUILD_BINARY) ## Make the pictures in docs/ again, with real nodes and Chromium
	@$(SETUP) demo python browser
	./tests/python.sh $(TARGET_DIR)/tmp/screencast packaging/scripts/screencast.txt
	$(TARGET_DIR)/tmp/screencast/bin/python packaging/scripts/screencast.py $(BINARY)

## Search for faults

FUZZ_TARGETS := $(patsubst fuzz/fuzz_targets/%.rs,%,$(wildcard fuzz/fuzz_targets/*.rs))
# RUSTC_BOOTSTRAP lets a stable compiler use AddressSanitizer. With RUST_BACKTRACE set, the AVIF
# decoder's assertions would record a backtrace for every access to a buffer. RUST_LIB_BACKTRACE
# keeps backtraces to panics.
FUZZ := LSAN_OPTIONS=suppressions="$(CURDIR)/fuzz/lsan.supp":allow_addr2line=1 RUST_LIB_BACKTRACE=0 \
  RUSTFLAGS= RUSTC_BOOTSTRAP=1 $(CARGO) fuzz run --features libfuzzer --target-dir $(TARGET_DIR)/fuzz

# The image targets also limit their CPU time (fuzz/src/limits.rs). The sanitizer itself takes
# about 500 MiB. FUZZ_TARGETS=tracer selects one target.
fuzz: ## Fuzz all parsers of untrusted input, each for FUZZ_SECONDS (60)
	@$(SETUP) cargo-fuzz
	@for target in $(FUZZ_TARGETS); do mkdir -p fuzz/corpus/$$target && \
	  case $$target in host_image|tracer) timeout=120;; decode|suspect_image) timeout=20;; *) timeout=10;; esac && \
	  $(FUZZ) $$target fuzz/corpus/$$target fuzz/seeds/$$target -- \
	  -max_total_time=$(or $(FUZZ_SECONDS),60) -max_len=4096 -timeout=$$timeout \
	  -rss_limit_mb=1024 -malloc_limit_mb=256 -print_funcs=0 || exit 1; done

audit: ## Look for known vulnerabilities of dependencies; needs the network
	@$(SETUP) cargo-deny
	$(CARGO) deny check advisories

## Benchmarks (docs/benchmarks.md has more)

# LINKS takes more options, such as LINKS='--links hotspot --phases crash'. Needs etcd and iproute2.
bench-links: $(BUILD_BINARY) ## Compare the failover with that of etcd, as in the README
	benches/system/cluster/links.py $(BINARY) $(LINKS)

# DRILL takes more options, such as DRILL='--laptops 3'. Needs iproute2.
bench-drill: $(BUILD_BINARY) ## Time 30 elections of five laptops on a simulated hotspot
	benches/system/cluster/drill.py $(BINARY) $(DRILL)

bench-class: $(BUILD_BINARY) ## Play the guide's demonstration before 30 tabs and ten phones that fetch the reader
	benches/system/cluster/classroom.py $(BINARY)

# The benchmarks with photos share one Python environment.
BENCH_VENV := $(TARGET_DIR)/tmp/watermark
INSTALL_BENCH_VENV := ./tests/python.sh $(BENCH_VENV) benches/system/watermark/requirements.txt
PHOTOS_FLAG = --photos $(or $(PHOTOS),$(error PHOTOS=DIR names a directory of photos))

# MARKS takes more options, such as MARKS='--only leaks --count 4'. Needs chromium, ffmpeg, pdftoppm
# and libmagic.
bench-marks: $(BUILD_BINARY) ## Mark, leak, attack and trace the photos in PHOTOS=DIR
	@$(INSTALL_BENCH_VENV)
	@$(BENCH_VENV)/bin/python benches/system/watermark/run.py --stegcluster $(abspath $(BINARY)) $(PHOTOS_FLAG) $(MARKS)

# COMMANDS takes more options, such as COMMANDS='--only HEIC --runs 5'. The script names the programs
# that it lacks.
bench-commands: $(BUILD_BINARY) ## Time each feature beside its baseline, with the 12-megapixel JPEGs in PHOTOS=DIR
	@$(INSTALL_BENCH_VENV)
	@$(BENCH_VENV)/bin/python benches/system/commands/run.py $(abspath $(BINARY)) $(PHOTOS_FLAG) $(COMMANDS)
