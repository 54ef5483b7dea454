# Cilium with a NetworkPolicy, and the conformance tests of Kubernetes, both with the default version.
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
