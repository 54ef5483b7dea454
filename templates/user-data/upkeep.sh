#!/bin/sh
# NODE: adds the files for snapshots and certificates to a node from user-data, as a new revision. Then it removes the label of the Node,
# or reports the error there. await-upkeep.sh runs it. src/publish/user-data/upkeep-script.ts puts $BOOT and $ARCHIVE_BYTES before this
# script, and an encrypted archive after it:
#   settings      the variables below
#   index         that of all desired files
#   revision/     node.sh, and files/<path> for the added files
#   packages.sh   if it has to install the programs for uploads
#   test, mark    the objects that it uploads to the bucket
# shellcheck disable=SC2015,SC2154,SC3043

# Anyone who can read Nodes could keep this script for a later machine. User-data of earlier releases runs it without such a check.
[ "$BOOT" = "$(cat /proc/sys/kernel/random/boot_id)" ] || exit 1

umask 077
BASE=${BOOTSTRAP_NODE_ROOT:-}
STATE=$BASE/var/lib/bootstrap
PKI=$BASE/etc/kubernetes/pki
WORK=$STATE/snapshots/upload-upkeep
TAB=$(printf '\t')
TOKEN=upkeep
# The drop-in that sets the label.
PENDING=/etc/systemd/system/kubelet.service.d/20-bootstrap_upkeep.conf
# From `settings`; those after BY only with a bucket.
NODE='' BY='' GENERATIONS='' INSTANCE='' TEST='' MARK='' COPY_TIME='' COPY_GENERATION='' COPY_MISSING='' COPY_ERROR=''

# VERB ARGUMENT…
node() { sh "$WORK/revision/node.sh" "$@"; }

unpack() {
  rm -rf "$WORK" && mkdir -p "$WORK" && tail -c "$ARCHIVE_BYTES" "$0" >"$WORK/archive" || return 1
  sha256sum <"$PKI/sa.key" | openssl enc -d -aes-256-cbc -pbkdf2 -md sha256 -pass stdin -in "$WORK/archive" | tar -xzf - -C "$WORK"
}

# INDEX: prints it with the lines of the added files. What the node has is kept, because the cluster file may have changed since its
# user-data was generated.
extended_index() {
  local type sha mode owner kind path
  grep '^d' "$1"
  while IFS=$TAB read -r type sha mode owner kind path; do
    case $type in d) ;; f) [ -f "$WORK/revision/files$path" ] || continue ;; *) continue ;; esac
    if cut -f 6 "$1" | grep -qxF "$path"; then
      [ "$type" = d ] || rm "$WORK/revision/files$path"
    else
      printf '%s\t%s\t%s\t%s\t%s\t%s\n' "$type" "$sha" "$mode" "$owner" "$kind" "$path"
    fi
  done <"$WORK/index"
  grep '^f' "$1" | grep -vF "$PENDING"
  grep -v '^[df]' "$WORK/index"
}

# Restarts nothing: it replaces no file, even if that was edited on the node.
install_files() {
  local first number path
  first=$STATE/revisions/$(cat "$STATE/current")
  # `apply` or a delivery script has been faster
  grep -qF "$PENDING" "$first/index" || return 0

  set --
  while IFS=$TAB read -r _ _ _ _ _ path; do set -- "$@" "--keep=$path"; done <"$first/index"
  extended_index "$first/index" >"$WORK/revision/index"
  node lock "$TOKEN" 300 "$BY" >/dev/null && printf '%s' "$GENERATIONS" | node claim "$TOKEN" || return 1
  [ -z "$INSTANCE" ] || [ -f "$STATE/instance" ] || node instance "$TOKEN" "$INSTANCE" || return 1
  number=$(tar -c -C "$WORK/revision" . | node stage "$TOKEN" "$(sha256sum <"$WORK/revision/index" | cut -c -64)" "$BY") || return 1
  node activate "$TOKEN" "${number#*"$TAB"}" --confirm=300 --kubelet=none "$@" >/dev/null && node commit "$TOKEN" "${number#*"$TAB"}" || return 1
  # `rollback` must not return to the incomplete revision
  : >"$first/taken-back"
  [ -n "$BASE" ] || systemctl daemon-reload
}

# FILE VERB ARGUMENT…
upload() {
  cp "$WORK/$1" "$WORK/data" && shift && tar -c -C "$BASE/etc/kubernetes/backup" . -C "$WORK" data | node "$@" >/dev/null
}

begin_uploads() {
  [ -n "$TEST" ] || return 0
  { [ ! -f "$WORK/packages.sh" ] || sh "$WORK/packages.sh" upload-programs '' >/dev/null; } && upload test upload "$TEST" encrypt ||
    { echo 'The timers run, but snapshots cannot be uploaded.' >&2; return 1; }
  upload mark upload-once "$MARK" 2>/dev/null
  [ -z "$COPY_ERROR" ] || { echo "The timers run, but this command could not upload the cluster directory: $COPY_ERROR" >&2; return 1; }
  node note-directory "$COPY_TIME" "$COPY_GENERATION" "$COPY_MISSING"
}

# LABELS ERROR, as JSON
report() {
  curl -gsSf -m 30 -o /dev/null --noproxy '*' --cacert "$PKI/ca-bundle.crt" --cert "$PKI/kubelet/client.crt" --key "$PKI/kubelet/client.key" \
    -X PATCH -H 'Content-Type: application/merge-patch+json' "$(grep -o 'https[^"]*' "$PKI/../kubelet.conf")/api/v1/nodes/$NODE" -d '{"metadata": {
      "labels": {'"$1"'}, "annotations": {"bootstrap/upkeep-script": null, "bootstrap/upkeep-sum": null, "bootstrap/upkeep-error": '"$2"'}}}'
}

trap 'rm -rf "$WORK" "$STATE/upkeep-script" "$STATE/upkeep-sum"' EXIT
unpack || exit 1
# shellcheck disable=SC1091
. "$WORK/settings"
# anyone who can change Nodes could copy the script of another one
[ "$1" = "$NODE" ] || exit 1

said=$({ install_files && begin_uploads; } 2>&1)
status=$?
node unlock "$TOKEN" 2>/dev/null
if [ "$status" = 0 ]; then
  report '"bootstrap/upkeep": null' null
else
  printf '%s\n' "$said" >&2
  report '' "\"$(printf '%s' "${said:-it has failed}" | tail -c 2000 | base64 -w 0)\""
fi
exit
