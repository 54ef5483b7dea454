# shellcheck shell=sh
# Reads containerd's configuration, and changes what pods need. Part of machine.sh; user-data too large for its provider goes without it.

# Sets $containerd, and $config to the file that its service reads. Flatcar has --config ${CONTAINERD_CONFIG}.
find_containerd() {
  find_program containerd || return 1
  containerd=$tool
  service=
  ! find_program systemctl || service=$("$tool" show -p Environment -p ExecStart containerd.service 2>/dev/null)
  config=/etc/containerd/config.toml
  case $service in
    *' --config'*)
      config=${service#*' --config'?}
      config=${config%%[ ;]*} ;;
  esac
  case $config in
    \$*)
      name=${config#?}
      name=${name#\{}
      config=${service#*"${name%\}}="}
      config=${config%%[[:space:]]*} ;;
  esac
}

# FILE: sets the effective settings: $cri (on, off), $runtime (of pods), its $systemd_cgroup (true, false), $cni_dirs, the image
# $pause, and $hosts: whether it reads /etc/containerd/certs.d (yes, no), or has other settings for registries, which must be kept (other).
read_settings() {
  if [ -f "$1" ]; then
    settings=$("$containerd" --config "$1" config dump 2>/dev/null) || return 1
  else
    settings=$("$containerd" config default 2>/dev/null) || return 1
  fi
  case $settings in *'version = '*) ;; *) return 1 ;; esac
  cri=on
  ! printf '%s\n' "$settings" | grep -q "^disabled_plugins = .*[.'\"]cri[.'\"]" || cri=off
  # crun and nvidia are like runc; other types have no SystemdCgroup
  runtime=$(setting containerd default_runtime_name | tr -d "\"'")
  case $(setting "runtimes.$runtime" runtime_type) in *.runc.*) ;; *) runtime=runc ;; esac
  # containerd 1 prints only the options that a table in the file sets
  systemd_cgroup=$(setting "runtimes.$runtime.options" SystemdCgroup | grep -x true || echo false)
  cni_dirs=$(setting cni 'bin_dirs*')
  pause=$(printf '%s\n' "$settings" | sed -nE "s/^ *sandbox(_image)? = .(.*).$/\2/p" | head -n 1) # if registry
  # containerd 2.2 takes its default, a list, for one directory (containerd#12636). Older settings for registries exclude config_path
  case $(setting registry config_path | tr -d "\"'"),$settings in
    /etc/containerd/certs.d:*cri.v1.images*) hosts=no ;;
    /etc/containerd/certs.d[,:/]*) hosts=yes ;;
    /* | *registry.mirrors.* | *registry.configs.*) hosts=other ;;
    *) hosts=no ;;
  esac
}

# TABLE KEY. containerd 2 prints the settings of a disabled plugin twice.
setting() { printf '%s\n' "$settings" | sed -n "/\.$1\]\$/,/^ *\[/s/^ *$2 = //p" | uniq; }

# Whether pods already run with the cgroup driver that containerd 2 has reported to the kubelet (KEP 4033): they would be lost.
keeps_driver() {
  set -- /var/lib/kubelet
  set -- "$(kubelet_dir "$root")" # if root-dir
  case $settings in *io.containerd.cri.v1.runtime*) [ -n "$(ls -A "$root$1/pods" 2>/dev/null)" ] ;; *) return 1 ;; esac
}

# Directories that may contain CNI plugins: Debian uses /usr/lib, the RHEL family /usr/libexec.
cni_places() { printf '%s ' /opt/cni/bin /usr/lib/cni /usr/libexec/cni "$cni_dirs" | tr -s "\"',[]\n" ' '; }

# WANTED: whether the settings suit a kubelet; flannel and most other pod networks install their plugins to /opt/cni/bin.
is_suitable() {
  [ "${mirrors:-},$hosts" != yes,no ] && ! lacks_pause || return 1 # if registry
  case $cri,$systemd_cgroup,$cni_dirs in "on,$1,"*/opt/cni/bin*) ;; *) return 1 ;; esac
}

