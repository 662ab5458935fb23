# The checks are those of .ci/checks.toml. Other systems than the main one run only the tests.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  other-systems:
    name: ${{ matrix.checks }} (${{ matrix.python }}, ${{ matrix.os }})
    runs-on: ${{ matrix.os }}
    timeout-minutes: 90
    strategy:
      fail-fast: false
      matrix:
        include:
          - { os: ubuntu-latest, python: "3.15", checks: wheel test-quick test-long }
          - { os: ubuntu-24.04-arm, python: "3.14", checks: test-quick }
          - { os: macos-latest, python: "3.14", checks: test-quick test-macos }
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0 # tests look up the commits of releases and of recorded figures
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: ${{ matrix.python }}
      - run: .ci/run ${{ matrix.checks }}
        env:
          PYTHON: python${{ matrix.python }}
          # The nightly run gives generated tests their full numbers of cases.
          PUBSUB_CLUSTER_TESTS_SCALE: ${{ github.event_name == 'schedule' && '1' || '' }}

  # Some checks need root, namespaces and Debian's packages.
  main:
    runs-on: ubuntu-latest
    container:
      image: debian:13
      options: --privileged --init --shm-size=4g
    timeout-minutes: 240
    steps:
      - run: >-
          apt-get update && apt-get install -y git curl bzip2 procps build-essential maven
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0
          persist-credentials: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/setup-python@v6
        with:
          python-version-file: .python-version
      - uses: actions/setup-java@v5
        with:
          distribution: temurin
          java-version: "25"
      - uses: mamba-org/setup-micromamba@v2
      - if: github.event_name == 'schedule'
        run: apt-get install -y nats-server postgresql postgresql-postgis prometheus systemd wine wine64
      - run: .ci/run
      - if: github.event_name == 'schedule'
        run: make test-release
      - if: failure() && github.event_name == 'schedule'
        run: tail -n 100 build/checks/*.log

  windows:
    name: library (3.14, windows-latest)
    runs-on: windows-latest
    timeout-minutes: 30
    steps:
      - uses: actions/checkout@v5
        with:
          persist-credentials: false
      - uses: actions/setup-python@v6
        with:
          python-version: "3.14"
      - run: pip install -c constraints.txt . pytest pytest-timeout
      - run: pytest --noconftest tests/external/windows/test_library.py
