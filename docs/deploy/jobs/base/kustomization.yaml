resources: [job.yaml]
commonAnnotations:
  revision: main    # git branch, tag or commit
images:
  - name: bootstrap-kubernetes
    newName: registry.example.com/bootstrap-kubernetes    # to where you copied the image of the release
    newTag: 0.2.0
