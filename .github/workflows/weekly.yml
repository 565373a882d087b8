# Looks for what the ordinary CI cannot find, because it always has the same inputs and machine.
name: Weekly

on:
  schedule:
    - cron: "17 3 * * 1"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  make:
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - audit
          - release STEPS='hostile outside'
          - fuzz FUZZ_SECONDS=300
          # The seeds begin at the present time, so each run has new ones.
          - sim STEGCLUSTER_SIM_MINUTES=60 STEGCLUSTER_SIM_FROM="$(date +%s)"
    runs-on: ubuntu-24.04
    timeout-minutes: 150
    container:
      image: rust:1.100-bookworm
      # The tests create namespaces, and need an init to reap processes.
      options: --privileged --init
    steps:
      - uses: actions/checkout@v4
      - run: make ${{ matrix.arguments }}
      - if: failure() && startsWith(matrix.arguments, 'fuzz')
        uses: actions/upload-artifact@v4
        with:
          name: failing-inputs
          path: fuzz/artifacts
