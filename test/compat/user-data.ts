import { execFileSync } from 'node:child_process';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { gunzipSync } from 'node:zlib';
import { parse } from 'yaml';
import { type Json, type JsonMap, listAt, textAt } from '../../src/util/json.ts';
import { unpackFiles } from '../../src/util/tar.ts';

/** What a machine gets from its user-data. */
export interface UserData {
  /** By absolute path, with the files of the payload. */
  readonly files: Map<string, { readonly content: Buffer; readonly mode?: string }>;
  /** Everything else, such as commands and units. */
  readonly settings: Record<string, Json>;
}

const HERE = '/etc/bootstrap';

const unzipped = (content: Buffer) => (content[0] === 0x1f && content[1] === 0x8b ? gunzipSync(content) : content);

/** Unpacks the user-data of one node, in the formats of all releases. @param dir also contains the file for `--secrets fetch` */
export async function unpackUserData(dir: string, name: string): Promise<UserData> {
  const data: UserData = { files: new Map(), settings: {} };
  const file = readFileSync(join(dir, name));
  const content = unzipped(name.endsWith('.b64') ? Buffer.from(file.toString(), 'base64') : file);
  if (name.includes('.tar'))
    for (const [path, each] of await unpackFiles(content)) data.files.set(`/${path}`, { content: each });
  else if (name.endsWith('.ign')) addIgnition(data, JSON.parse(content.toString()));
  else addCloudInit(data, content.toString());
  // see `withCompressedScripts`
  const install = data.files.get(`${HERE}/install.sh`)?.content.toString() ?? '';
  for (const [, path, text = ''] of install.matchAll(/^put (\S+) <<\\_EOF\n(.*?)^_EOF$/gms))
    data.files.set(`${HERE}/${path}`, { content: Buffer.from(text), mode: '600' });

  const key = data.files.get(`${HERE}/key`)?.content.toString().trim();
  const upload = readdirSync(dir).find((each) => each.endsWith('.bundle'));
  const decrypt = ['enc', '-d', '-aes-256-cbc', '-pbkdf2', '-md', 'sha256', '-pass', `pass:${key}`, '-in'];
  const payload = upload
    ? execFileSync('openssl', [...decrypt, join(dir, upload)])
    : data.files.get(`${HERE}/payload`)?.content;
  const text = data.files.get(`${HERE}/text`)?.content ?? Buffer.alloc(0);
  if (payload) addPayload(data, Buffer.concat([text, gunzipSync(payload)]));
  const list = data.files.get(`${HERE}/list`);
  if (list) addPayload(data, list.content);
  // like a payload, they only carry the files
  for (const path of data.files.keys())
    if ([`${HERE}/list`, `${HERE}/text`].includes(path) || path.startsWith(`${HERE}/files/`)) data.files.delete(path);
  return data;
}

interface Unit {
  readonly name: string;
  readonly contents?: string;
  readonly dropins?: readonly Unit[];
}

function addIgnition(data: UserData, config: JsonMap): void {
  const contentOf = (source: string) => {
    const [, head = '', body = ''] = /^([^,]*),(.*)$/s.exec(source) ?? [];
    return unzipped(head.endsWith('base64') ? Buffer.from(body, 'base64') : Buffer.from(decodeURIComponent(body)));
  };
  const inner = textAt(config, 'ignition', 'config', 'replace', 'source');
  const whole = inner ? JSON.parse(contentOf(inner).toString()) : config;
  const { files, directories, ...storage } = whole.storage;
  for (const { path, mode, contents } of files)
    data.files.set(path, { content: contentOf(contents.source), mode: mode.toString(8) });
  for (const { path, mode } of directories) data.settings[`directory[${path}]`] = mode.toString(8);
  const units = whole.systemd.units.map(({ contents, dropins = [], ...unit }: Unit) => {
    const add = (path: string, text: string) =>
      data.files.set(`/etc/systemd/system/${path}`, { content: Buffer.from(text) });
    if (contents) add(unit.name, contents);
    for (const each of dropins) add(`${unit.name}.d/${each.name}`, each.contents ?? '');
    return unit;
  });
  Object.assign(data.settings, { ...whole, storage, systemd: { units } });
}

/** Joins the lists of all cloud-configs, like cloud-init. */
function addCloudInit(data: UserData, text: string): void {
  const [, boundary] = /^Content-Type: multipart.*boundary="(.*)"/m.exec(text) ?? [];
  for (const part of boundary ? text.split(`\n--${boundary}`).slice(1, -1) : [`\n\n${text}`]) {
    const [, head = '', encoded = ''] = /^(.*?)\n\n(.*)$/s.exec(part) ?? [];
    const body = head.includes('Encoding: base64') ? Buffer.from(encoded, 'base64').toString() : encoded;
    if (!body.startsWith('#cloud-config')) {
      data.settings[`script[${/filename="(.*)"/.exec(head)?.[1]}]`] = body;
      continue;
    }
    const { write_files: files = [], ...rest } = parse(body, { version: '1.1' });
    for (const { path, permissions = '0644', encoding = '', content } of files) {
      const bytes = Buffer.from(content, encoding.includes('64') ? 'base64' : 'utf8');
      data.files.set(path, {
        content: encoding.includes('gz') ? gunzipSync(bytes) : bytes,
        mode: permissions.replace(/^0/, ''),
      });
    }
    for (const [key, value] of Object.entries<Json>(rest))
      data.settings[key] = Array.isArray(value)
        ? [...listAt(data.settings, key), ...value.map((command) => [command].flat().join(' '))]
        : value;
  }
}

/** See `packPayload`, and `unpack` in templates/user-data/install.sh. */
function addPayload({ files, settings }: UserData, payload: Buffer): void {
  const listEnd = payload.indexOf('\nend\n') + '\nend\n'.length;
  let file = { content: Buffer.alloc(0), mode: '' };
  let parts = '';
  // 0.8.0 has all segments in one stream
  const text = { offset: listEnd };
  const streams = { der: text, keys: text };
  for (const line of payload.subarray(0, listEnd).toString().trimEnd().split('\n').slice(0, -1)) {
    const [kind, one = '', two = '', three = '', path = ''] = line.split('\t');
    if (kind === 'der' || kind === 'keys') streams[kind] = { offset: payload.length - Number(one) };
    else if (kind === 'd') settings[`directory[${three}]`] = `${one} ${two}`;
    else if (kind === 'f') {
      file = {
        content: Buffer.from(files.get(`${HERE}/files${path}`)?.content ?? ''),
        mode: two === 'root:root' ? one : `${one} ${two}`,
      };
      files.set(path, file);
    } else {
      const stream = kind === 'text' ? text : streams[kind === 'key' ? 'keys' : 'der'];
      const bytes = payload.subarray(stream.offset, stream.offset + Number(one));
      stream.offset += bytes.length;
      const pem = `-----BEGIN ${two}-----\n${bytes.toString('base64').replaceAll(/.{1,64}/g, '$&\n')}-----END ${two}-----\n`;
      if (kind === 'part') {
        parts += pem;
        continue;
      }
      const restored = kind === 'text' ? bytes : Buffer.from(kind === 'data' ? btoa(parts + pem) : pem);
      parts = '';
      file.content = Buffer.concat([file.content, restored]);
    }
  }
}
