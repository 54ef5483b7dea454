import { currentRecord, isOnlyPrepared, isRollback, type Journal } from './journal.ts';

/** The only place that knows the formats of earlier journals. `readJournal` converts them, so all other code sees the current format. */

/**
 * Converts the journal of a release up to 0.6.0, which recorded no `keys`. Those are read from the files, as at the
 * start of a rotation.
 * @param removesIssuers whether the last phase removes more than the old CAs
 */
export function convertJournal(stored: Journal, removesIssuers: (journal: Journal) => boolean): Journal {
  // only the versions with a separate phase `sign` wrote journals without `settings`
  const hasSignPhase =
    stored.subjects.includes('kubernetes') && stored.settings === undefined && !isOnlyPrepared(stored);
  const journal = hasSignPhase ? mergeSignIntoIssue(stored) : stored;

  // up to 0.3.0, `distrust` left the issuers of the old CA trusted, so it is repeated
  const { phase, begun } = currentRecord(journal);
  if (journal.keys || phase !== 'distrust' || !removesIssuers(journal)) return journal;
  return { ...journal, records: [...journal.records.slice(0, -1), { phase, begun }] };
}

/**
 * Earlier versions gave the new cluster CA to kube-controller-manager and the kubelets in a separate phase `sign` after
 * `issue`. Phases that such a version has not verified are repeated. Between the two phases, all components trust the
 * old and the new CA, so either one can issue all certificates.
 */
function mergeSignIntoIssue(journal: Journal): Journal {
  const last = currentRecord(journal);
  const isBetweenIssueAndSign = last.phase === 'issue';
  const phase = isBetweenIssueAndSign && isRollback(journal) ? 'trust' : last.phase;
  const isRepeated = last.proven === undefined || isBetweenIssueAndSign;
  const record = isRepeated ? { phase, begun: last.begun } : last;

  const records = [...journal.records.slice(0, -1), record];
  return {
    ...journal,
    settings: '',
    records: records.map((each) => (each.phase === 'sign' ? { ...each, phase: 'issue' } : each)),
  };
}
