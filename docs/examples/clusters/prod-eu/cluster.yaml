apiVersion: bootstrap/v1beta1
kind: Cluster
metadata:
  name: prod-eu
spec:
  profiles: [../../shared/acme.yaml]
  values:
    region: eu
    oidcIssuer: https://login.example.com
    audit: {days: 90, level: Request}
  controlPlaneEndpoint: 198.51.100.10
  nodes:
    - {name: cp1, addresses: [198.51.100.11]}
    - {name: cp2, addresses: [198.51.100.12]}
    - {name: cp3, addresses: [198.51.100.13]}
