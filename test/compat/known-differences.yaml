# What this version does differently from the last release. effects.test.ts and manual.test.ts fail for any other difference, and print
# it in this form. Empty the list after each release.
#
#   changelog    words of the upgrade step, below "What you must do" in the newest section of CHANGELOG.md
#   differences  `CLUSTER: NAME FIELD: CHANGE`, or `manual: PAGE: PROBLEM`. `*` is text without spaces, `**` any text, `{a,b}` one of the
#                alternatives
#
# The names are:
#   nodes/NODE/PATH, admin.conf    files in the cluster directory. `bytes` is their hash, `line[…]` a line of a text file
#   user-data/LABEL/NODE[/PATH]    what is not a copy of nodes/NODE; `lacks[PATH]` is a file that is left out
#   api/RESOURCE/[NAMESPACE/]NAME  objects that `apply` sends to a new cluster
#   values/RELEASE                 the values of a chart in a new cluster
#   update/values/RELEASE          its values after `apply` in the cluster of the last release

- changelog: The bytes of user-data change
  differences:
    - "*: user-data/no-secrets/*/etc/bootstrap/install.sh bytes: **"
