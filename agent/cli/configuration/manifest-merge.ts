import { dirname } from "node:path";
import { isDeepStrictEqual } from "node:util";

import { CliError } from "#agent/cli/client/api-client.ts";
import { printError } from "#agent/cli/output/terminal-output.ts";
import type { DocumentPath, Schema } from "#shared/contract/check-document.ts";
import { Manifest } from "#shared/contract/manifest.ts";
import { isRecord } from "#shared/lib/json.ts";

import { readManifest, type ManifestFile } from "./manifest-file.ts";

/** Longer than the name of any setting. */
const NAME_CHARS_MAX = 128;

type Values = Readonly<Record<string, unknown>>;
type Locate = ManifestFile["locate"];

export interface MergedManifest extends Pick<ManifestFile, "manifest" | "locate"> {
  /** Returns the directory of the file that gave the value at a path. */
  readonly directoryOf: (path: DocumentPath) => string;
}

/** Reads manifests and merges each into the earlier ones. Notes each value that is overridden. Rejects with `CliError`. */
export async function readManifests(paths: readonly string[]): Promise<MergedManifest> {
  const files: ManifestFile[] = [];
  for (const path of paths) files.push(await readManifest(path));
  const sourceOf = (path: DocumentPath): ManifestFile =>
    files.findLast(({ manifest }) => path.reduce<unknown>(childOf, manifest) !== undefined) ??
    sourceOf(path.slice(0, -1));
  return {
    manifest: files.reduce(
      (all, { manifest, locate }) => mergeMaps(locate, Manifest as object, [], all, manifest),
      {},
    ),
    locate: (problem) => sourceOf(problem.path).locate(problem),
    directoryOf: (path) => dirname(sourceOf(path).name),
  };
}

const childOf = (map: unknown, key: string): unknown =>
  isRecord(map) && Object.hasOwn(map, key) ? map[key] : undefined;

function merge(
  locate: Locate,
  schema: Schema,
  path: DocumentPath,
  earlier: unknown,
  later: unknown,
): unknown {
  if (earlier === undefined || isDeepStrictEqual(earlier, later)) return later;
  const [section, , field] = path;
  if (section === "exported_from")
    throw new CliError(locate({ path, rule: "an earlier file was exported from another cluster" }));
  // A map with required fields, or one of several forms, is a single value.
  if (isRecord(earlier) && isRecord(later) && schema.type === "object" && schema.required === undefined)
    return path.length !== 2 && path.at(-1) === "settings"
      ? mergeSettings(locate, path, earlier, later)
      : mergeMaps(locate, schema, path, earlier, later);
  if ((field === "disks" || field === "nics") && Array.isArray(earlier) && Array.isArray(later)) {
    const names = new Set(later.map((device) => childOf(device, "name")));
    const isListed = (device: unknown): boolean =>
      childOf(device, "name") === undefined || names.has(childOf(device, "name"));
    if (later.length < earlier.length || !earlier.every(isListed))
      throw new CliError(
        locate({ path, rule: "replaces the list of an earlier file, so it must repeat all its entries" }),
      );
  }
  printError(`note: ${locate({ path, rule: "overrides an earlier file" })}`);
  return later;
}

function mergeMaps(
  locate: Locate,
  schema: Schema,
  path: DocumentPath,
  earlier: Values,
  later: Values,
): Values {
  const [entry = {}] = Object.values(schema.patternProperties ?? {});
  const merged = Object.entries(later).map(
    ([key, value]) =>
      [
        key,
        merge(locate, schema.properties?.[key] ?? entry, [...path, key], childOf(earlier, key), value),
      ] as const,
  );
  return { ...earlier, ...Object.fromEntries(merged) };
}

/** One file may write `log.level`, and another `log: {level}`. Each setting keeps the spelling of the file that wins. */
function mergeSettings(locate: Locate, path: DocumentPath, earlier: Values, later: Values): Values {
  const settings = new Map<string, { keys: DocumentPath; value: unknown }>();
  for (const [key, given] of [...Object.entries(earlier), ...Object.entries(later)])
    for (const [name, value] of isRecord(given) ? Object.entries(given) : [[undefined, given] as const]) {
      const keys = name === undefined ? [key] : [key, name];
      const id = keys.map((part) => part.slice(0, NAME_CHARS_MAX)).join(".");
      if (value !== null)
        settings.set(id, {
          keys,
          value: merge(locate, {}, [...path, ...keys], settings.get(id)?.value, value),
        });
    }
  const entries = [...Map.groupBy(settings.values(), ({ keys: [key = ""] }) => key)].map(([key, all]) => {
    const plain = all.find(({ keys }) => keys.length === 1);
    return [
      key,
      plain?.value ?? Object.fromEntries(all.map(({ keys: [, name = ""], value }) => [name, value])),
    ] as const;
  });
  return Object.fromEntries(entries);
}
