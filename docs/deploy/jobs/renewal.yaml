# Runs the same Job every week: `apply` renews certificates in their last 30 days.
apiVersion: batch/v1
kind: CronJob
metadata:
  name: renew
  annotations:
    # Hooks alone never start a sync in Argo CD. This object does, and stays OutOfSync if the Job fails.
    argocd.argoproj.io/sync-wave: "1"
spec:
  schedule: 17 6 * * 2
  concurrencyPolicy: Forbid
  jobTemplate:
    spec: {}    # kustomization.yaml copies it from job.yaml
