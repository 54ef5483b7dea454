import { suggest } from '../../../util/advice.ts';
import { type Alarm, checkAlarms } from '../../../workflows/etcd/defragment.ts';
import type { OptionsOf } from '../../command-parts.ts';
import type { ETCD_ALARMS_OPTIONS } from '../../definitions/etcd.ts';
import { onEtcd } from './connect.ts';

/** `etcd alarms`: lists the alarms; `--disarm` clears those whose cause is fixed. */
export function etcdAlarms(options: OptionsOf<typeof ETCD_ALARMS_OPTIONS>): Promise<number> {
  const { disarm = false } = options;
  return onEtcd(options, 'etcd alarms', { isChange: disarm, fallsBackToApi: true }, async (run, etcd, { io }) => {
    const found = await checkAlarms(run, etcd, disarm);
    io.result(found, () => found.map(alarmText).join('\n') || 'no member has raised an alarm');
    // an alarm has a `cause` only as long as the problem persists
    if (!disarm && found.some(({ cause }) => cause === undefined))
      io.note(`${suggest('bootstrap etcd alarms --disarm')} clears alarms whose cause is fixed`);
    return 0;
  });
}

function alarmText({ member, alarm, cause, disarmed }: Alarm): string {
  const what = disarmed ? 'cleared, its cause is fixed' : (cause ?? 'its cause is fixed');
  const line = `${member}: ${alarm}: ${what}`;
  return cause && alarm === 'NOSPACE' ? `${line}\n  ${NO_SPACE_ADVICE}` : line;
}

const NO_SPACE_ADVICE = `run ${suggest('bootstrap etcd defrag')} to release free space; if that is not enough, increase quota-backend-bytes in spec.etcd.local.extraArgs`;
