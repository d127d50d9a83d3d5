# Runs the same scripts as a developer does: see CONTRIBUTING.md.
name: CI

on:
  push:
    branches: [main]
  pull_request:
  schedule:
    - cron: "17 3 * * *"
  workflow_dispatch:
  workflow_call: # by release.yml

permissions:
  contents: read

concurrency:
  group: ${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.command }}
    strategy:
      fail-fast: false
      matrix:
        command: >-
          ${{ fromJSON((github.event_name == 'pull_request' || (github.event_name == 'push' && github.ref_type == 'branch'))
          && '[".ci/run"]' || '["make test-all", "make test-hosts", "make vulncheck"]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # the compatibility tests build earlier releases
      - uses: actions/setup-go@v7
        with:
          go-version: 1.27.x
          check-latest: true # for the security fixes in the standard library
          cache: false # .ci/run has its own cache directory
      - run: sudo install -d -o "$USER" /var/cache/cluster-ci/{,build,modules,released}
      - uses: actions/cache@v6
        with:
          path: |
            /var/cache/cluster-ci/build
            /var/cache/cluster-ci/modules
            /var/cache/cluster-ci/released
          key: ${{ matrix.command }}-${{ github.sha }}
          restore-keys: ${{ matrix.command }}-
      - run: ${{ matrix.command }}
      - name: Let the cache action read the caches
        run: sudo chown -R "$USER" /var/cache/cluster-ci/{build,modules,released}
