# Builds the artifacts of a tag, and attaches them to a draft release. Signs them if the secret SIGNING_KEY has an exported
# OpenPGP key without a passphrase.
name: Release

on:
  push:
    tags: ["v*"]

permissions:
  contents: read

jobs:
  build:
    strategy:
      matrix:
        include:
          - { runner: ubuntu-24.04, only: "tarball,deb,rpm,image,chart,wheel,windows" }
          - { runner: ubuntu-24.04-arm, only: "tarball,deb,rpm,image,wheel" }
    runs-on: ${{ matrix.runner }}
    timeout-minutes: 120
    container:
      image: rust:1.100.1-bookworm
      # Buildah creates mounts.
      options: --privileged
    steps:
      - uses: actions/checkout@v4
      - name: Check that the tag is the version
        run: grep -qx "version = \"${GITHUB_REF_NAME#v}\"" Cargo.toml
      - name: Build
        shell: bash
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
          ONLY: ${{ matrix.only }}
        run: |
          git config --global --add safe.directory "$PWD"
          key=$(gpg --batch --import-options import-show --with-colons --import <<<"$SIGNING_KEY" | awk -F : '$1 == "sec" { print $5 }' || true)
          [ -n "$key" ] || [ -z "$SIGNING_KEY" ]
          env -u SIGNING_KEY packaging/release --only "$ONLY" ${key:+--sign "$key"}
          rm target/artifacts/SHA256SUMS*
      - uses: actions/upload-artifact@v4
        with:
          name: ${{ matrix.runner }}
          path: target/artifacts

  publish:
    needs: build
    runs-on: ubuntu-24.04
    permissions:
      contents: write
    steps:
      - uses: actions/checkout@v4
      - uses: actions/download-artifact@v4
        with:
          path: artifacts
          merge-multiple: true
      - name: Write and sign the checksums
        env:
          SIGNING_KEY: ${{ secrets.SIGNING_KEY }}
        run: |
          key=$(gpg --batch --import-options import-show --with-colons --import <<<"$SIGNING_KEY" | awk -F : '$1 == "sec" { print $5 }' || true)
          packaging/release --checksums --output artifacts ${key:+--sign "$key"}
      - name: Create a draft
        env:
          GH_TOKEN: ${{ github.token }}
        run: gh release create "$GITHUB_REF_NAME" --draft --verify-tag --notes-file CHANGELOG.md artifacts/*
