import { setTimeout as delay } from 'node:timers/promises';
import { type JsonMap, textAt } from '../json.ts';

const POLL_MS = 100;

export const revisionOf = (object: JsonMap): number => Number(textAt(object, 'metadata', 'resourceVersion'));

/**
 * The events of a watch (kubernetes.io/docs/reference/using-api/api-concepts, "Efficient detection of changes"). They are the
 * differences between lists, so several changes in a short time are one event.
 * @param since the resourceVersion of the client's list
 */
export async function* watchEvents(
  list: () => Promise<readonly JsonMap[]>,
  since: number,
  isOver: () => boolean,
): AsyncGenerator<JsonMap> {
  const byUid = (objects: readonly JsonMap[]) =>
    new Map(objects.map((each) => [textAt(each, 'metadata', 'uid'), each]));
  let before = byUid((await list()).filter((object) => revisionOf(object) <= since));
  while (!isOver()) {
    const now = byUid(await list());
    for (const [uid, object] of now) {
      const old = before.get(uid);
      if (!old || revisionOf(old) !== revisionOf(object)) yield { type: old ? 'MODIFIED' : 'ADDED', object };
    }
    for (const [uid, object] of before) if (!now.has(uid)) yield { type: 'DELETED', object };
    before = now;
    await delay(POLL_MS);
  }
}
