# shellcheck shell=sh disable=SC2012,SC2015,SC2016,SC3043
# What the delivery scripts run on a node. `bootstrap` puts node.sh before this file as $NODE_SCRIPT, and after it the variables of the
# node and the steps that it has planned (src/workflows/delivery/scripts.ts). A script adds the name of one step.
# A step shows its progress on standard error. If it fails, it prints the message for the user on standard output.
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

# COMMAND…: returns its error output as $Problem.
capture() { { Problem=$("$@" 2>&1 >&3 3>&-); } 3>&1; }

# COMMANDS ON_FAILURE: two functions.
take_step() {
  local status
  capture "$1" >&2
  status=$?
  case $status in
    0) [ -z "$Problem" ] || printf '%s\n' "$NODE: $Problem" >&2 ;;
    # another process has the lock, or nothing was started
    75 | 76) explain ;;
    # a signal, such as that of a lost connection, says nothing about the revision
    *) [ "$status" -gt 128 ] || "$2" ;;
  esac
  return "$status"
}

# Prints the message for a $Problem that needs no rollback.
explain() {
  printf 'error: %s: %s\n' "$NODE" "${Problem:-a command has failed without a message}"
  advise 'correct the cause, and deliver again'
}

# HINT: the end of each message.
advise() {
  [ -z "$EARLIER" ] || printf '%s\n' "$EARLIER"
  printf '  %s\n' "$1"
}

# PATH BASE64
store_file() { mkdir -p -- "$INBOX/files${1%/*}" && printf '%s' "$2" | base64 -d >"$INBOX/files$1"; }

# PATH BASE64: for scripts that copy no files themselves.
receive() { capture store_file "$@" || { explain; exit 1; }; }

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
  printf '%s\n' "$problems" | tr '\t' ' ' | sed 's/^/containerd: /' >&2
  return 1
}

# REVISION: commits it although it is not healthy.
keep() { node activate "$TOKEN" "$1" --confirm=0 --kubelet=none >/dev/null && node commit "$TOKEN" "$1" unproven; }

# COMMAND…: a timeout is not a failure.
may_time_out() {
  local status
  capture "$@"
  status=$?
  case $status in 0 | 124) return 0 ;; esac
  printf '%s\n' "$Problem" >&2
  return "$status"
}

# REVISION CODE REASON: rolls it back, and prints the output of that verb. If a rollback would lose data, the node keeps the revision.
revert() {
  local result
  result=$(node revert "$TOKEN" "$2" "$3") || return
  case $result in rejection*) keep "$1" || return ;; esac
  printf '%s\n' "$result"
}

# REVISION: begins the message for its $Problem.
blame() { printf 'error: revision %s does not work on %s: %s\n' "$1" "$NODE" "${Problem:-a command has failed without a message}"; }

# REVISION PREVIOUS HINT AWAIT…: rolls it back because of $Problem, and prints the result. AWAIT waits until the node works as before.
undo() {
  local revision previous hint result
  revision=$1 previous=$2 hint=$3
  shift 3
  echo "$NODE: rolling back revision $revision" >&2
  result=$(revert "$revision" not-ready "$(printf '%s\n' "$Problem" | head -n 1)" 2>&1) || {
    printf '%s\n' "$NODE could not be rolled back: $result"
    advise 'correct the cause, and deliver again; otherwise the node tries the rollback again automatically'
    return
  }
  if printf '%s\n' "$result" | sed -n "s/^rejection	/$NODE was not rolled back: /p" | grep .; then
    advise 'keep that part of the change in cluster.yaml, correct the other settings, run `bootstrap render`, and deliver again'
    return
  fi

  printf '%s\n' "$result" | sed -E -e '/^$/d' -e "s/^kept	.*(\.(crt|key|pub|conf)|\/endpoints\.json)$/$NODE keeps its renewed certificates/" \
    -e "s/^kept	(.*)/$NODE keeps the new \1, because data may be encrypted with its keys: do not remove them/" | uniq
  if capture "$@" >&2; then
    echo "$NODE was rolled back to $previous, and is healthy"
    advise "$hint"
  else
    printf '%s\n' "$NODE was rolled back to $previous, but is not healthy: $Problem"
    advise "repair $NODE first: \`bootstrap status\` shows more"
  fi
}

# GENERATIONS: from now on, older copies of the cluster directory are rejected. A worker may have missed the rollback of a rotation.
claim() { printf '%s' "$1" | node claim "$TOKEN" 2>/dev/null || :; }

# The steps of a node that has nothing to do in them.
lock() { false; }
stage() { :; }
activate() { :; }
await_health() { :; }
commit() { :; }
claim_generations() { :; }

# The last step, also after a failure.
finish() {
  grep -qsF "$TOKEN" "$RECORDS/lock" || return 0
  claim_generations
  rm -rf -- "$INBOX"
  node unlock "$TOKEN"
}
