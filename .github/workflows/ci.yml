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
          && '[".ci/run", ".ci/run --soak builds", ".ci/run --soak dependencies", ".ci/run --soak simulation",
          ".ci/run --soak scripts", ".ci/run --soak server", ".ci/run --soak topology",
          ".ci/run --soak compatibility", ".ci/run --soak platforms",
          "scripts/simulate --bugs"]'
          || '[".ci/run --lints", ".ci/run --tests", ".ci/run --soak builds"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: ${{ matrix.command == 'scripts/simulate --bugs' && 360 || 60 }}
    env:
      RUSTUP_TOOLCHAIN: 1.100.1 # Pinned, because each version of clippy has new lints.
      LEASEHOLD_REQUIRE_SERVERS: 1
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # The upgrade tests build the last release.
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install "$RUSTUP_TOOLCHAIN" --profile minimal --component clippy,rustfmt
      - uses: actions/setup-node@v5
        with:
          node-version: 26
      - name: Install the servers and tools
        run: |
          sudo apt-get update
          sudo apt-get install --yes --no-install-recommends \
            apache2-utils jq lua-check lua5.4 nftables postgresql prometheus redis-server shellcheck zsh
      - name: Install the tools for musl
        if: endsWith(matrix.command, 'platforms') # The tests under Wine and QEMU are written for Debian, and are skipped here.
        run: sudo apt-get install --yes --no-install-recommends musl-tools strace
      - name: Allow user namespaces, which the tests without /proc and the suite kernel need
        run: sudo sysctl --write kernel.apparmor_restrict_unprivileged_userns=0
      - name: Install micromamba, which provides other toolchains and servers
        uses: mamba-org/setup-micromamba@v2
      - name: Cache the builds of dependencies, and the servers
        if: github.event_name != 'schedule' # The weekly runs show that everything works on a new machine.
        uses: Swatinem/rust-cache@v2
        with:
          key: ${{ matrix.command }}-${{ hashFiles('scripts/servers') }}
          cache-directories: ~/.cache/leasehold
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - name: Remove the folders that the cache leaves incomplete
        run: rm -rf target/releases target/cargo-deny
      - run: ${{ matrix.command }}

  native:
    name: ${{ matrix.system }}
    strategy:
      fail-fast: false
      matrix:
        include:
          - system: macos-15
            command: brew install redis && /bin/bash scripts/test
          - system: ubuntu-24.04-arm
            command: scripts/test
          - system: windows-2025
            command: cargo test --lib --test tour -p leasehold-platforms -p leasehold-lua -p leasehold-runtime -p leasehold-leader
    runs-on: ${{ matrix.system }}
    timeout-minutes: 60
    env:
      RUSTUP_TOOLCHAIN: 1.100.1
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - name: Install Rust
        run: rustup toolchain install ${{ env.RUSTUP_TOOLCHAIN }} --profile minimal
      - name: Cache the builds of dependencies
        uses: Swatinem/rust-cache@v2
        with:
          save-if: ${{ github.ref == 'refs/heads/main' }}
      - run: ${{ matrix.command }}
