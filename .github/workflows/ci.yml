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

jobs:
  test:
    runs-on: ubuntu-24.04
    timeout-minutes: 90
    container:
      image: rust:1.95-bookworm
      # The cluster tests create network and mount namespaces, and need an init to reap processes.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: .ci/run
