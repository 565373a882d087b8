# Runs the three make targets of .ci/run side by side, which leaves time for more generated cases.
# The first 150 seeds include every kind of fault.
name: CI

on:
  push:
    branches: [main]
  pull_request:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.ref }}
  cancel-in-progress: true

env:
  CARGO_INCREMENTAL: 0
  STEGCLUSTER_TEST_NO_SKIP: 1
  # In a container, the checkout belongs to another user than the one that runs git.
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  make:
    name: ${{ matrix.name }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - name: check
            arguments: check
          - name: test
            arguments: test
          - name: test-slow
            arguments: test-slow STEGCLUSTER_SIM_RUNS=150
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.100-bookworm
      # The cluster tests create network and mount namespaces, and need an init to reap processes.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/cache@v4
        with:
          path: |
            /usr/local/cargo/bin/cargo-deny
            /usr/local/cargo/bin/cargo-nextest
            /usr/local/cargo/registry
            ~/.cache/stegcluster/rocksdb
            target
          key: ${{ matrix.name }}-${{ hashFiles('Cargo.lock', 'Cargo.toml', '.cargo/config.toml') }}
      - if: matrix.name != 'check'
        run: packaging/scripts/setup.sh cargo-nextest
      - run: make ${{ matrix.arguments }}
