#!/bin/sh
# Runs `bootstrap ARGUMENT… -o json` for the data source `external`, which accepts only a map of strings.
# If a check has found problems (2), or --compare has rejected a change (76), the result says so.
case " $* " in
  *' --compare=- '*) result=$(bootstrap "$@" -o json) || [ $? = 76 ] || exit 1 ;;
  *) result=$(bootstrap "$@" -o json </dev/null) || [ $? = 2 ] || exit 1 ;;
esac
printf '{"base64": "%s"}' "$(printf %s "$result" | base64 | tr -d '\n')"
