name: checks

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

# The jobs run as root on Debian 12, because the checkers come from Debian's packages.
jobs:
  ci:
    if: github.event_name != 'schedule'
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container:
      image: node:26-bookworm
      options: --init # reaps the processes that tests orphan on purpose
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5 # builds actionlint and nats-server
        with:
          go-version: "1.27"
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y python3-venv
      - run: bash .ci/run

  suite:
    strategy:
      fail-fast: false
      matrix:
        suite:
          [
            quick,
            mutants,
            simulation,
            chaos,
            end-to-end,
            operations,
            upgrade,
            recovery,
            scaling,
            deploy,
            runtime,
          ]
    runs-on: ubuntu-latest
    timeout-minutes: 30
    container:
      image: node:26-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
          fetch-depth: 0 # a test builds an earlier release from its commit
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: apt-get update && apt-get install -y python3-venv
      - run: npm ci
      - run: npm run test:full -- --suite ${{ matrix.suite }}

  soak:
    if: github.event_name == 'schedule' || github.event_name == 'workflow_dispatch'
    runs-on: ubuntu-latest
    timeout-minutes: 120
    container:
      image: node:26-bookworm
      options: --init
    steps:
      - uses: actions/checkout@v4
        with:
          persist-credentials: false
      - uses: actions/setup-go@v5
        with:
          go-version: "1.27"
          cache: false
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: npm ci
      - run: npm run soak -- --minutes 60
      - name: Test the collector's configuration, whose build is too slow for .ci/run
        if: ${{ !cancelled() }}
        run: |
          OTELCOL=$(npm run --silent setup:collector)
          test -n "$OTELCOL"
          OTELCOL=$OTELCOL npx vitest run test/integration/collector.long.test.ts
      - name: Test the Go client, and fuzz the gateway
        if: ${{ !cancelled() }}
        run: |
          apt-get update && apt-get install -y python3-venv
          npm run test:clients
