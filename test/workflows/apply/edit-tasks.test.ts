import { describe, expect, test } from 'vitest';
import {
  editTasks,
  insertAfter,
  insertBefore,
  removeTask,
  replaceTask,
} from '../../../src/workflows/apply/edit-tasks.ts';
import { definePhase } from '../../../src/workflows/apply/task.ts';

const [a, b, c, added] = [() => undefined, () => undefined, () => undefined, () => undefined];
const list = () => [definePhase('check', [a]), definePhase('verify', [b, c])];

describe.each([
  ['insertBefore', insertBefore(b, added), [added, b, c]],
  ['insertAfter', insertAfter(b, added), [b, added, c]],
  ['replaceTask', replaceTask(b, added), [added, c]],
  ['removeTask', removeTask(b), [c]],
])('%s', (_, edit, expected) => {
  test('changes only the phase of its anchor', () => {
    expect(edit(list()).map(({ tasks }) => tasks)).toEqual([[a], expected]);
  });

  test('fails if an earlier edit has removed its anchor', () => {
    expect(editTasks(list, removeTask(b), edit)).toThrow('does not have the task');
  });
});
