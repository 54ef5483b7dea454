# Changes that `npm run mutate` makes without a test failing: file, reason, changes.
src/health/etcd/data/compare.ts:
  what is not intact has no revision, and so is compared with nothing:
    - "data.kind === 'intact' => true"
    - '[] => ["Stryker was here"]'
src/health/etcd/data/verdict.ts:
  copies with the same revision can be compared, so that member agrees or is disputed:
    - "data.revision > copy.data.revision => data.revision >= copy.data.revision"
src/health/etcd/quorum.ts:
  a member that has returned the list, follows a leader or has a quorum has a report with a status:
    - "best?.status?.leaderId => best?.status.leaderId"
    - "best?.status => best.status"
    - "status?.raftTerm => status.raftTerm"
    - "status?.raftIndex => status.raftIndex"
    - "report?.serves => report.serves"
  the comparison after it is false for undefined:
    - "leader !== undefined => true"
    - "lag !== undefined => true"
  without a list of members, no leader is found in it:
    - "needed > 0 => true"
    - "needed > 0 => needed >= 0"
  IDs are unique:
    - "a.id < b.id => a.id <= b.id"
  a text is neither older nor newer than a version:
    - '[] => ["Stryker was here"]'
src/rollout/control-plane/gates.ts:
  the comparison after it is false for undefined:
    - "leaderlessSince !== undefined => true"
  it moves a timeout by a millisecond:
    - "performance.now() - leaderlessSince < ELECTION_MS => performance.now() - leaderlessSince <= ELECTION_MS"
src/rollout/control-plane/members.ts:
  a text matches no member, and with a local etcd every node has one:
    - '[] => ["Stryker was here"]'
src/workflows/apply/repair/table.ts:
  only the names of the control plane's pods are terminated:
    - '[] => ["Stryker was here"]'
src/workflows/recovery/choose-data.ts:
  it moves a threshold by one revision, which real revisions miss by orders of magnitude:
    - "earlier.revision > ADDED_TIME => earlier.revision >= ADDED_TIME"
    - "earlier.revision < MICROSECONDS => earlier.revision <= MICROSECONDS"
    - "earlier.revision - later.revision > RESTORE_GAP => earlier.revision - later.revision >= RESTORE_GAP"
    - "revision > MICROSECONDS => revision >= MICROSECONDS"
    - "data.revision - snapshot.revision >= RESTORE_GAP => data.revision - snapshot.revision > RESTORE_GAP"
  a lower revision gives a time before 2002, and every write is later:
    - "revision > MICROSECONDS => true"
  the comparison after it is false for undefined:
    - "one.time !== undefined && time !== undefined => true"
    - "one.time !== undefined => true"
    - "one.time !== undefined && time !== undefined => one.time !== undefined || time !== undefined"
    - "time !== undefined => true"
  only unreadable data has the field `isDenied`:
    - "data.kind === 'unreadable' => true"
src/workflows/recovery/data-state.ts:
  a leader is only known together with healthy voters:
    - "observed.leader !== undefined => false"
  no node is named undefined:
    - "only !== undefined => true"
src/workflows/apply/rollback/decide.ts:
  an earlier row decides if a failure has no node:
    - "failure.node?.toLowerCase => failure.node.toLowerCase"
src/workflows/smoke-test/check-key.ts:
  only the key of a step has the field `step`:
    - "key.kind === 'step' => true"
src/workflows/smoke-test/earlier-runs.ts:
  no node is named undefined:
    - "node !== undefined => true"
src/workflows/smoke-test/verdict.ts:
  both sides of the comparison use this key:
    - "node.toLowerCase() => node.toUpperCase()"
  no node has that name:
    - '[] => ["Stryker was here"]'
src/rollout/plan/mode.ts:
  only nodes with a transaction are compared:
    - "facts.transaction?.digest => facts.transaction.digest"
src/rollout/addons/release-state.ts:
  a release without a record counts as ready, which is checked first:
    - "facts.record?.fallback => facts.record.fallback"
src/session/object-lock.ts:
  it only renews a Lease that was just renewed:
    - "!wasRenewedRecently(state) => true"
  it moves a timeout by a millisecond:
    - "performance.now() - state.watched.since > LEASE_SECONDS * 1000 => performance.now() - state.watched.since >= LEASE_SECONDS * 1000"
  a Lease with a holder has a spec:
    - "held?.lease.spec?.acquireTime => held?.lease.spec.acquireTime"
    - "lease.spec?.acquireTime => lease.spec.acquireTime"
  it removes only a line of the debug log:
    - "(error: unknown) => log('debug', `the Lease of a lock was not written: => () => undefined"
