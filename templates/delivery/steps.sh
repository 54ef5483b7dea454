# shellcheck shell=sh disable=SC2012,SC2015,SC3043
# What the delivery scripts run on a node. `bootstrap` puts node.sh before this file as $NODE_SCRIPT, and after it the variables of the
# node and the steps that it has planned (src/workflows/delivery/scripts.ts). A script adds the name of one step.
umask 077
BASE=${BOOTSTRAP_NODE_ROOT:-}
RECORDS=$BASE/var/lib/bootstrap
# The scripts copy the changed files to `files` in this directory.
INBOX=$RECORDS/delivery

# VERB ARGUMENT…
node() (eval "$NODE_SCRIPT")

# NAME: prints standard input as one line.
section() { printf '%s %s\n' "$1" "$(base64 -w 0)"; }

# Takes the lock, and prints what `bootstrap` needs for its decision (src/workflows/delivery/reports.ts).
report() {
  local revision root_dir dir
  sleep "$PAUSE"
  ! lock >/dev/null || { rm -rf -- "$INBOX" && mkdir -p -- "$INBOX/files"; }
  printf 'report %s\n' "$NODE"
  printf '%s' "$PROGRESS" | section progress
  printf '%s' "$INBOX/files" | section inbox
  printf '%s' "$PATHS" | node facts "$DATA_DIR" /etc/kubernetes/manifests | section facts
  {
    printf '%s\n' "$COMPARED" "$RECORDS/transaction/changes" "$BASE"/etc/kubernetes/manifests/*
    for revision in "$RECORDS"/revisions/[0-9]*; do printf '%s\n' "$revision/index" && printf '%s\n' "$COMPARED" | sed "s|^|$revision/files|"; done
  } | sed "s|^$BASE||" | node read | section files
  node kubelet-identity | section identity
  sed -n 's/.*client-certificate-data: "\{0,1\}\([A-Za-z0-9+/=]*\).*/admin \1/p' "$BASE/etc/kubernetes/admin.conf" 2>/dev/null
  printf '%s' "$PATHS" | sed "s|^|.|" | (cd "$BASE/" && xargs -r -d '\n' stat -L --printf '%Y\t%n\n' 2>/dev/null) | section modified
  root_dir=$(cat "$BASE"/etc/systemd/system/kubelet.service.d/*.conf 2>/dev/null | sed -n 's/.*--root-dir=\([^" ]*\).*/\1/p' | tail -n 1)
  ls -- "$BASE/var/lib/kubelet/pods" ${root_dir:+"$BASE$root_dir/pods"} 2>/dev/null | section pods
  for dir in "${root_dir:-/var/lib/kubelet}" /var/lib/containerd; do stat -f -c '%a %b %S %d %c' -- "$BASE$dir" 2>/dev/null || echo; done | section disks
  node processes "$NODE_NAME" | section processes
  printf '%s\n' "$REQUESTS" | node requests | section responses
  echo end
}

# PATH BASE64: for scripts that copy no files themselves.
receive() { mkdir -p -- "$INBOX/files${1%/*}" && printf '%s' "$2" | base64 -d >"$INBOX/files$1" || exit; }

# INDEX DIGEST BY: turns the received files and the unchanged ones into a revision. The node verifies each of them.
stage_revision() {
  printf '%s' "$1" >"$INBOX/index" && printf '%s' "$NODE_SCRIPT" >"$INBOX/node.sh" &&
    tar -c -C "$INBOX" index node.sh files | node stage "$TOKEN" "$2" "$3" >/dev/null && rm -rf -- "$INBOX"
}

# Prints the number of the revision that was staged.
newest() { printf '%s\n' "$RECORDS"/revisions/[0-9]* | sed 's|.*/||' | sort -n | tail -n 1; }

# ENDPOINT: fails if containerd does not work with its new settings.
check_runtime() {
  local problems
  problems=$(node check-runtime "$1" | grep -E '^(runtime|pod)	|^login	.*rejected$|^failed	.*(failed to do request|dial tcp|x509: )') || return 0
  printf '%s\n' "$problems" | tr '\t' ' ' | sed "s/^/$NODE: containerd: /" >&2
  return 1
}

# REVISION: commits it although it is not healthy.
keep() { node activate "$TOKEN" "$1" --confirm=0 --kubelet=none >/dev/null && node commit "$TOKEN" "$1" unproven; }

# REVISION CODE REASON [GUARD…]: rolls it back. Fails if that would lose data: the node then keeps it.
revert() {
  local revision result
  revision=$1
  shift
  result=$(node revert "$TOKEN" "$@") || exit
  case $result in rejection*) keep "$revision" || exit ;; *) return 0 ;; esac
  return 1
}

# Follows a step that has not succeeded. A signal, such as that of a lost connection, says nothing about the revision.
record_failure() {
  local status=$?
  [ "$status" -gt 128 ] || { mkdir -p -- "$INBOX" && : >"$INBOX/failed"; }
  return "$status"
}

has_failed() {
  [ ! -e "$INBOX/failed" ] || return 0
  echo "$NODE: the update was interrupted. Deliver again; otherwise the node rolls back automatically" >&2
  return 1
}

# GENERATIONS: from now on, older copies of the cluster directory are rejected. A worker may have missed the rollback of a rotation.
claim() { printf '%s' "$1" | node claim "$TOKEN" 2>/dev/null || :; }

# The steps of a node that has nothing to do in them.
lock() { false; }
stage() { :; }
activate() { :; }
await_health() { :; }
commit() { :; }
roll_back() { :; }
claim_generations() { :; }

# The last step, also after a failure.
finish() {
  grep -qsF "$TOKEN" "$RECORDS/lock" || return 0
  claim_generations
  rm -rf -- "$INBOX"
  node unlock "$TOKEN"
}
