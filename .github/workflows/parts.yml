# Runs parts of the tests side by side, each on a machine of its own.
name: Parts

on:
  workflow_call:
    inputs:
      parts:
        description: Names from tests/parts, as a JSON list
        type: string
        required: true

permissions:
  contents: read

jobs:
  part:
    name: ${{ matrix.part }}
    strategy:
      fail-fast: false
      matrix:
        part: ${{ fromJSON(inputs.parts) }}
    runs-on: ubuntu-24.04
    timeout-minutes: 120
    container:
      image: rust:1.100.1-bookworm
      # The system tests create namespaces and mounts.
      options: --privileged --init --shm-size 2g
    steps:
      - uses: actions/checkout@v4
        with:
          # The previous release is built from the history.
          fetch-depth: ${{ matrix.part == 'upgrade' && '0' || '1' }}
      - run: git config --global --add safe.directory "$PWD"
      - run: rustup component add clippy rustfmt
      - uses: actions/setup-python@v5
        with:
          python-version-file: .python-version
      - uses: actions/setup-node@v4
        with:
          node-version: 26
      - uses: actions/setup-java@v4
        with:
          distribution: temurin
          java-version: 25
      # Keeps the compiled dependencies. Clippy compiles them differently, and the other parts share one build.
      - uses: Swatinem/rust-cache@v2
        with:
          shared-key: ${{ matrix.part == 'lints' && 'lints' || 'tests' }}
          save-if: ${{ github.ref == 'refs/heads/main' && (matrix.part == 'lints' || matrix.part == 'main') }}
          cache-bin: false
      - if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
        uses: actions/cache/restore@v4
        with:
          path: target/test-tools/garage
          key: garage-${{ hashFiles('tests/install.sh') }}
      - if: matrix.part == 'upgrade'
        uses: actions/cache@v4
        with:
          path: ~/.cache/argosy
          key: previous-release-${{ hashFiles('tests/install.sh') }}
      - run: tests/run --part "$PART"
        env:
          PART: ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v4
        with:
          name: logs-${{ matrix.part }}
          path: target/test-logs
