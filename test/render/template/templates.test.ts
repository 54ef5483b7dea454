import { readFileSync } from 'node:fs';
import { describe, expect, it } from 'vitest';
import { clusterObjects } from '../../../src/render/cluster/cluster-objects.ts';
import { renderCluster } from '../../../src/render/render.ts';
import { builtinTemplates } from '../../../src/render/template/builtin.ts';
import { TEMPLATE_NAMES, type Template, type TemplateName } from '../../../src/render/template/template.ts';
import { withUserTemplates } from '../../../src/render/template/user.ts';
import { BootstrapError, describeDiagnostic } from '../../../src/util/errors.ts';
import { clusterOf, contextFor, fakePki, specOf } from '../../support/render-fixtures.ts';

const SCOPE = { cluster: clusterOf(specOf(1)) };

async function userTemplate(text: string, name: TemplateName = 'manifests/kube-scheduler.yaml'): Promise<Template> {
  const templates = await withUserTemplates(builtinTemplates(), [{ name, file: `templates/${name}.hbs`, text }]);
  return templates.get(name) as Template;
}

async function problemsOf(
  run: () => unknown,
): Promise<{ readonly code: string; readonly diagnostics: readonly string[] }> {
  try {
    await run();
  } catch (error) {
    if (!(error instanceof BootstrapError)) throw error;
    return { code: error.code, diagnostics: error.diagnostics.map(describeDiagnostic) };
  }
  throw new Error('nothing was wrong');
}

const FILE = 'templates/manifests/kube-scheduler.yaml.hbs';

describe('filling a template', () => {
  it('reports a missing variable with the template, line and column, and suggests the most similar name', async () => {
    const template = await userTemplate('a: 1\nb:\n  c: {{yaml imgae}}\n');
    const { code, diagnostics } = await problemsOf(() => template.fill({ image: 'x' }, SCOPE));
    expect(code).toBe('cluster-file');
    expect(diagnostics).toEqual([`${FILE}:3:6: "imgae" has no value; did you mean "image"?`]);
  });

  it.each([
    ['{{#if nope}}\na: 1\n{{/if}}\n', '1:1: "nope" has no value'],
    ['{{#unless nope}}\na: 1\n{{/unless}}\n', '1:1: "nope" has no value'],
    ['{{#each nope}}\n- 1\n{{/each}}\n', '1:1: "nope" has no value'],
    ['- {{flag "x" nope}}\n', '1:3: "nope" has no value'],
    ['{{#each image}}\n- 1\n{{/each}}\n', '1:1: "image" is not a list'],
    ['{{#if port}}\na: 1\n{{/if}}\n', '1:1: "port" is 0, which can mean "off" or be a real value'],
    ['- {{flag "x" none}}\n', '1:3: "none" is null, not text'],
    ['- {{flag image image}}\n', '1:3: "image" is not a flag name'],
    ['a: {{yaml constructor}}\n', '1:4: "constructor" has no value'],
    ['a: {{yaml __proto__}}\n', '1:11: "__proto__" is not a name'],
  ])('rejects missing or unsuitable values: %j', async (source, problem) => {
    const view = { image: 'a b', port: 0, none: null };
    const { diagnostics } = await problemsOf(async () => (await userTemplate(source)).fill(view, SCOPE));
    expect(diagnostics.join()).toContain(problem);
  });

  it('leaves no text or blank lines for a block whose condition is false', async () => {
    const template = await userTemplate(
      'a:\n{{#if no}}\n  b: 1\n{{else}}\n  c: {{yaml text}}\n{{/if}}\n{{#each list}}\n- {{yaml this}}\n{{/each}}\n',
    );
    expect(template.fill({ no: null, text: 'x: y', list: ['1', 2, true] }, SCOPE)).toBe(
      'a:\n  c: "x: y"\n- "1"\n- 2\n- true\n',
    );
  });

  it('joins the list values of a flag with commas, as kubeadm does', async () => {
    expect((await userTemplate('- {{flag "urls" urls}}\n')).fill({ urls: ['a', 'b'] }, SCOPE)).toBe('- "--urls=a,b"\n');
  });
});

