import { spawnSync } from 'node:child_process';
import { readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { describe, expect, test } from 'vitest';
import { BOOTSTRAP, emptyDir } from '../support/cli.ts';
import { CLONE, copyExample, SECRET } from '../support/terraform-example.ts';
import { needTool } from '../support/tools.ts';

// @module-tag slow: 120 s

const hasTools = (['tofu', 'terraform-provider-external', 'age', 'faketime', 'unshare'] as const).every(needTool);

/** As on AWS, each new machine has another host name. */
const HOSTNAME = 'output "hostname" { value = "IP-${substr(terraform_data.machine.id, 0, 8)}.ec2.internal" }';

/** The example, with stand-ins for the commands that need an API. `../nodes` lists the names of the Nodes. */
function example(variables: string, profile = 'single') {
  const home = emptyDir();
  const enter = copyExample(home, {
    machine: `echo "$1 $2" >>${home}/log; [ "$1" = delete ] || cat >/dev/null`,
    bootstrap: `pool() { echo '{"needsRun": '$1', "warnings": [], "nodes": [{"base64": "eA=="}]}'; }
case "$*" in
  apply*) echo objects >>${home}/log ;;
  'nodes list'*) for name in $(cat ${home}/nodes); do printf '{\\n"name": "%s",\\n"state": "Ready"\\n}\\n' $name; done ;;
  *--workers*--dry-run*) [ -e ${home}/token ] && pool false || pool true ;;
  *--workers*) echo token | tee ${home}/token >>${home}/log; pool false ;;
  *) exec faketime -f "+\${DAY:-0}d" ${process.execPath} ${BOOTSTRAP} "$@" ;;
esac`,
  });
  writeFileSync(join(home, 'nodes'), '');
  writeFileSync(join(home, 'repository/own.auto.tfvars'), variables);

  /** @returns also what the commands have done to the machines and the API */
  const run = (expected: number, commands: string) => {
    const script = `exec 2>&1\n: >${home}/log\n${enter}\n${commands}`;
    const env = { ...process.env, FAKETIME_DONT_FAKE_MONOTONIC: '1' };
    const { status, stdout } = spawnSync('unshare', ['-rn', 'sh', '-ec', script], { env, encoding: 'utf8' });
    expect(stdout).not.toMatch(SECRET);
    expect(status, stdout).toBe(expected);
    const done = readFileSync(join(home, 'log'), 'utf8').split('\n').slice(0, -1);
    return { output: stdout.replace(/\s+/g, ' '), done };
  };
  run(
    0,
    `mkdir cluster && bootstrap pki encrypt --dir cluster
bootstrap init --dir cluster --profile ${profile} --endpoint 10.0.0.10 --install-packages --node cp1=10.0.0.11 --set spec.pki.extendOnNodes=false
terraform init`,
  );
  return run;
}

describe.runIf(hasTools)('the workers of the Terraform example', { timeout: 10 * 60_000 }, () => {
  test('are replaced without any other change of the checkout', () => {
    const run = example('workers = ["w1"]');
    run(0, 'terraform apply');

    const addon = `mkdir cluster/addons\necho '{apiVersion: v1, kind: ConfigMap, metadata: {name: a}}' >cluster/addons/a.yaml`;
    expect(run(0, `${addon}\n./replace-worker.sh w1`).done).toEqual(['delete w1', 'create w1']);
    expect(run(0, 'terraform apply').done).toEqual(['objects']);

    const tainted = run(1, 'terraform taint terraform_data.objects\n./replace-worker.sh w1');
    expect(tainted).toEqual({ output: expect.stringContaining('has pending changes'), done: [] });
    run(0, 'terraform untaint terraform_data.objects');

    const shrunk = run(1, `echo 'workers = ["w2"]' >own.auto.tfvars\n./replace-worker.sh w1`);
    expect(shrunk).toEqual({ output: expect.stringContaining('w1 is not in `workers`'), done: [] });
  });

  test('get another machine for the name of their old Node, from any checkout, unless the new one has joined', () => {
    const run = example('workers = ["w1", "w2"]');
    const nodeOf = (name: string) =>
      new RegExp(`${name} (IP-\\w+)`).exec(run(0, 'terraform output -raw workers').output)?.[1]?.toLowerCase();
    run(0, `echo '${HOSTNAME}' >>machine/main.tf\nterraform apply`);
    const [first, second] = [nodeOf('w1'), nodeOf('w2')];

    expect(run(0, `./replace-worker.sh ${first}`).done).toEqual(['delete w1', 'create w1']);
    expect(run(0, `./replace-worker.sh ${second}.ec2.internal`).done).toEqual(['delete w2', 'create w2']);
    expect(run(0, 'terraform apply').output).toContain('No changes');
    expect(run(0, `${CLONE}\n./replace-worker.sh ${first}`).done).toEqual(['delete w1', 'create w1']);

    const joined = run(1, `echo ${nodeOf('w1')} >../nodes\n./replace-worker.sh ${first}`);
    expect(joined).toEqual({ output: expect.stringContaining('has joined as'), done: [] });
  });

  test('are replaced during a rotation, although the user-data of the control plane is too large then', () => {
    const run = example('workers = ["w1"]\ncontrol_plane_options = ["--provider=aws", "--merge=own.sh"]');
    run(0, "echo '#!/bin/sh' >own.sh; terraform apply");
    // instead of a cluster that is just below the limit
    const grow = 'echo "# $(head -c 3000 /dev/urandom | base64 -w0)" >>own.sh';
    expect(run(1, `${grow}; terraform plan`).output).toContain('more than the limit');

    const rotate = 'bootstrap certs rotate-ca all --dir cluster --next-phase --yes >/dev/null';
    const { output, done } = run(0, `${rotate}; terraform apply -replace 'module.worker["w1"].terraform_data.machine'`);
    expect(done.filter((line) => line !== 'objects')).toEqual(['delete w1', 'create w1']);
    expect(output).toContain('no control-plane machine can be created');

    const bucket = '--set=spec.userData.s3={endpoint: \\"https://127.0.0.1:1\\", bucket: shop}';
    expect(run(1, `terraform plan -var 'control_plane_options=["${bucket}"]'`).output).toContain('Add --url');
  });

  test('get their serving certificates after they have joined', () => {
    const run = example('workers = ["w1"]', 'single --profile hardened');
    const absent = run(1, 'JOIN_SECONDS=0 terraform apply');
    expect(absent.output).toContain('have not joined: w1');
    expect(absent.done).toEqual(['create cp1', 'objects', 'token', 'create w1', 'objects']);

    expect(run(0, 'echo w1 >../nodes\nterraform apply').done).toEqual(['objects']);
    expect(run(0, 'terraform apply').done).toEqual([]);
    const added = run(0, `echo w2 >>../nodes\necho 'workers = ["w1", "w2"]' >own.auto.tfvars\nterraform apply`);
    expect(added.done).toEqual(['create w2', 'objects']);
  });

  test('lose their token only with a warning when certificates expire, and keep it with autoscaling', () => {
    const run = example('workers = []\nautoscaling = true');
    const template = `echo 'output "template" { value = nonsensitive(local.pool[0].nodes[0].base64) }' >own.tf`;
    const created = run(0, `${template}\nterraform apply`);
    expect(created).toEqual({ output: expect.stringContaining('"eA=="'), done: ['create cp1', 'objects', 'token'] });

    const fixed = `DAY=340 terraform apply -var autoscaling=false -var 'workers=["w1"]'`;
    const stopped = run(1, `rm ../token\n${fixed}`);
    expect(stopped.output).toMatch(/Error: .*certificates expire .*token is not extended.* -var renewing=true/);
    expect(stopped.done).toEqual([]);

    const failure = expect.stringMatching(/Error: .*certificates expire/);
    expect(run(1, 'DAY=340 terraform apply')).toEqual({ output: failure, done: ['token'] });
    expect(run(1, 'DAY=341 terraform plan')).toEqual({ output: failure, done: [] });
  });
});
