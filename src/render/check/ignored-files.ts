import { dirname } from 'node:path/posix';
import { lastFlag } from '../../kubernetes/flags/command-line.ts';
import { execStartOf, findIgnoredArgs, unitFilesIn } from '../../kubernetes/kubelet/kubelet-unit.ts';
import { type ValueProblem, warningFrom, withHint } from '../../kubernetes/problem.ts';
import type { Diagnostic } from '../../util/errors.ts';
import type { NodeInput } from '../context.ts';
import type { DraftKubelet } from '../draft-node.ts';
import { KUBELET_DROP_IN, KUBERNETES } from '../layout.ts';
import { emitUnit } from '../machine/systemd-unit.ts';
import { isWithin } from '../view/common.ts';

/** Reports files of the user that would configure a node of kubeadm, but that nothing reads here. */
export function checkIgnoredFiles({ node }: NodeInput, kubelet: DraftKubelet): readonly Diagnostic[] {
  const files = node.files.filter(({ path }) => /kubelet|patches/.test(path));
  if (!files.length) return [];

  const texts = new Map(files.map(({ path, content }) => [path, content.toString()]));
  texts.set(KUBELET_DROP_IN, emitUnit(kubelet.dropIn));

  return files.flatMap(({ path, content, at }) => {
    const problem =
      findIgnoredArgs(content.toString(), execStartOf(texts))[0]?.problem ||
      replacedCommand(path, texts) ||
      unreadConfiguration(path, kubelet);
    return problem ? warningFrom(at, problem) : [];
  });
}

/** Reports a unit file with kubelet flags that systemd reads before our drop-in, whose ExecStart then replaces them. */
function replacedCommand(path: string, texts: ReadonlyMap<string, string>): ValueProblem {
  const order = unitFilesIn(texts);
  const isEarlier = order.slice(0, order.indexOf(KUBELET_DROP_IN)).includes(path);
  if (!isEarlier) return undefined;

  const ownCommand = execStartOf(new Map([[path, texts.get(path) ?? '']]));
  if (!ownCommand.includes(' --')) return undefined;
  return withHint(
    `the flags in ExecStart have no effect, because ${KUBELET_DROP_IN} replaces it`,
    'move them to spec.kubelet.extraArgs',
  );
}

function unreadConfiguration(path: string, { flags }: DraftKubelet): ValueProblem {
  if (isWithin(path, `${KUBERNETES}/patches`))
    return withHint(`${path} has no effect, because only kubeadm reads patches on the node`, 'move it to spec.patches');
  if (path === '/var/lib/kubelet/instance-config.yaml')
    return withHint(`${path} has no effect, because only kubeadm reads it`, 'set spec.kubelet.criSocket');
  if (path.includes('/kubelet.conf.d/') && !lastFlag(flags, 'config-dir')?.value)
    return withHint(
      `${path} has no effect without the kubelet's flag --config-dir=${dirname(path)}`,
      'move its settings to spec.kubelet.config',
    );
  return undefined;
}
