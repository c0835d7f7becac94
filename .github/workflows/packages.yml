name: packages

on:
  push:
    tags: ["v[0-9]+.[0-9]+.[0-9]+"]

permissions:
  contents: read

jobs:
  package:
    strategy:
      matrix:
        runner: [ubuntu-24.04, ubuntu-24.04-arm]
    runs-on: ${{ matrix.runner }}
    # A package works on the release that it was built on, and on newer ones.
    container: rust:bookworm
    timeout-minutes: 120
    steps:
      - uses: actions/checkout@v6
        with:
          persist-credentials: false
      - run: git config --global --add safe.directory "$PWD"
      - run: packaging/release "$GITHUB_REF_NAME"
      - uses: actions/upload-artifact@v6
        with:
          name: mainstay-${{ github.ref_name }}-${{ runner.arch }}
          path: target/packages/*.deb*
          if-no-files-found: error
