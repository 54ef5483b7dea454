# One run of .ci/acceptance, for the nightly and weekly workflows.
name: acceptance
on:
  workflow_call:
    inputs:
      image: {type: string, required: true}
      suite: {type: string, default: plain}
      from: {type: string, default: ''}
      to: {type: string, default: ''}
permissions:
  contents: read
jobs:
  vms:
    runs-on: ubuntu-latest
    timeout-minutes: ${{ inputs.suite == 'conformance' && 300 || 90 }}
    steps:
      - uses: actions/checkout@d23441a48e516b6c34aea4fa41551a30e30af803 # v6.1.0
      - uses: actions/setup-node@249970729cb0ef3589644e2896645e5dc5ba9c38 # v6.5.0
        with:
          node-version: 26
      - if: inputs.suite == 'conformance'
        run: GOBIN="$RUNNER_TEMP/bin" go install sigs.k8s.io/hydrophone@v0.7.0 && echo "$RUNNER_TEMP/bin" >>"$GITHUB_PATH"
      # kubectl, Helm and Go are those of the runner
      - run: .ci/prepare-runner
      - run: .ci/acceptance "$RUNNER_TEMP/acceptance" "$IMAGE" "$SUITE" ${FROM:+--from "$FROM"} ${TO:+--to "$TO"}
        env:
          IMAGE: ${{ inputs.image }}
          SUITE: ${{ inputs.suite }}
          FROM: ${{ inputs.from }}
          TO: ${{ inputs.to }}
      - if: always()
        uses: actions/upload-artifact@b7c566a772e6b6bfb58ed0dc250532a479d7789f # v6.0.0
        with:
          name: logs-${{ inputs.suite }}-${{ inputs.image }}-${{ inputs.to || 'default' }}
          path: ${{ runner.temp }}/acceptance/logs
          overwrite: true