# A pause image that the user has chosen is kept.
lacks_pause() { case ${wanted_pause:+yes},$pause in yes,registry.k8s.io/* | yes,k8s.gcr.io/*) ;; *) false ;; esac; }

# TABLE KEY VALUE: sets it in $new, below the table of the CRI plugin, and keeps everything else.
set_toml() {
  # keep the permissions of the original in both files, because it may contain credentials
  cp -p "$new" "$new.old"
  awk -v table="plugins.\"$plugin\"${1:+.$1}" -v key="$2" -v value="$3" '
    function plain(text) { gsub(/[][ \t"\047]|#.*/, "", text); return text }
    BEGIN { old = key; sub(/s$/, "", old) }
    skips { skips = !/]/; next }
    /^[ \t]*\[/ { inside = plain($0) == plain(table) }
    inside && $0 ~ "^[ \t]*" old "s?[ \t]*=" { skips = /\[/ && !/]/; next }
    { print }
    inside && /^[ \t]*\[/ { sub(/\[.*/, ""); print $0 key " = " value; done = 1 }
    END { if (!done) printf "\n[%s]\n%s = %s\n", table, key, value }
  ' "$new.old" >"$new"
  rm -f "$new.old"
}

set_pause() {
  case $plugin in
    *grpc*) set_toml '' sandbox_image "\"$wanted_pause\"" ;;
    *) set_toml pinned_images sandbox "\"$wanted_pause\"" ;;
  esac
}

# WANTED: writes the settings that differ to a copy of the configuration, $new.
edit_settings() {
  if [ -f "$root$config" ]; then cp -p "$root$config" "$new"; else "$containerd" config default >"$new"; fi || return 1
  # version 1 has other plugin names; Docker's file only contains disabled_plugins
  if ! grep -q '^ *version *=' "$new"; then
    ! grep -q '^ *\[plugins' "$new" || return 1
    # These releases reject an import with a higher version than this file (containerd#12891). Older ones would lose the settings of an
    # import with a lower version. Version 4 has other names for tables such as [grpc].
    format=2
    ! "$containerd" --version | grep -q '[ v]2\.3\.[0-4]\b' || grep -q '^[^#=]*[.[]' "$new" || format=4
    { echo "version = $format"; cat "$root$config"; } >"$new"
  fi
  plugin=io.containerd.cri.v1.runtime
  ! grep -q '^ *version *= *2' "$new" || plugin=io.containerd.grpc.v1.cri
  sed -i -E "/^ *disabled_plugins *=/{:a;/\]/!{N;ba};s/[\"'](io\.containerd\.)?(grpc\.v1\.)?cri(\.v1\.[a-z]*)?[\"'] *,? *//g}" "$new"
  read_settings "$new" || return 1
  if [ "$systemd_cgroup" != "$1" ]; then
    # a table for runc replaces all its defaults
    grep -q "runtimes\.$runtime\]" "$new" || set_toml "containerd.runtimes.$runtime" runtime_type '"io.containerd.runc.v2"'
    set_toml "containerd.runtimes.$runtime.options" SystemdCgroup "$1"
  fi
  case $cni_dirs in
    */opt/cni/bin*) ;;
    *\[*) set_toml cni bin_dirs "[\"/opt/cni/bin\", ${cni_dirs#*\[}" ;;
    *) set_toml cni bin_dir '"/opt/cni/bin"' ;;
  esac
  case $plugin in *runtime) plugin=io.containerd.cri.v1.images ;; esac
  ! lacks_pause || set_pause # if registry
  [ "$hosts" != no ] || set_toml registry config_path '"/etc/containerd/certs.d"'
  read_settings "$new" && is_suitable "$1"
}

# WANTED: the desired value of SystemdCgroup.
configure_containerd() {
  find_containerd && read_settings "$root$config" || return 0
  ! keeps_driver || set -- "$systemd_cgroup"
  dirs=$(cni_places)
  if ! is_suitable "$1"; then
    new=$root$config.new
    mkdir -p "$root${config%/*}" 2>/dev/null
    edit_settings "$1" 2>/dev/null || {
      rm -f "$new" 2>/dev/null
      more=
      more="${mirrors:+, set config_path = /etc/containerd/certs.d}${wanted_pause:+, set the sandbox image $wanted_pause}" # if registry
      echo "$config could not be adapted: there and in its imports, enable the CRI plugin, set SystemdCgroup = $1 for $runtime, add /opt/cni/bin to the directories for CNI plugins$more, then restart containerd" >&2
      return 1
    }
    [ ! -f "$root$config" ] || [ -f "$root$config.before-kubernetes" ] || cp -p "$root$config" "$root$config.before-kubernetes"
    mv -f "$new" "$root$config"
    # at boot, containerd may start only after this script
    ! find_program systemctl || ! "$tool" -q is-active containerd.service || "$tool" restart containerd.service || return 1
  fi
  # containerd before 2.1 reads only one directory
  for dir in $dirs; do
    case $cni_dirs in *"$dir"*) continue ;; esac
    for file in "$root$dir"/*; do
      [ ! -f "$file" ] || [ -e "$root/opt/cni/bin/${file##*/}" ] ||
        { mkdir -p "$root/opt/cni/bin" && cp -p "$file" "$root/opt/cni/bin/"; } || return 1
    done
  done
}
