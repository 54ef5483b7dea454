apiVersion: bootstrap/v1beta1
kind: Cluster
metadata:
  name: staging
spec:
  profiles: [../../shared/acme.yaml]
  values:
    region: eu
    audit: {days: 7}
  controlPlaneEndpoint: 192.0.2.10
  nodes:
    - {name: cp1, addresses: [192.0.2.11]}
    - {name: cp2, addresses: [192.0.2.12]}
    - {name: cp3, addresses: [192.0.2.13]}
