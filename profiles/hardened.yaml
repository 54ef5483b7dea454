# Overlay with the settings of the CIS benchmark that work on a running cluster. `bootstrap audit` lists the remaining findings.
# Read docs/guides/hardening.md before you use it on an existing cluster.
# It requires nothing; add it to a topology, as in `profiles: [ha, hardened]`.
# All its settings are below, and the policies that they name are in templates/policy.
apiVersion: bootstrap/v1beta1
kind: Profile
description: overlay, recommendations of the CIS benchmark
spec:
  leastPrivilege: true
  apiServer:
    extraArgs:
      # generated from templates/policy
      admission-control-config-file: /etc/kubernetes/policy/admission.yaml
      audit-policy-file: /etc/kubernetes/policy/audit.yaml
      authentication-config: /etc/kubernetes/policy/authentication.yaml
      enable-admission-plugins: NodeRestriction,EventRateLimit,DenyServiceExternalIPs
      # at most ten files of 100 MiB, for at most 30 days
      audit-log-path: /var/log/kubernetes/audit/audit.log
      audit-log-maxage: 30
      audit-log-maxbackup: 10
      audit-log-maxsize: 100
      service-account-extend-token-expiration: false
      tls-min-version: VersionTLS12
      tls-cipher-suites: "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256,TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256,\
        TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384,TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384,\
        TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256,TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256"
  controllerManager:
    extraArgs:
      terminated-pod-gc-threshold: 1000
      tls-min-version: VersionTLS12
  scheduler:
    extraArgs:
      tls-min-version: VersionTLS12
  kubelet:
    serverCertificates: true
    config:
      enableProfilingHandler: false
      podPidsLimit: 4096
      protectKernelDefaults: true
      seccompDefault: true
      tlsMinVersion: VersionTLS12
      tlsCipherSuites:
        - TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256
        - TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384
        - TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305
        - TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305
