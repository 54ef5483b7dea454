# shellcheck shell=sh
# Functions for replace-worker.sh and approve-workers.sh.

# HOST: prints the lines of stdin whose second word is this host name, or that of its Node: in lowercase, with or without the domain.
lines_of() {
  awk -v host="$1" 'BEGIN { host = tolower(host) } { name = tolower($2) }
    name != "" && (name == host || index(name, host ".") == 1 || index(host, name ".") == 1)'
}

# DIR: prints the state and the name of each Node, such as `Ready w1`. Prints nothing if the API does not respond.
list_nodes() {
  bootstrap nodes list --dir "$1" -o json </dev/null |
    awk -F '"' '$2 == "name" { name = $4 } $2 == "state" && $4 != "" { sub(/[ ,].*/, "", $4); print $4, name }'
}
