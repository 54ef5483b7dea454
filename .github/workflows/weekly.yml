# Cilium with a NetworkPolicy, and the conformance tests of Kubernetes, both with the default version. Also the compatibility with
# all releases, and the mutation tests.
name: weekly
on:
  schedule:
    - cron: '43 5 * * 0'
  workflow_dispatch:
permissions:
  contents: read
jobs:
  acceptance:
    strategy:
      fail-fast: false
      matrix:
        suite: [cilium, conformance]
    uses: ./.github/workflows/acceptance.yml
    with:
      image: debian-13
      suite: ${{ matrix.suite }}
  compat:
    strategy:
      fail-fast: false
      matrix:
        release: ['2285306', cb1ff91, bd70f61, c781eeff, 564c1ee7, 9c30d526, 4ed19357, a7540a9a, 5d319f60, c1bb7c5c, '96309297', eac4ec40]
    runs-on: ubuntu-latest
    timeout-minutes: 60
    # the tests need Debian, create namespaces and mounts, and leave orphans for an init process
    container:
      image: node:26-bookworm
      options: --privileged --init
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
        with:
          # for the earlier releases
          fetch-depth: 0
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # the checkout belongs to the user of the runner
      - run: git config --system safe.directory "$GITHUB_WORKSPACE"
      - run: npm ci
      - name: Install the programs for the tests
        run: |
          apt-get update
          node test/runner/missing-tools.ts | DEBIAN_FRONTEND=noninteractive xargs apt-get install -y --no-install-recommends
          node test/runner/missing-tools.ts conda-forge | xargs micromamba create -qy -p /opt/tools -c conda-forge
      - run: PATH=$PATH:/opt/tools/bin REQUIRE_TOOLS=1 npm run compat -- ${{ matrix.release }}
  mutate:
    runs-on: ubuntu-latest
    timeout-minutes: 180
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
      - run: npm ci && npm run mutate
