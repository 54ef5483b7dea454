import { existsSync } from 'node:fs';
import { join } from 'node:path';
import type { Cluster } from '../../config/cluster.ts';
import { formatHostPort } from '../../kubernetes/addresses.ts';
import type { RenderedDirectory } from '../../operation/cluster-directory.ts';
import { readRecipients } from '../../pki/store.ts';
import { planServed, publishedIndex, publishServed, type WantedServed } from '../../publish/serve/published.ts';
import { BootstrapError } from '../../util/errors.ts';
import { count, textsByName } from '../../util/text.ts';
import { always, type PlannedTask, type Task, type TaskInput } from './task.ts';

/** Publishes static pods for the kubelets that poll `bootstrap serve`. */
export const publishPods: Task = (found) => publish(found, found.chosen);

/** Only renews the certificate of `bootstrap serve`. */
export const renewServerCertificate: Task = (found) => publish(found, new Set());

/** Like `publishPods`, but does not create the folder. */
export const publishPodsIntoVolume: Task = (input) => {
  const { space, loaded, rendered } = input;
  const root = join(space.dir, 'serve');
  if (!wantedServed(loaded.cluster, rendered) || existsSync(root)) return publish(input, input.chosen);
  const hint = 'mount the directory from which `bootstrap serve` serves static pods there';
  throw new BootstrapError('refused', `--frozen: ${space.show(root)} does not exist`, { hint });
};

const DO = { start: 'starts', restart: 'is replaced', stop: 'stops' } as const;

/** @param chosen nodes whose pods may change */
function publish({ space, loaded, rendered }: TaskInput, chosen: ReadonlySet<string>): PlannedTask {
  const root = join(space.dir, 'serve');
  const served = wantedServed(loaded.cluster, rendered);
  const wanted = served && { ...served, recipients: readRecipients(join(space.dir, 'pki')) };
  const changes = planServed(root, wanted, chosen);
  const write = async (nodes: ReadonlySet<string>) => {
    const changing = new Set([...nodes].filter((node) => chosen.has(node)));
    if (wanted || chosen.size) await publishServed(root, wanted, changing);
  };
  const rows = changes.map(({ node, pods }) => {
    const what = pods.map(({ name, kind }) => `${name} ${DO[kind]}`).join(', ');
    return [`${what}, when the kubelet next loads its URL`, node] as const;
  });
  return {
    // the certificate of the server may have changed
    when: always,
    warnings: movedServer(publishedIndex(root)?.endpoint, wanted?.endpoint),
    ...(changes.length && {
      part: {
        label: 'by URL',
        rows: textsByName(rows),
        summary: [`new list of static pods for ${count(changes.length, 'node')}`],
        done: `static pods published for ${changes.map(({ node }) => node).join(', ')}: kubelets load them at their next poll`,
        data: {
          served: changes.map(({ node, kind, pods }) => ({ node, kind, pods: pods.map((pod) => ({ ...pod })) })),
        },
      },
    }),
    run: () => write(chosen),
    // updated nodes poll the URL already
    afterFailure: ({ results }) => write(new Set(results.revisions.keys())),
  };
}

/** The UID of a pod by URL depends on the URL (pkg/kubelet/config/common.go), and the server chooses its port at startup. */
function movedServer(from: string | undefined, to: string | undefined): readonly string[] {
  if (from === undefined || to === undefined || from === to) return [];
  const restart = 'If its port changes, restart `bootstrap serve` afterwards';
  return [`spec.serve.endpoint changes from ${from} to ${to}, so all pods by URL restart. ${restart}`];
}

function wantedServed({ name, serve }: Cluster, { served, identities }: RenderedDirectory): WantedServed | undefined {
  if (!serve || !identities.serve) return undefined;
  const { pair, tokens } = identities.serve;
  const endpoint = formatHostPort(serve.endpoint);
  return { cluster: name, endpoint, pollSeconds: serve.pollSeconds, served, tokens, tls: pair };
}
