apiVersion: batch/v1
kind: Job
metadata:
  name: apply
  annotations:
    argocd.argoproj.io/hook: Sync
    argocd.argoproj.io/hook-delete-policy: BeforeHookCreation    # Jobs cannot be changed
spec:
  backoffLimit: 6    # the delays add up to ten minutes; the locks of a killed Pod expire after three
  podFailurePolicy:
    rules:
      - action: Ignore    # a Pod that was evicted is replaced
        onPodConditions: [{type: DisruptionTarget}]
      - action: FailJob    # retried: node unreachable, locked, killed, terminated
        onExitCodes: {containerName: apply, operator: NotIn, values: [69, 75, 137, 143]}
  template:
    spec:
      restartPolicy: Never
      terminationGracePeriodSeconds: 120
      automountServiceAccountToken: false
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000    # the user `bootstrap` of the image: ssh needs an entry in /etc/passwd
        runAsGroup: 1000
        fsGroup: 1000
        seccompProfile: {type: RuntimeDefault}
      initContainers:
        - name: clone
          image: bootstrap-kubernetes
          command:
            - sh
            - -ec
            - |
              git init --quiet /work/clone
              cd /work/clone
              git fetch --quiet "$REPOSITORY" "$REVISION"
              git checkout --quiet FETCH_HEAD
          env:
            - name: REPOSITORY
              valueFrom: {secretKeyRef: {name: bootstrap, key: repository}}
            - name: REVISION
              valueFrom: {fieldRef: {fieldPath: "metadata.annotations['revision']"}}
          terminationMessagePolicy: FallbackToLogsOnError
          securityContext: &restricted
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts: &volumes
            - {name: work, mountPath: /work}
            - {name: tmp, mountPath: /tmp}
            - {name: snapshots, mountPath: /snapshots}
            - {name: secrets, mountPath: /home/bootstrap/.ssh, readOnly: true}
      containers:
        - name: apply
          image: bootstrap-kubernetes
          # the results become the termination message. A shell does not forward SIGTERM by itself
          command:
            - sh
            - -ec
            - |
              cd /work/clone
              echo snapshots >>.git/info/exclude
              trap 'kill $!; wait; exit 143' TERM
              for file in clusters/*/cluster.yaml; do
                dir=${file%/*}
                echo "== $dir" >&2
                mkdir -p "/snapshots/$dir"
                [ -e "$dir/snapshots" ] || ln -s "/snapshots/$dir" "$dir/snapshots"
                bootstrap apply --dir "$dir" --frozen --prune --yes >>/work/results &
                wait $!
              done
              cat /work/results >/dev/termination-log
          env:
            - name: BOOTSTRAP_AGE_IDENTITY
              value: /home/bootstrap/.ssh/age.txt
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 512Mi}
          securityContext: *restricted
          volumeMounts: *volumes
      volumes:
        - name: work
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        - name: snapshots
          persistentVolumeClaim: {claimName: snapshots}
        - name: secrets
          secret: {secretName: bootstrap, defaultMode: 0400}
