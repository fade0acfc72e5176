name: test

on:
  push:
  pull_request:
  workflow_dispatch:
  schedule:
    - cron: "17 3 * * 1"

permissions:
  contents: read

jobs:
  quick:
    runs-on: ubuntu-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-python@v6
        with:
          python-version: "3.15"
      # A quick test may skip here, because the user is not root.
      - run: CI=false ./scripts/test

  all:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        arguments:
          - --all lint
          - --all types
          - --all most
          - --all fresh-checkout
          - --all slow-clients
          - --all hosts
          - --all browser
          - --all simulators
          - --tools
    container:
      image: python:3.15-bookworm # This is Debian with git and Python.
      options: --privileged --init # The tests make network namespaces and mount small disks.
    steps:
      - uses: actions/checkout@v6
        with:
          fetch-depth: 0 # Heavy tests build earlier releases from their commits.
      - uses: actions/setup-node@v6
        with:
          node-version: 26
      - uses: mamba-org/setup-micromamba@v2
      - run: git config --system --add safe.directory '*'
      - run: .ci/run ${{ matrix.arguments }}
