import { execFile } from "node:child_process";
import { createHash } from "node:crypto";
import { existsSync } from "node:fs";
import { mkdir, open, readFile, rm, writeFile } from "node:fs/promises";
import { join, resolve } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import { CliError } from "#agent/cli/client/api-client.ts";
import { withProgress } from "#agent/cli/output/progress-line.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import { IMAGE_REFERENCE } from "#shared/contract/images-and-secrets.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";
import { tryParseJson } from "#shared/lib/json.ts";

// The CLI pulls a container image once, with the user's own registry logins. Hosts then copy it from each other.

const run = promisify(execFile);
const PULL_TIMEOUT_MS = 7_200_000;
/** As with Docker, a registry on this machine needs no TLS. */
const LOOPBACK_REGISTRY = /^docker:\/\/(?:localhost|127(?:\.\d+){3}|\[::1\])[:/]/;
/** How skopeo reports the status 429. It retries some requests by itself, but only briefly. */
const RATE_LIMITED = /too ?many ?requests|(?:status|code)\D{0,20}\b429\b/i;
const RETRIES_MAX = 6;
const RETRY_MS = { first: 1000, max: 30_000 };
const DAEMON = "docker-daemon:";
/** With one version of skopeo, the same image always gives the same archive. */
const REPRODUCIBLE = "--sort=name --mtime=@0 --owner=0 --group=0 --numeric-owner --mode=a=rX --format=gnu";

// The parts of the OCI Image Format Specification that are read here. Docker's formats have them too.
interface Descriptor {
  readonly digest: string;
  readonly size: number;
  readonly platform?: { readonly os: string; readonly architecture: string };
}
export interface ImageManifest {
  readonly manifests?: readonly Descriptor[];
  readonly config?: Descriptor;
  readonly layers?: readonly Descriptor[];
}
export interface ImageConfig {
  readonly architecture?: string;
  readonly config?: {
    readonly Volumes?: Readonly<Record<string, unknown>> | null;
    readonly Healthcheck?: unknown;
  } | null;
}

export const volumesIn = (settings?: ImageConfig): string[] =>
  Object.keys(settings?.config?.Volumes ?? {}).toSorted();

export interface PinnedImage {
  /** A reference that names the image by its digest, if its source allows that. */
  readonly reference: string;
  /** The image's name and tag, and then `@` and its digest. */
  readonly name: string;
  readonly digest: string;
  readonly manifest: ImageManifest;
  /** Which image is taken from an index of several. The default is this machine's. */
  readonly architecture: string | undefined;
}

export interface PulledLayers {
  readonly manifest: string;
  /** The checksums of the configuration and the layers. */
  readonly blobs: readonly string[];
  /** The paths of the manifest and the blobs, by checksum. It lacks the layers that were skipped. */
  readonly paths: ReadonlyMap<string, string>;
  readonly architecture: string;
  readonly volumes: readonly string[];
}

/** Returns skopeo's reference to what a user named, or null if that is not a container image's source. */
export function referenceOf(text: string, directory: string): string | null {
  const path = resolve(directory, text);
  if (existsSync(join(path, "oci-layout"))) return `oci:${path}`;
  if (text.startsWith("oci:")) return `oci:${resolve(directory, text.slice("oci:".length))}`;
  return IMAGE_REFERENCE.test(text) ? text : null;
}

/** Finds the digest that a reference stands for now. From a registry, this downloads only the image's manifest. */
export async function pinImage(
  given: string,
  directory: string,
  architecture?: string,
): Promise<PinnedImage> {
  const [tagged = given, pin] = given.split(/@(?=sha256:\w+$)/);
  // skopeo refuses a tag beside a digest.
  const byDigest = (digest: string): string => `${tagged.replace(/:[\w.-]+$/, "")}@${digest}`;
  const isRemote = given.startsWith("docker://");
  let source = isRemote && pin !== undefined ? byDigest(pin) : given;
  if (given.startsWith(DAEMON)) source = await saveFromDocker(given, directory);
  const raw = await skopeo(["inspect", "--raw"], source);
  const digest = `sha256:${createHash("sha256").update(raw).digest("hex")}`;
  const name = `${/[\w.:-]{0,120}$/.exec(tagged)?.[0]}@${digest}`;
  const manifest = JSON.parse(String(raw)) as ImageManifest;
  return { reference: isRemote ? byDigest(digest) : source, name, digest, manifest, architecture };
}

