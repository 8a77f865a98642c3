name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * 0"

permissions:
  contents: read

jobs:
  ci:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON(github.event_name == 'schedule'
          && '[".ci/run --soak", "scripts/simulate --bugs"]'
          || '[".ci/run --lints", ".ci/run --tests"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ github.event_name == 'schedule' && 360 || 90 }}
    env:
      RUSTUP_TOOLCHAIN: 1.95.0 # Pinned, because each version of clippy has new lints.
      LEASEHOLD_REQUIRE_SERVERS: 1
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade tests build earlier releases.
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - name: Install the servers and tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends \
            apache2-utils jq lua-check lua5.4 nftables postgresql prometheus redis-server shellcheck zsh
      - name: Install micromamba, which provides other toolchains and Valkey
        uses: mamba-org/setup-micromamba@v2
      - run: ${{ matrix.command }}
