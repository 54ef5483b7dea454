import { existsSync } from 'node:fs';
import { withImages, withPins, withSpec } from '../../config/edit/edit-lists.ts';
import { FORMATS } from '../../config/schema/formats.ts';
import { unconfirmedImages } from '../../config/sections/registries.ts';
import { allAddons } from '../../directory/load/addons.ts';
import { loadChecked } from '../../directory/load/check-cluster.ts';
import { fullImageName, imagesIn } from '../../kubernetes/api/manifest.ts';
import { PATHS } from '../../kubernetes/api/objects.ts';
import { isImageReference } from '../../kubernetes/values/image-references.ts';
import { openOfflineBundle } from '../../offline/bundle.ts';
import { loginFile } from '../../pki/secrets/logins.ts';
import { usedImages } from '../../render/images.ts';
import { openApiSession } from '../../session/session.ts';
import { suggest } from '../../util/advice.ts';
import { BootstrapError } from '../../util/errors.ts';
import type { Json } from '../../util/json.ts';
import { count, groupByKey, listed } from '../../util/text.ts';
import { copyImages, planMirror } from '../../workflows/offline/mirror-images.ts';
import { pinImages } from '../../workflows/offline/pin-images.ts';
import { loadVersions } from '../../workflows/upgrade/pins.ts';
import { upgradePathTo } from '../../workflows/upgrade/upgrade.ts';
import type { CommonOptions, OptionsOf } from '../command-parts.ts';
import type {
  IMAGES_COLLECT_OPTIONS,
  IMAGES_LOGIN_OPTIONS,
  IMAGES_MIRROR_OPTIONS,
  IMAGES_PIN_OPTIONS,
} from '../definitions/create.ts';
import { processIo } from '../io.ts';
import { storeLogin } from '../login.ts';
import { reportDiagnostics } from '../output/format.ts';
import { changeFile } from '../rollout/change-file.ts';
import { withRun } from '../run.ts';
import { unlockAddons } from '../unlock.ts';
import { openCluster, workspaceFor } from '../workspace.ts';

/**
 * Options for the commands that only edit the cluster file. A *pin* is the digest of an image in `spec.images`. These commands
 * must work while a pin is missing, before `images pin` has added it.
 */
const ONLY_EDITS = { apply: false, allowsMissingPins: true } as const;

/** `images list`: prints one image per line, for scripts that copy them. */
export async function listImages(options: CommonOptions): Promise<number> {
  const io = processIo(options);
  const workspace = workspaceFor(options);
  const config = await loadChecked(workspace, options, undefined, 'keep');
  const { cluster, context, warnings } = config;
  await unlockAddons(io, workspace);
  reportDiagnostics(warnings, io);

  const usesByImage = groupByKey(
    usedImages(cluster, context, await allAddons(config)).map((each) => [each.image, each]),
  );
  const images = [...usesByImage.keys()].sort();
  const bundle = cluster.bundle && existsSync(cluster.bundle.file) ? openOfflineBundle(cluster.bundle.file) : undefined;
  const guessed = images.filter((image) => usesByImage.get(image)?.every(({ isGuessed }) => isGuessed));

  const data = images.map((image) => {
    const digest = image.split('@')[1] ?? bundle?.images.get(fullImageName(image));
    const usedBy = [...new Set(usesByImage.get(image)?.map((use) => use.usedBy))];
    return {
      image,
      ...(digest !== undefined && { digest }),
      usedBy,
      ...(guessed.includes(image) && { guessed: true }),
    };
  });

  io.result(data, () => images);
  if (guessed.length && !io.isData)
    io.note(
      ['guessed from arguments, environment variables, custom resources and ConfigMaps:', ...guessed].join('\n  '),
    );
  return 0;
}

/** `images collect`: adds the images of a running cluster that `images list` lacks to `spec.extraImages`. */
export async function collectImages(options: OptionsOf<typeof IMAGES_COLLECT_OPTIONS>): Promise<number> {
  const opened = await openCluster(options, 'keep');
  const { io, config, cluster } = opened;
  const pods = await withRun(io, { command: 'bootstrap images collect' }, async (run) => {
    await using session = await openApiSession(run, opened);
    const { api } = session;
    return await api.list(PATHS.pods.all, { signal: run.signal });
  });

  const known = new Set(
    usedImages(cluster, config.context, await allAddons(config)).map(({ image }) => fullImageName(image)),
  );
  // skip static pods: their images come from the cluster file, which may already name a newer version
  const nonStatic = pods.filter(({ metadata }) => !metadata?.annotations?.['kubernetes.io/config.mirror']);
  const running = new Set(nonStatic.flatMap((pod) => imagesIn(pod as Json).map(fullImageName)));
  const images = [...running].filter((image) => !known.has(image) && isImageReference(image)).sort();

  return changeFile({ ...options, ...ONLY_EDITS }, 'images collect', ({ current }) => ({
    summary: images.length ? `${count(images.length, 'image')} added to spec.extraImages` : 'no image is missing',
    data: { images },
    text: withImages(current, cluster.extraImages, images),
    nodes: undefined,
    next: 'bootstrap images list',
  }));
}

