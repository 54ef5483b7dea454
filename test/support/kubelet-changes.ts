import { KUBELET_CONFIG } from '../../src/render/layout.ts';
import { runningBy } from '../../src/rules/running.ts';
import { edited, nodeWith, planned } from './plan-fixtures.ts';
import { render, specOf, textOf } from './render-fixtures.ts';

/**
 * The plans for three nodes whose kubelets run with one configuration, and are to get another.
 * @param origin of the running one: the last `apply`, or an edit on each node
 */
export async function planKubeletChange(running: object, desired: object, origin: 'applied' | 'edited') {
  const renderWith = (config: object) => render(specOf(3, { kubelet: { config } }));
  const [before, after] = [await renderWith(running), await renderWith(desired)];
  const nodes = after.fileSets.map((fileSet, i) => {
    const machine =
      origin === 'edited'
        ? edited(nodeWith(fileSet), KUBELET_CONFIG, textOf(before, KUBELET_CONFIG, i))
        : nodeWith(before.fileSets[i] ?? fileSet);
    const node = { name: fileSet.node, node: after.cluster.controlPlaneNodes[i], fileSet };
    return { node, plan: planned(fileSet, machine), running: runningBy(machine.disk) };
  });
  return { nodes, cluster: after.cluster };
}