describe('a custom template', () => {
  const minimal = (more = '') =>
    `apiVersion: v1\nkind: Pod\nmetadata: {name: kube-scheduler, namespace: kube-system}\nspec:\n  hostNetwork: true\n  containers:\n  - name: kube-scheduler\n    image: {{yaml image}}\n    command:\n    - kube-scheduler\n    - --kubeconfig=scheduler.conf\n    - --leader-elect=true\n${more}`;

  async function rendered(text: string): Promise<string> {
    const cluster = clusterOf(specOf(1));
    const templates = await withUserTemplates(builtinTemplates(), [
      { name: 'manifests/kube-scheduler.yaml', file: FILE, text },
    ]);
    const { fileSets } = renderCluster(cluster, fakePki(cluster), await contextFor(cluster, templates));
    return fileSets[0]?.files.find((file) => file.path.endsWith('kube-scheduler.yaml'))?.content.toString() ?? '';
  }

  it('replaces the built-in template, and may use any YAML style', async () => {
    expect(await rendered(minimal("    workingDir: '/a b' # a note\n"))).toContain(
      'image: registry.k8s.io/kube-scheduler:v1.36.2',
    );
  });

  it.each(['kube-vip', 'haproxy-keepalived'])('gives the same bytes as its original, with %s', async (type) => {
    const controlPlaneEndpoint = type === 'kube-vip' ? '10.0.0.100' : '10.0.0.100:8443';
    const cluster = clusterOf(specOf(3, { controlPlaneEndpoint, loadBalancer: { type } }));
    const copies = TEMPLATE_NAMES.map((name) => ({
      name,
      file: name,
      text: readFileSync(new URL(`../../../templates/${name}.hbs`, import.meta.url), 'utf8'),
    }));

    const resultOf = async (sources: typeof copies) => {
      const context = await contextFor(cluster, await withUserTemplates(builtinTemplates(), sources));
      const pki = fakePki(cluster);
      return JSON.stringify([renderCluster(cluster, pki, context).fileSets, clusterObjects(cluster, pki, context)]);
    };
    expect(await resultOf(copies)).toBe(await resultOf([]));
  });

  it('may have CRLF line endings', async () => {
    expect(await rendered(minimal().replaceAll('\n', '\r\n'))).toContain('- --leader-elect=true\n');
  });

  it('has its fields, names, flags and YAML syntax checked like a built-in template', async () => {
    const aboutKubeconfig = expect.stringContaining(`${FILE}:11:1: --kubeconfig: kube-scheduler uses scheduler.conf`);
    expect((await problemsOf(() => rendered(minimal('    imagePolicy: x\n')))).diagnostics).toEqual([
      aboutKubeconfig,
      `${FILE}:13:5: kube-scheduler: spec.containers[0].imagePolicy: unknown field; the kubelet would silently ignore it`,
    ]);
    expect(
      (await problemsOf(() => rendered(minimal().replace('name: kube-scheduler, ', 'name: x, ')))).diagnostics,
    ).toEqual([`${FILE}:3:12: kube-scheduler: metadata.name must stay "kube-scheduler"`, aboutKubeconfig]);
    expect((await problemsOf(() => rendered(minimal('    - --leader-elekt=true\n')))).diagnostics).toEqual([
      aboutKubeconfig,
      `${FILE}:13:1: kube-scheduler 1.36 has no flag --leader-elekt; did you mean "leader-elect"?`,
    ]);
    expect((await problemsOf(() => rendered(minimal('    name: twice\n')))).diagnostics[0]).toMatch(
      /^templates\/.*:13:\d+: after filling, this is not valid YAML: Map keys must be unique/,
    );
    expect((await problemsOf(() => rendered('a: &x 1\nb: *x\n'))).diagnostics[0]).toContain('contains an alias');
    expect((await problemsOf(() => rendered('- 1\n'))).diagnostics[0]).toContain('is not a map');
    expect((await problemsOf(() => rendered('a: 1\n---\nb: 2\n'))).diagnostics[0]).toContain('not valid YAML');
  });

  it('an unknown template name is an error that suggests the most similar name', async () => {
    const { diagnostics } = await problemsOf(() =>
      withUserTemplates(builtinTemplates(), [
        { name: 'manifests/etdc.yaml', file: 'templates/manifests/etdc.yaml.hbs', text: '' },
      ]),
    );
    expect(diagnostics).toEqual([
      'templates/manifests/etdc.yaml.hbs:1:1: unknown template "manifests/etdc.yaml"; did you mean "manifests/etcd.yaml"? For a new static pod or file, add `source: manifests/etdc.yaml.hbs` to an entry of spec.staticPods or spec.files',
    ]);
  });
});
