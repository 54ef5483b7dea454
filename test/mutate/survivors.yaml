# Changes that `npm run mutate` makes without a test failing: file, reason, changes.
