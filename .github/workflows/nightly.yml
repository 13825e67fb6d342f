name: Full tier

on:
  schedule:
    - cron: "17 1 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  # Lists the parts, and builds Garage 2.5 once for all of them.
  prepare:
    runs-on: ubuntu-24.04
    timeout-minutes: 45
    container:
      image: rust:1.100.1-bookworm
    outputs:
      parts: ${{ steps.list.outputs.parts }}
    steps:
      - uses: actions/checkout@v4
      - uses: actions/cache@v4
        with:
          path: target/test-tools/garage
          key: garage-${{ hashFiles('tests/install.sh') }}
      - run: target="$PWD/target" bash -c 'source tests/install.sh && install_garage'
      - id: list
        run: |
          parts=$(sed -n '/^# The full tier/,$ s/^\([a-z-]\+\) .*/"\1"/p' tests/parts | paste -sd ,)
          echo "parts=[$parts]" >>"$GITHUB_OUTPUT"

  test:
    needs: prepare
    uses: ./.github/workflows/parts.yml
    with:
      parts: ${{ needs.prepare.outputs.parts }}
