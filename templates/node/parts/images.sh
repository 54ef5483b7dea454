# Uses: pods
# ENDPOINT of the container runtime; images on standard input. Pulls missing images in parallel, and prints those that failed with the
# reason. Does nothing without crictl.
do_pull() {
  local image
  [ $# = 1 ] || usage
  if find_crictl; then
    ENDPOINT=$1
    if try crictl version; then
      while IFS= read -r image; do
        try crictl inspecti "$image" || try crictl pull "$image" ||
          printf 'missing\t%s\t%s\n' "$image" "$(one_line "${Said##*"$NL"}")" &
      done
      wait
    else
      printf 'runtime\t%s\n' "$(one_line "${Said##*"$NL"}")"
    fi
  fi
  printf 'end\n'
}

# ENDPOINT of the container runtime, then REGISTRY=URL… of mirrors, or `proxy`; images on standard input. Prints those that are not on this node, and their
# registries to which it cannot connect.
do_images() {
  local present registries image registry mirror entry
  [ $# -ge 1 ] || usage
  present= registries=' '
  if find_crictl; then
    ENDPOINT=$1
    present=$(crictl images -o json 2>&1) || printf 'runtime\t%s\n' "$(one_line "${present##*"$NL"}")"
  elif find_program ctr; then
    present=$("$Tool" -n k8s.io images ls -q | sed 's/.*/"&"/')
  fi
  while IFS= read -r image; do
    case $present in *"\"$image\""*) continue ;; esac
    printf 'missing\t%s\n' "$image"
    registry=${image%%/*}
    case $registries in *" $registry "*) ;; *) registries="$registries$registry " ;; esac
  done
  [ "${2:-}" != proxy ] || registries=
  for registry in $registries; do
    mirror=
    for entry; do case $entry in "$registry="*) mirror="$mirror ${entry#*=}" ;; esac; done
    can_connect "$registry" "$mirror" || printf 'unreachable\t%s\n' "$registry" &
  done
  wait
  printf 'architecture\t%s\nend\n' "$(uname -m)"
}

# REGISTRY URLS: whether one of these mirrors, one in the configuration of containerd, or the registry itself accepts connections. With a proxy,
# this cannot be known.
can_connect() {
  local host url place port
  find_program bash && find_program timeout || return 0
  ! find_tool systemctl || case $("$Tool" show -p Environment containerd.service 2>/dev/null) in *[Pp][Rr][Oo][Xx][Yy]=*) return 0 ;; esac
  host=$1
  [ "$host" != docker.io ] || host="registry-1.docker.io"
  for url in $2 $(sed -n "s/^ *\[host\.[\"']\(.*\)[\"']\].*/\1/p" "$ROOT/etc/containerd/certs.d/$1/hosts.toml" \
    "$ROOT/etc/containerd/certs.d/_default/hosts.toml" 2>/dev/null) "https://$host"; do
    place=${url#*://}
    place=${place%%/*}
    port=443
    case $url in http:*) port=80 ;; esac
    case $place in *:*) port=${place##*:} ;; esac
    # shellcheck disable=SC2016 # bash reads them
    timeout 5 bash -c ': <>"/dev/tcp/$1/$2"' bash "${place%:*}" "$port" 2>/dev/null && return 0
  done
  return 1
}
