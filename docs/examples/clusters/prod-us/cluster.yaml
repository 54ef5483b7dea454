apiVersion: bootstrap/v1beta1
kind: Cluster
metadata:
  name: prod-us
spec:
  profiles: [../../shared/acme.yaml]
  values:
    region: us
    owner: Operations US
    oidcIssuer: https://login.example.com
  controlPlaneEndpoint: 203.0.113.10
  nodes:
    - {name: cp1, addresses: [203.0.113.11]}
    - {name: cp2, addresses: [203.0.113.12]}
    - {name: cp3, addresses: [203.0.113.13]}
