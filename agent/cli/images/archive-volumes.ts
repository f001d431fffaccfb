import { execFile } from "node:child_process";

import { tryParseJson } from "#shared/lib/json.ts";
import { volumesIn, type ImageConfig, type ImageManifest } from "./pull-image.ts";

const READ_TIMEOUT_MS = 600_000;
/** An OCI layout's index may name another index, and that one the image's manifest. */
const INDEXES_MAX = 2;

/** Returns the `VOLUME`s of an archive from `docker save`, or of an OCI layout. Any other file has none. */
export async function volumesOfArchive(path: string): Promise<readonly string[]> {
  const read = <T>(name: string): Promise<T | undefined> =>
    new Promise((resolve) => {
      // tar always misses one of the two spellings, so its exit code says nothing.
      const args = ["-xOf", path, "--", name, `./${name}`];
      execFile("tar", args, { timeout: READ_TIMEOUT_MS }, (_error, text) =>
        resolve((tryParseJson(text) ?? undefined) as T | undefined),
      );
    });
  const blob = <T>(digest: unknown) => read<T>(`blobs/${String(digest).replace(":", "/")}`);
  const saved = (await read<readonly { readonly Config?: unknown }[]>("manifest.json"))?.[0]?.Config;
  if (typeof saved === "string") return volumesIn(await read<ImageConfig>(saved));
  let manifest = await read<ImageManifest>("index.json");
  for (let depth = 0; depth < INDEXES_MAX && manifest?.manifests?.[0]; depth += 1)
    manifest = await blob<ImageManifest>(manifest.manifests[0].digest);
  return manifest?.config ? volumesIn(await blob<ImageConfig>(manifest.config.digest)) : [];
}
