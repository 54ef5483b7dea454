import { spawnSync } from 'node:child_process';

/** Debian's Python, which can import its cloud-init and YAML library; PATH may contain another one first. */
const PYTHON = '/usr/bin/python3';

/** Runs a Python script; `read()` returns the input and `give(value)` returns the result, both as JSON. */
function python(script: string, input: unknown): unknown {
  const prelude =
    'import json, sys\ndef read(): return json.load(sys.stdin)\ndef give(value): json.dump(value, sys.stdout)\n';
  const ran = spawnSync(PYTHON, ['-c', prelude + script], { input: JSON.stringify(input), maxBuffer: 1 << 28 });
  if (ran.status !== 0) throw new Error(`python3: ${ran.stderr}`);
  return JSON.parse(ran.stdout.toString());
}

/**
 * Parses each document with cloud-init's own YAML reader. Returns JSON with sorted keys, in which 1.0 differs from 1, or an
 * error. The documents are passed as ASCII with escapes, so that nothing is lost.
 */
export function readAsCloudInit(documents: readonly string[]): readonly (string | { readonly error: string })[] {
  return python(
    `
import yaml
def one(text):
  try: return json.dumps(yaml.safe_load(text.encode()), default=repr, sort_keys=True)
  except Exception as error: return {'error': str(error)}
give([one(text) for text in read()])
`,
    documents,
  ) as readonly (string | { readonly error: string })[];
}

/** The data of each document, or its error. Dates are milliseconds, bytes are text, and keys keep their spelling, as in our trees. */
export function readWithPyYaml(documents: readonly string[]) {
  return python(
    `
import calendar, yaml
class Spelled(yaml.SafeLoader):
  def construct_mapping(self, node, deep=False):
    self.flatten_mapping(node)
    return {'null' if key.tag.endswith(':null') else key.value: self.construct_object(value) for key, value in node.value}
def one(text):
  try:
    yaml.safe_load(text)
    data = json.dumps(yaml.load(text, Spelled), default=lambda it: it.decode(errors='replace') if isinstance(it, bytes) else 1000 * calendar.timegm(it.timetuple()))
    return {'value': json.loads(data, parse_constant=lambda _: None)}
  except Exception as error: return {'error': ' '.join(str(error).split())[:80]}
give([one(text) for text in read()])
`,
    documents,
  ) as readonly { readonly value?: unknown; readonly error?: string }[];
}

/** The result of cloud-init's own readers and handlers for user-data: its parts, and the files it writes. */
interface Handled {
  readonly parts: readonly (readonly [type: string, filename: string, content: string])[];
  readonly scripts: Readonly<Record<string, string>>;
  readonly config: Readonly<Record<string, unknown>> | null;
}

export function handled(userData: string): Handled {
  return python(
    `
import os, tempfile, yaml
from types import SimpleNamespace
from cloudinit import handlers, user_data, util
from cloudinit.handlers.cloud_config import CloudConfigPartHandler
from cloudinit.handlers.shell_script import ShellScriptPartHandler
root = tempfile.mkdtemp()
where = lambda name=None: os.path.join(root, name or '')
paths = SimpleNamespace(get_ipath=where, get_ipath_cur=where, cloud_dir=root, get_cpath=where, get_runpath=where)
user_data.util.fetch_ssl_details = lambda paths: {}
message = user_data.UserDataProcessor(paths).process(read().encode())
parts = []
handlers.walk(message, lambda data, name, payload, headers: parts.append((headers['Content-Type'], name, payload, headers)), None)
config, scripts = CloudConfigPartHandler(paths), ShellScriptPartHandler(paths)
config.handle_part(None, '__begin__', None, None, 'once-per-instance', {})
for type, name, payload, headers in parts:
  if type == 'text/cloud-config': config.handle_part(None, type, name, payload, 'once-per-instance', headers)
  if type == 'text/x-shellscript': scripts.handle_part(None, type, name, payload, 'once-per-instance')
config.handle_part(None, '__end__', None, None, 'once-per-instance', {})
made = where('scripts')
found = where('cloud_config')
give({
  'parts': [part[:3] for part in parts],
  'scripts': {name: open(os.path.join(made, name)).read() for name in sorted(os.listdir(made))} if os.path.isdir(made) else {},
  'config': yaml.safe_load(open(found).read()) if os.path.isfile(found) else None,
})
`,
    userData,
  ) as Handled;
}
