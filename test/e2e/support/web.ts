import { minorFacts } from '../../../src/kubernetes/versions/facts.ts';
import { MINOR } from './places.ts';

/** A Deployment with a Service. CoreDNS also serves HTTP, for its health checks, so its image can be used as a web server. */
export const WEB = `apiVersion: v1
kind: ConfigMap
metadata: {name: web}
data: {Corefile: ". {\\n  health :8080\\n  hosts\\n}\\n"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      tolerations: [{operator: Exists}]
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: kubernetes.io/hostname, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: web
        image: registry.k8s.io/coredns/coredns:${minorFacts(MINOR).coreDnsTag}
        args: [-conf, /etc/coredns/Corefile]
        readinessProbe: {httpGet: {path: /health, port: 8080}}
        volumeMounts: [{name: config, mountPath: /etc/coredns}]
      volumes: [{name: config, configMap: {name: web}}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
`;
