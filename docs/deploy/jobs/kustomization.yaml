resources: [job.yaml, renewal.yaml, snapshots.yaml]
commonAnnotations:
  revision: "main"    # git branch, tag or full commit hash, in quotes
images:
  - name: bootstrap-kubernetes
    newName: registry.example.com/bootstrap-kubernetes    # to where you copied the image of the release
    newTag: 0.10.0
replacements:
  - source: {kind: Job, fieldPath: spec}
    targets:
      - select: {kind: CronJob}
        fieldPaths: [spec.jobTemplate.spec]
