#!/bin/sh
# Runs `bootstrap ARGUMENT… -o json` for the data source `external`, which accepts only a map of strings.
# Status 2 means that a check has found problems. They are in the result.
result=$(bootstrap "$@" -o json </dev/null) || [ $? = 2 ] || exit 1
printf '{"base64": "%s"}' "$(printf %s "$result" | base64 | tr -d '\n')"
