# What user-data leaves on a machine outside of its revision. It is recognized by its content, because a first boot may have failed
# before it recorded anything, and because the state of cloud-init on other machines is not ours.

CLOUD=$ROOT/var/lib/cloud
FIRST_BOOT=$ROOT/etc/bootstrap
# Azure's copy (cloudinit/sources/DataSourceAzure.py). Its agent needs the rest of this file.
AZURE_SETTINGS=$ROOT/var/lib/waagent/ovf-env.xml

# Returns $Copies, the files and directories with the user-data or its keys, one in each line, and $Has_cloud_init if cloud-init has some
# of them. The files that identify the user-data come after the others, so that an interrupted deletion can be repeated.
find_user_data() {
  local place stored
  Copies='' Has_cloud_init=''
  # the seeds of NoCloud and ConfigDrive
  for place in "$CLOUD"/seed/*/user-data "$CLOUD"/seed/*/openstack/*/user_data; do
    ! is_user_data "$place" || add_copies "$place"
  done
  # cloudinit/helpers.py, Paths
  for place in "$CLOUD"/instances/*; do
    ! is_user_data "$place/user-data.txt" "$place/cloud-config.txt" ||
      add_copies "$place/data/urlcache" "$place/obj.pkl" "$place/user-data.txt.i" "$place/user-data.txt" "$place/cloud-config.txt"
  done
  if [ -n "$Copies" ]; then
    stored=$Copies Copies='' Has_cloud_init=yes
    # errors in the logs can quote the user-data
    add_copies "$ROOT"/run/cloud-init/instance-data*.json "$ROOT/run/cloud-init/combined-cloud-config.json" "$ROOT"/var/log/cloud-init*.log* \
      "$AZURE_SETTINGS" "${AZURE_SETTINGS%/*}/CustomData"
    Copies=$Copies$stored
  fi

  # Ignition's cache until the next boot, and the file of flatcar-install
  for place in "$ROOT/run/ignition.json" "$ROOT/oem/config.ign" "$ROOT/usr/share/oem/config.ign"; do
    ! is_user_data "$place" || add_copies "$place"
  done
  # a first boot that has not finished
  ! is_user_data "$FIRST_BOOT/install.sh" ||
    add_copies "$CLOUD/scripts/per-boot/bootstrap" "$FIRST_BOOT/files" "$FIRST_BOOT/payload" "$FIRST_BOOT/text" "$FIRST_BOOT/key" "$FIRST_BOOT/fetch" "$FIRST_BOOT"
}

# PATH…: adds those that exist to $Copies.
add_copies() {
  local path
  for path; do [ ! -e "$path" ] || Copies=$Copies$path$NL; done
}

# FILE…: whether one of them contains our first-boot script or our unit for Ignition: as text, compressed, or in a compressed Ignition config.
is_user_data() {
  local file
  for file; do
    [ -f "$file" ] || continue
    gzip -dcf <"$file"
    sed -n 's/.*"replace":{"source":"data:;base64,\([^"]*\).*/\1/p' -- "$file" | base64 -d | gzip -dc
  done 2>/dev/null | grep -qaF -e revisions/.staging-user-data -e bootstrap-machine.service
}

# Prints the revision of a first boot that was interrupted while it installed its files (templates/user-data/install.sh).
unfinished_revision() {
  if [ -f "$STATE/revisions/.staging-user-data/index" ]; then
    echo .staging-user-data
  elif grep -qs "${TAB}user-data\$" "$STATE/revisions/1/meta"; then
    echo 1
  fi
}

# At the next boot, cloud-init would store the user-data again, or without its source take this for a new machine, and replace the SSH
# host keys. So it is disabled first. The network settings, users and SSH keys that it has written stay.
remove_user_data() {
  local copy
  find_user_data
  if [ -n "$Has_cloud_init" ]; then
    try mkdir -p -- "$ROOT/etc/cloud" && put "$ROOT/etc/cloud/cloud-init.disabled" 'by bootstrap reset' || return 1
  fi
  lines
  for copy in $Copies; do
    words
    case $copy in
      "$AZURE_SETTINGS") try sed -zi 's/\(<[A-Za-z0-9:]*CustomData>\)[^<]*/\1/' -- "$copy" ;;
      *) try rm -rf -- "$copy" ;;
    esac || return 1
  done
  words
}
