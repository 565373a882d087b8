# Builds, tests and publishes a release. It uses no cache, so no earlier run can change its files.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

env:
  CARGO_INCREMENTAL: 0
  # In a container, the checkout belongs to another user than the one that runs git.
  GIT_CONFIG_COUNT: 1
  GIT_CONFIG_KEY_0: safe.directory
  GIT_CONFIG_VALUE_0: "*"

jobs:
  build:
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.100-bookworm
      # The cluster tests create network and mount namespaces, and need an init to reap processes.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: packaging/scripts/check-tag.sh "$GITHUB_REF_NAME"
      - run: make package ARCHS='x86_64 aarch64'
      - run: make release STEPS=guide STEGCLUSTER="target/packages/stegcluster-${GITHUB_REF_NAME#v}-x86_64-linux"
      - uses: actions/upload-artifact@v4
        with:
          name: packages
          path: target/packages
          if-no-files-found: error

  # Only this job may write, and it runs no code of a dependency.
  publish:
    needs: build
    runs-on: ubuntu-24.04
    timeout-minutes: 10
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          name: packages
          path: target/packages
      - run: packaging/scripts/publish.sh target/packages "$GITHUB_REF_NAME"
        env:
          GH_TOKEN: ${{ github.token }}
