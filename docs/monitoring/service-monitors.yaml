# For the Prometheus Operator, instead of scrape.yaml. Add the labels that the `serviceMonitorSelector` of your Prometheus requires; with
# the chart kube-prometheus-stack, this is `release: NAME`. `bearerTokenFile` is deprecated, but its replacement needs a Secret with a token
# that never expires.
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: bootstrap-kube-apiserver
  namespace: kube-system
spec:
  jobLabel: app.kubernetes.io/component
  selector:
    matchLabels: {app.kubernetes.io/name: bootstrap-metrics, app.kubernetes.io/component: kube-apiserver}
  endpoints:
  - port: metrics
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig:
      caFile: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      serverName: kubernetes.default.svc
    relabelings:
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_service_annotation_bootstrap_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_node_name]}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: bootstrap-components
  namespace: kube-system
spec:
  jobLabel: app.kubernetes.io/component
  selector:
    matchLabels: {app.kubernetes.io/name: bootstrap-metrics}
    matchExpressions:
    - {key: app.kubernetes.io/component, operator: NotIn, values: [kube-apiserver]}
  endpoints:
  - port: metrics
    scheme: https
    bearerTokenFile: /var/run/secrets/kubernetes.io/serviceaccount/token
    tlsConfig:
      insecureSkipVerify: true        # their certificates are self-signed
    relabelings:
    - {targetLabel: cluster, sourceLabels: [__meta_kubernetes_service_annotation_bootstrap_cluster]}
    - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_node_name]}