/** `images mirror`: copies the images to a registry, then sets `spec.imageRepository` in the cluster file. */
export function mirrorImages(options: OptionsOf<typeof IMAGES_MIRROR_OPTIONS>, registry = ''): Promise<number> {
  const io = processIo(options);
  return changeFile({ ...options, ...ONLY_EDITS }, 'images mirror', async ({ current, workspace, cluster }) => {
    await unlockAddons(io, workspace);
    const { copies: planned, registryMirrors, kept, pins } = await planMirror(workspace, options, cluster, registry);
    const command = 'bootstrap images mirror';
    const copies = options.dryRun ? planned : await withRun(io, { command }, (run) => copyImages(run, planned));

    if (kept.length) io.note(`not copied: the images of ${listed(kept)}, which you pull from your own mirror`);
    io.note(
      `On machines that already have containerd, run ${suggest('bootstrap preflight --fix')}: it makes containerd use this registry.`,
    );

    // The registry now has the third-party images too. `spec.thirdPartyImages: mirrored` records that, and ends the warning.
    const thirdPartyImages = unconfirmedImages(cluster.spec).length ? 'mirrored' : undefined;
    const images = count(copies.length, 'image');
    const text = withPins(current, cluster, pins);
    return {
      summary: options.dryRun ? `would copy ${images} to ${registry}` : `${images} copied to ${registry}`,
      data: { images: copies.map(({ from, to }) => ({ from, to })) },
      text: withSpec({ ...current, text }, { imageRepository: registry, thirdPartyImages, registryMirrors }),
      nodes: undefined,
    };
  });
}

/** `images pin`: writes the digests of our images to `spec.images`. */
export function pin(options: OptionsOf<typeof IMAGES_PIN_OPTIONS>): Promise<number> {
  const io = processIo(options);
  return changeFile({ ...options, ...ONLY_EDITS }, 'images pin', async ({ current, workspace, cluster }) => {
    const { version, upgradedFrom } = cluster;
    const upgradePath = options.to === undefined ? [] : upgradePathTo(cluster, options.to);
    // during an unfinished upgrade, `upgrade --undo` and `upgrade --finish` need the images of its two versions
    const ofOpenUpgrade = upgradedFrom ? [upgradedFrom.text, version.text] : [];
    const versions = [
      await loadChecked(workspace, options, undefined, 'keep'),
      ...(await loadVersions(workspace, options, [...ofOpenUpgrade, ...upgradePath])),
    ];

    const request = { cluster, versions, update: options.update === true };
    const { pins, images } = await withRun(io, { command: 'bootstrap images pin' }, (run) => pinImages(run, request));

    const changed = images.filter((each) => each.changed);
    const counted = count(changed.length, 'image');
    const summary = options.dryRun ? `would pin ${counted}` : `${counted} pinned in spec.images`;
    return {
      summary: changed.length ? summary : `all ${count(images.length, 'image')} are already pinned`,
      data: { images },
      text: withPins(current, cluster, pins),
      nodes: undefined,
      ...(upgradePath.length && { next: `bootstrap upgrade --to ${upgradePath.at(-1)}` }),
    };
  });
}

/** `images login`: stores a login for registries. */
export function login(options: OptionsOf<typeof IMAGES_LOGIN_OPTIONS>, name = ''): Promise<number> {
  const nameProblem = FORMATS['login-name']?.(name);
  if (nameProblem) throw new BootstrapError('usage', `the argument ${nameProblem}`);
  const userProblem = FORMATS['login-user']?.(options.username);
  if (userProblem) throw new BootstrapError('usage', `--username ${userProblem}`);

  const entry = { file: loginFile(name), name, user: options.username, secret: 'password' };
  return storeLogin(options, 'images login', entry, 'name it in spec.registries (credentials)');
}
