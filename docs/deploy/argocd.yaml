apiVersion: argoproj.io/v1alpha1
kind: Application
metadata:
  name: clusters
  namespace: argocd
spec:
  project: default
  source:
    repoURL: https://git.example.com/clusters.git
    targetRevision: main
    path: jobs
    kustomize:
      commonAnnotations:
        revision: $ARGOCD_APP_REVISION    # the Jobs apply the commit that is synchronized
      commonAnnotationsEnvsubst: true
  destination:
    server: https://kubernetes.default.svc
    namespace: clusters
  syncPolicy:
    automated: {}
    retry: {limit: 0}    # the default repeats a failed rollout five times