/** Debian's skopeo speaks a version of Docker's API that current daemons refuse, so Docker's own client asks. */
async function saveFromDocker(reference: string, directory: string): Promise<string> {
  const archive = join(directory, "saved.tar");
  const args = ["save", "--output", archive, "--", reference.slice(DAEMON.length)];
  await run("docker", args, { timeout: PULL_TIMEOUT_MS }).catch((error: unknown) => {
    const { stderr } = error as { readonly stderr: string };
    const reason = errorCode(error) === "ENOENT" ? "the docker command is not installed" : stderr.trim();
    throw new CliError(`${reference} cannot be pulled: ${reason}`);
  });
  return `docker-archive:${archive}`;
}

/**
 * Writes an image's files into `directory`. A layer for which `isStored` holds is not downloaded. `known` is the checksum
 * of the manifest that an earlier pull has stored.
 */
export async function pullLayers(
  image: PinnedImage,
  directory: string,
  isStored: (checksum: string) => Promise<boolean>,
  known?: string,
): Promise<PulledLayers> {
  const layout = join(directory, "layout");
  const pathOf = (checksum: string): string => join(layout, "blobs", "sha256", checksum);
  const read = async <T>(path: string): Promise<T> => JSON.parse(await readFile(path, "utf8")) as T;
  const skipped = new Set<string>();
  await mkdir(pathOf(""), { recursive: true });
  for (const layer of await sourceLayersOf(image)) {
    if (!(await isStored(checksumOf(layer)))) continue;
    // skopeo takes any file of the right name for the layer.
    await using placeholder = await open(pathOf(checksumOf(layer)), "w");
    await placeholder.truncate(layer.size);
    skipped.add(checksumOf(layer));
  }
  await copyTo(image, layout);
  const { manifests: [entry] = [] } = await read<ImageManifest>(join(layout, "index.json"));
  const copied = checksumOf(entry);
  const manifest = copied === known ? copied : await withHealthcheck(image, copied, pathOf);
  const { config, layers = [] } = await read<ImageManifest>(pathOf(manifest));
  const settings = await read<ImageConfig>(pathOf(checksumOf(config)));
  const blobs = [...new Set([config, ...layers].map(checksumOf))];
  return {
    manifest,
    blobs,
    paths: new Map([manifest, ...blobs].filter((one) => !skipped.has(one)).map((one) => [one, pathOf(one)])),
    architecture: settings.architecture ?? "",
    volumes: volumesIn(settings),
  };
}

/** skopeo drops `Healthcheck` when it converts an image from Docker's format. Returns a manifest that has it again. */
async function withHealthcheck(
  image: PinnedImage,
  checksum: string,
  pathOf: (checksum: string) => string,
): Promise<string> {
  const manifest = JSON.parse(await readFile(pathOf(checksum), "utf8")) as ImageManifest;
  const settings = JSON.parse(await readFile(pathOf(checksumOf(manifest.config)), "utf8")) as ImageConfig;
  const raw = await skopeo([...platformOf(image), "inspect", "--raw", "--config"], image.reference);
  const { Healthcheck } = (tryParseJson(String(raw)) as ImageConfig | undefined)?.config ?? {};
  if (!Healthcheck || settings.config?.Healthcheck) return checksum;
  const store = async (value: object): Promise<Descriptor> => {
    const data = Buffer.from(JSON.stringify(value));
    const hash = createHash("sha256").update(data).digest("hex");
    await writeFile(pathOf(hash), data);
    return { digest: `sha256:${hash}`, size: data.length };
  };
  const config = await store({ ...settings, config: { ...settings.config, Healthcheck } });
  return checksumOf(await store({ ...manifest, config: { ...manifest.config, ...config } }));
}

