name: nightly

on:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

jobs:
  nightly:
    strategy:
      fail-fast: false
      matrix:
        selection: [all, advisories]
    runs-on: ubuntu-24.04
    steps:
      - uses: actions/checkout@v6
        with:
          # The step `upgrade` builds earlier releases.
          fetch-depth: 0
          persist-credentials: false
      - run: .ci/github .ci/run prepare ${{ matrix.selection }}
