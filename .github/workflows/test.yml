name: Test

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    # New advisories appear without a commit.
    - cron: "17 4 * * 1"

permissions:
  contents: read

jobs:
  # The parts of .ci/run.
  test:
    uses: ./.github/workflows/parts.yml
    with:
      parts: '["lints", "main", "integration"]'

  macos:
    runs-on: macos-15
    timeout-minutes: 45
    steps:
      - uses: actions/checkout@v4
      - run: rustup toolchain install 1.100.1 --profile minimal
      - run: rustup default 1.100.1
      - uses: Swatinem/rust-cache@v2
      - run: cargo build --locked
      - run: tests/macos/demo target/debug/argosy

  dependencies:
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v4
      - run: cargo install --locked cargo-deny@0.19.0
      - run: cargo deny check
