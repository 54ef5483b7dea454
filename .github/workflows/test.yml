# Tests each pull request, and main.
name: test
on:
  pull_request:
  push:
    branches: [main]
permissions:
  contents: read
concurrency:
  group: test-${{ github.ref }}
  cancel-in-progress: ${{ github.event_name == 'pull_request' }}
jobs:
  quick:
    strategy:
      fail-fast: false
      matrix:
        node: ['20.19', '22', '24']
    runs-on: ubuntu-latest
    timeout-minutes: 20
    steps:
      - uses: actions/checkout@v6
      - uses: actions/setup-node@v6
        with:
          node-version: ${{ matrix.node }}
      - run: npm ci && npm test
  all:
    runs-on: ubuntu-latest
    timeout-minutes: 120
    # .ci/run needs Debian; the tests create namespaces and mounts, and leave orphans for an init process
    container:
      image: node:20-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@v6
      - uses: mamba-org/setup-micromamba@v3
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # the checkout belongs to the user of the runner
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      - run: .ci/run
