#!/bin/sh
# `npm install --global` from a git URL prepares a temporary clone as if it were installed globally: it installs no dependencies
# (github.com/npm/cli/issues/8440), and leaves a link to the clone where it then unpacks the package (issues/4148).
set -e
[ -e node_modules/esbuild ] || npm ci --no-global --include=dev --ignore-scripts --no-audit --no-fund
npm run build
link=$(npm root --global)/${npm_package_name-}
if [ "${npm_config_global-}" = true ] && [ -n "${_PACOTE_NO_PREPARE_-}" ] && [ -L "$link" ]; then
  rm "$link"
  mkdir "$link"
fi