const platformOf = ({ architecture }: PinnedImage): readonly string[] =>
  architecture === undefined ? [] : ["--override-arch", architecture];

async function sourceLayersOf({ reference, digest, manifest, architecture }: PinnedImage) {
  const chosen = manifest.manifests?.find(
    ({ platform }) => platform?.os === "linux" && platform.architecture === architecture,
  );
  if (chosen === undefined || !reference.endsWith(digest)) return manifest.layers ?? [];
  const raw = await skopeo(["inspect", "--raw"], `${reference.slice(0, -digest.length)}${chosen.digest}`);
  return (JSON.parse(String(raw)) as ImageManifest).layers ?? [];
}

function checksumOf(descriptor: Descriptor | undefined): string {
  const [, checksum] = /^sha256:([\da-f]{64})$/.exec(descriptor?.digest ?? "") ?? [];
  if (checksum === undefined) throw new CliError("the image has a part without a SHA-256 digest");
  return checksum;
}

/** Writes an image into `directory` as one OCI archive, for a version that the registry stores in that form. Returns its path. */
export async function pullArchive(image: PinnedImage, directory: string): Promise<string> {
  const [layout, archive] = [join(directory, "layout"), join(directory, `${image.name}.tar`)];
  await copyTo(image, layout);
  await run("tar", [
    "--create",
    ...REPRODUCIBLE.split(" "),
    "--force-local",
    "-f",
    archive,
    "-C",
    layout,
    ".",
  ]);
  await rm(layout, { recursive: true });
  return archive;
}

async function copyTo(image: PinnedImage, layout: string): Promise<void> {
  const { reference, name } = image;
  await withProgress((report) => {
    report(`pulling ${name.replace(/@.*/, "")}`);
    return skopeo([...platformOf(image), "copy", "--quiet"], reference, `oci:${layout}`);
  });
}

async function skopeo(command: readonly string[], source: string, ...rest: string[]): Promise<Buffer> {
  const insecure = command.includes("copy") ? "--src-tls-verify=false" : "--tls-verify=false";
  const options = [...command, ...(LOOPBACK_REGISTRY.test(source) ? [insecure] : [])];
  const args = [
    "--command-timeout",
    `${PULL_TIMEOUT_MS}ms`,
    "--override-os",
    "linux",
    ...options,
    source,
    ...rest,
  ];
  const name = source.replace(/@sha256:\w+$/, "");
  for (let retry = 0; ; retry += 1) {
    const result = await run("skopeo", args, { encoding: "buffer" }).catch(failureOf);
    if (typeof result !== "string") return result.stdout;
    const isLimited = RATE_LIMITED.test(result);
    if (!isLimited || retry === RETRIES_MAX) {
      const needsLogin = isLimited || /unauthorized|denied/i.test(result);
      const hint = needsLogin ? "; log in with `skopeo login` or `docker login`" : "";
      throw new CliError(`${name} cannot be pulled: ${result}${hint}`);
    }
    const waitMs = backoffMs(retry, RETRY_MS.first, RETRY_MS.max);
    printError(`note: the registry of ${name} limits requests; trying again in ${waitMs / 1000} s`);
    await sleep(waitMs);
  }
}

/** Returns why skopeo has failed. */
function failureOf(error: unknown): string {
  if (errorCode(error) === "ENOENT")
    throw new CliError("container images are pulled with skopeo; run `apt-get install skopeo`");
  const output = String((error as { readonly stderr: Buffer }).stderr).trim();
  return /level=fatal msg="(.*)"/.exec(output)?.[1]?.replaceAll(String.raw`\"`, '"') ?? output;
}
