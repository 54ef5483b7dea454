# Notices if a cloud image, a package repository or a registry breaks bootstrap, and if its default versions are behind.
name: nightly
on:
  schedule:
    - cron: '17 2 * * *'
  workflow_dispatch:
permissions:
  contents: read
jobs:
  versions:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
      - run: sudo apt-get update && sudo apt-get install -y skopeo
      - run: npm ci && npm run versions
  upgrades:
    runs-on: ubuntu-latest
    timeout-minutes: 15
    outputs:
      matrix: ${{ steps.list.outputs.matrix }}
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
      - run: npm ci
      - id: list
        run: matrix=$(npm run -s versions -- --matrix) && echo "matrix=$matrix" >>"$GITHUB_OUTPUT"
  acceptance:
    needs: upgrades
    strategy:
      fail-fast: false
      matrix:
        image: [debian-13, ubuntu-24.04, almalinux-10]
        upgrade: ${{ fromJSON(needs.upgrades.outputs.matrix) }}
    uses: ./.github/workflows/acceptance.yml
    with:
      image: ${{ matrix.image }}
      from: ${{ matrix.upgrade.from }}
      to: ${{ matrix.upgrade.to }}
