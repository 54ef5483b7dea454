# Overlay that mounts only the directories of CA certificates that Red Hat Enterprise Linux, Fedora, Rocky and Alma use.
# /etc/ssl/certs is always mounted; there it contains links into /etc/pki.
# It requires nothing; add it to a topology, as in `profiles: [ha, rhel]`. All its settings are below.
apiVersion: bootstrap/v1beta1
kind: Profile
description: overlay, CA certificate directories of the Red Hat family
spec:
  hostCACertDirs: [/etc/pki/ca-trust, /etc/pki/tls/certs]
