/** A small client for S3-compatible buckets, in which backups are stored. */

import { hash } from 'node:crypto';
import { once } from 'node:events';
import { Agent as HttpAgent, type IncomingMessage, request as requestHttp } from 'node:http';
import { Agent as HttpsAgent, request as requestHttps } from 'node:https';
import { text } from 'node:stream/consumers';
import aws4 from 'aws4';
import { bypassesProxy } from '../kubernetes/values/no-proxy.ts';
import { BootstrapError, errorText } from '../util/errors.ts';
import { logAction } from '../util/log.ts';
import type { SecretText } from '../util/secret.ts';
import { oneLine } from '../util/text.ts';
import { scaled } from '../util/timeouts.ts';

export interface Bucket {
  /** The URL of the bucket, without a final `/`. */
  readonly url: string;
  readonly region: string;
  /** PEM; undefined for the CAs of this machine. */
  readonly ca: string | undefined;
  readonly accessKeyId: string;
  readonly secretAccessKey: SecretText;
  readonly sessionToken: string | undefined;
  readonly signal: AbortSignal;
}

/**
 * All objects whose keys begin with the prefix.
 * @throws BootstrapError, like all requests here
 */
export async function listObjects(bucket: Bucket, prefix: string) {
  const objects: { readonly key: string; readonly bytes: number; readonly modified: number }[] = [];
  let continuationToken = '';
  do {
    const pageParameter = continuationToken ? `&continuation-token=${encodeURIComponent(continuationToken)}` : '';
    const xml = await send(bucket, 'GET', `?list-type=2&prefix=${encodeURIComponent(prefix)}${pageParameter}`, text);
    if (!xml.includes('<ListBucketResult'))
      throw new BootstrapError('failed', `${bucket.url} does not respond like an S3 bucket`);

    for (const entry of xml.split('<Contents>').slice(1))
      objects.push({
        key: field(entry, 'Key'),
        bytes: Number(field(entry, 'Size')),
        modified: Date.parse(field(entry, 'LastModified')),
      });
    continuationToken = field(xml, 'NextContinuationToken');
  } while (continuationToken);
  return objects;
}

export const readS3Object = <T>(bucket: Bucket, key: string, read: (body: AsyncIterable<Buffer>) => Promise<T>) =>
  send(bucket, 'GET', key, read);

export const putS3Object = (bucket: Bucket, key: string, body: Buffer): Promise<unknown> =>
  send(bucket, 'PUT', key, text, body);

/** @returns whether the bucket keeps the object as a noncurrent version */
export const deleteS3Object = (bucket: Bucket, key: string): Promise<boolean> =>
  send(bucket, 'DELETE', key, async (response) => {
    await text(response);
    return response.headers['x-amz-delete-marker'] === 'true';
  });

/** A URL with which any client can download the object at `address`, for `seconds` after `now`. */
export function signUrl(bucket: Bucket, address: string, now: Date, seconds: number): string {
  const { origin, host, pathname } = new URL(address);
  const query = `X-Amz-Expires=${seconds}&X-Amz-Date=${now.toISOString().replace(/[:-]|\.\d+/g, '')}`;
  const request = { service: 's3', region: bucket.region, host, path: `${pathname}?${query}`, signQuery: true };
  return origin + aws4.sign(request, credentialsOf(bucket)).path;
}

const credentialsOf = ({ accessKeyId, secretAccessKey, sessionToken }: Bucket) => ({
  accessKeyId,
  secretAccessKey: secretAccessKey.reveal(),
  ...(sessionToken && { sessionToken }),
});

/** Timeout in seconds without any data. */
const IDLE_SECONDS = 30;

