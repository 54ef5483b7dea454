# Publishes the packages of a tag such as v1.2.3, with a proof of the commit and workflow that built them.
name: release
on:
  push:
    tags: ['v*']
permissions:
  contents: read
jobs:
  test:
    uses: ./.github/workflows/test.yml
  build:
    needs: test
    runs-on: ubuntu-latest
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
      - name: The tag is the version of the package
        run: test "$GITHUB_REF_NAME" = "v$(node -p 'require("./package.json").version')"
      - run: npm ci
      - run: sudo apt-get update && sudo apt-get install -y mmdebstrap debian-archive-keyring
      - uses: mamba-org/setup-micromamba@d7c9bd84e824b79d2af72a2d4196c7f4300d3476 # v3.0.0
        with:
          micromamba-version: 2.9.0-0
          init-shell: none
      # as root, because Ubuntu restricts the user namespaces that mmdebstrap would need
      - run: sudo --preserve-env env "PATH=$PATH" .ci/release "$GITHUB_SERVER_URL/$GITHUB_REPOSITORY"
      - uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: release
          path: release
  macos:
    needs: build
    strategy:
      matrix:
        include:
          - runner: macos-latest
            program: bootstrap-darwin-arm64
          - runner: macos-15-intel
            program: bootstrap-darwin-x64
    runs-on: ${{ matrix.runner }}
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          name: release
      - run: |
          chmod +x ${{ matrix.program }}
          ./${{ matrix.program }} init --profile single --name demo --node cp1=192.0.2.1
  publish:
    needs: macos
    runs-on: ubuntu-latest
    permissions:
      contents: write
      id-token: write
      attestations: write
    steps:
      - uses: actions/download-artifact@37930b1c2abaa49bbe596cd826c3c89aef350131 # v7.0.0
        with:
          name: release
          path: release
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
          registry-url: https://registry.npmjs.org
      - uses: actions/attest-build-provenance@96278af6caaf10aea03fd8d33a09a777ca52d62f # v3.2.0
        with:
          subject-checksums: release/SHA256SUMS
      # first, because a version on npm cannot be replaced. If only the last step fails, run this job again
      - run: gh release view "$GITHUB_REF_NAME" || gh release create "$GITHUB_REF_NAME" --verify-tag -- *
        working-directory: release
        env:
          GH_TOKEN: ${{ github.token }}
          GH_REPO: ${{ github.repository }}
      # npm trusts a workflow only for a package that exists, so a maintainer publishes the first version (CONTRIBUTING.md)
      - run: |
          name=$(tar -xzOf ./*.tgz package/package.json | jq -r .name)
          if npm view "$name" version 2>&1 | grep -q E404; then
            echo "::warning::$name is not on npm yet: publish the .tgz of this release manually"
          else
            npm publish --provenance --access public ./*.tgz
          fi
        working-directory: release
