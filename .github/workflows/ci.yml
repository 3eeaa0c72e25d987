name: CI

on:
  push:
    branches: [main]
    tags: ["v*"]
  pull_request:
  schedule:
    - cron: "17 2 * * *"
  workflow_dispatch:

permissions:
  contents: read

concurrency:
  group: ${{ github.workflow }}-${{ github.event_name }}-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}

jobs:
  test:
    name: ${{ matrix.part || 'test' }}
    strategy:
      fail-fast: false
      matrix:
        # A change gets all of .ci/run. Further builds and variants run each night, and so do the fuzzers with their time limit.
        part: ${{ fromJSON((github.event_name == 'schedule' || github.event_name == 'workflow_dispatch') && '["upgrade", "tsan", "dev", "fuzz", "clients embedded sim"]' || '[""]') }}
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container:
      image: debian:12
      # The tests make namespaces and mounts, and leave processes that an init must reap.
      options: --privileged --init
    steps:
      - name: Install Python, and git so that the checkout has a history
        run: |
          apt-get update && apt-get install -y --no-install-recommends ca-certificates git python3
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          fetch-depth: 0 # The tests compare with earlier releases.
          persist-credentials: false
      - run: deploy/install-tools
      - run: .ci/run ${{ matrix.part }}
      - if: failure()
        uses: actions/upload-artifact@v7
        with:
          name: ${{ matrix.part || 'test' }}-logs
          path: build/test-logs

  package:
    if: github.event_name == 'push' && github.ref_type == 'tag'
    needs: test
    runs-on: ubuntu-24.04
    timeout-minutes: 180
    container: debian:12
    steps:
      - name: Install the security updates, git and Python
        run: |
          apt-get update && apt-get upgrade -y && apt-get install -y --no-install-recommends ca-certificates git python3
          git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - uses: actions/checkout@v7
        with:
          persist-credentials: false
      - name: Compare the tag with the version
        run: |
          grep -qF "project(rallypoint VERSION ${GITHUB_REF_NAME#v} " CMakeLists.txt ||
            { echo "The tag $GITHUB_REF_NAME is not the version in CMakeLists.txt."; exit 1; }
      - run: deploy/install-tools
      - run: deploy/package
      - run: deploy/package --architecture aarch64
      - uses: actions/upload-artifact@v7
        with:
          name: rallypoint-${{ github.ref_name }}
          path: build/packages
          if-no-files-found: error