async function send<T>(
  bucket: Bucket,
  method: string,
  path: string,
  read: (response: IncomingMessage) => Promise<T>,
  body?: Buffer,
) {
  const { region, ca, signal } = bucket;
  const url = new URL(`${bucket.url}/${path}`);
  // buckets with Object Lock require the MD5
  const content = body && { body, headers: { 'Content-MD5': hash('md5', body, 'base64') } };
  const { headers } = aws4.sign(
    { service: 's3', region, method, host: url.host, path: url.pathname + url.search, ...content },
    credentialsOf(bucket),
  );

  const proxy = proxyFor(url);
  const exchange = async () => {
    const options = { method, headers, ca, allowPartialTrustChain: true, signal, timeout: scaled(IDLE_SECONDS) * 1000 };
    const request = url.protocol === 'https:' ? requestHttps : requestHttp;
    const sent = request(url, { ...options, agent: proxy?.agent });
    // the empty listener prevents an unhandled 'error' event; the error is thrown where the response or its body is awaited
    sent.on('error', () => undefined).on('timeout', () => sent.destroy(new Error('no response')));

    const [response] = (await once(sent.end(body), 'response')) as [IncomingMessage];
    const { statusCode: status = 0 } = response;
    if (status < 300) return read(response);
    throw responseError(method, url, status, await text(response));
  };

  return logAction(`${method} ${url.href}`, exchange, () => 'done').catch((cause: unknown) => {
    signal.throwIfAborted();
    if (cause instanceof BootstrapError) throw cause;
    const hint = 'check the endpoint. Its CA is in the field s3.caFile, or without a cluster file in AWS_CA_BUNDLE';
    const ofProxy = proxy ? `. To connect without the proxy in ${proxy.variable}, add ${url.hostname} to NO_PROXY` : '';
    throw new BootstrapError('unreachable', `${bucket.url}: ${errorText(cause)}`, { cause, hint: hint + ofProxy });
  });
}

/**
 * The proxy that the environment sets for this URL. NO_PROXY is read as by Go programs, because Node.js knows no CIDRs in it.
 * @throws BootstrapError `usage` if the variable is not the URL of an HTTP proxy
 */
function proxyFor(url: URL): { readonly variable: string; readonly agent: HttpAgent } | undefined {
  const { env } = process;
  const isHttps = url.protocol === 'https:';
  const name = isHttps ? 'HTTPS_PROXY' : 'HTTP_PROXY';
  const variable = [name, name.toLowerCase()].find((each) => env[each]);
  // a URL has brackets around an IPv6 address
  const host = url.hostname.replace(/^\[|\]$/g, '');
  if (!variable || bypassesProxy(host, env['NO_PROXY'] || env['no_proxy'] || '')) return undefined;

  const value = env[variable] ?? '';
  const proxy = URL.parse(value.includes('://') ? value : `http://${value}`);
  if (!proxy || !['http:', 'https:'].includes(proxy.protocol)) {
    // without the value, which can contain a password
    const hint = `set it to http://HOST:PORT, or add ${host} to NO_PROXY`;
    throw new BootstrapError('usage', `${variable} is not the URL of an HTTP proxy`, { hint });
  }

  const Agent = isHttps ? HttpsAgent : HttpAgent;
  return { variable, agent: new Agent({ proxyEnv: { [name]: proxy.href } }) };
}

function responseError(method: string, url: URL, status: number, xml: string): BootstrapError {
  const why = oneLine(`HTTP ${status} ${field(xml, 'Code')}: ${field(xml, 'Message')}`);
  const message = `${method} ${url.origin}${url.pathname}: ${why}`;
  if (status !== 403) return new BootstrapError('failed', message);

  const hint = 'set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to a key with this permission';
  // a mistyped key and a wrong clock have other codes
  const isDenied = ['', 'AccessDenied'].includes(field(xml, 'Code'));
  return isDenied ? new BucketDenied('failed', message, { hint }) : new BootstrapError('failed', message, { hint });
}

/** No access key with the permission for a request is available. */
export class BucketDenied extends BootstrapError {}

/** The text of the first XML element with this name; '' if there is none. */
const field = (xml: string, name: string): string =>
  new RegExp(`<${name}>([^<]*)<`).exec(xml)?.[1]?.replaceAll('&amp;', '&') ?? '';
