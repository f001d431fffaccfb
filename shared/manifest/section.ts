import type { DocumentPath } from "#shared/contract/check-document.ts";
import type { Manifest, ManifestChange } from "#shared/contract/manifest.ts";
import type { ClusterView } from "#shared/instances/cluster-view.ts";
import { commands } from "#shared/instances/job-steps.ts";
import type { StepSpec } from "#shared/jobs/job-spec.ts";
import { byText, canonicalJson } from "#shared/lib/canonical-json.ts";
import { isRecord } from "#shared/lib/json.ts";
import { isWrittenBack, MASK } from "#shared/lib/mask-secrets.ts";
import { parseSizeMib } from "#shared/lib/parse-size.ts";
import type { Steps } from "#shared/lib/time-slicing.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { invalid, type Draft } from "./draft.ts";
import type { ValueCipher } from "#shared/model/workload-values.ts";

export type Values = Readonly<Record<string, unknown>>;

export interface ExportContext {
  readonly view: ClusterView;
  readonly showsSecrets: boolean;
  readonly openLogins: DecryptLogins;
  readonly cipher: ValueCipher;
  readonly notes: string[];
}

/** One part of a manifest. */
export interface Section {
  readonly key: keyof Manifest;
  /** Set if the section is changed only once the manifest's workloads have rolled out, so that a failed release leaves it. */
  readonly followsRollouts?: true;
  export(context: ExportContext): Values;
  /** Plans creations and changes. Those of instances and scaling groups are in ./workload-order.ts. */
  apply?(draft: Draft, manifest: Manifest): Steps<void>;
  /** Plans deletions. Called only with `prunes`, if the manifest has this section. */
  prune?(draft: Draft, manifest: Manifest): Steps<void>;
}

export const isSame = (a: unknown, b: unknown): boolean =>
  canonicalJson(a ?? null) === canonicalJson(b ?? null);

const isEmpty = (value: unknown): boolean =>
  value === undefined || value === null || (typeof value === "object" && Object.keys(value).length === 0);

/** Drops the fields that have their default value, which is empty unless given. */
export function compact<T extends Values>(
  values: T,
  defaults: Values = {},
): { [K in keyof T]?: NonNullable<T[K]> } {
  const entries = Object.entries(values).filter(([name, value]) =>
    Object.hasOwn(defaults, name) ? !isSame(value, defaults[name]) : !isEmpty(value),
  );
  return Object.fromEntries(entries) as never;
}

export function sortedMap<T>(entries: Iterable<readonly [string, T]>): Record<string, T> {
  return Object.fromEntries([...entries].toSorted(([a], [b]) => byText(a, b)));
}

/** Lists the fields that differ. Maps are compared entry by entry. `mask` hides secrets in the result. */
export function diff<T extends Values>(
  before: T | null,
  after: T,
  mask: (values: T) => Values = (one) => one,
) {
  const [from, to] = [flatten(before ?? {}), flatten(after)];
  const [shownFrom, shownTo] = [flatten(before === null ? {} : mask(before)), flatten(mask(after))];
  return [...new Set([...to.keys(), ...from.keys()])]
    .filter((field) => !isSame(from.get(field), to.get(field)))
    .map((field): ManifestChange["fields"][number] => ({
      field,
      from: from.has(field) ? (shownFrom.get(field) ?? MASK) : null,
      to: to.has(field) ? (shownTo.get(field) ?? MASK) : null,
    }));
}

function flatten(values: Values): ReadonlyMap<string, unknown> {
  return new Map(
    Object.entries(compact(values)).flatMap(([name, value]): (readonly [string, unknown])[] =>
      isRecord(value)
        ? Object.entries(value).map(([key, part]) => [`${name}.${key}`, part] as const)
        : [[name, value] as const],
    ),
  );
}

/** Replaces the values that an export has masked with the stored ones. Throws if there is none. */
export function unmask<T>(path: DocumentPath, given: T, stored: unknown, masked: unknown): T {
  if (!JSON.stringify(given ?? null).includes(MASK)) return given;
  if (isSame(given, masked) || isWrittenBack(given, stored, masked)) return stored as T;
  if (!isRecord(given))
    throw invalid(path, "is masked; write the value, or use `muster export --with-secrets`");
  const partOf = (map: unknown, key: string): unknown => (isRecord(map) ? map[key] : undefined);
  const entries = Object.entries(given).map(([key, value]) => [
    key,
    unmask([...path, key], value, partOf(stored, key), partOf(masked, key)),
  ]);
  return Object.fromEntries(entries) as T;
}

export const mibOf = (size: number | string): number => parseSizeMib(size) ?? 0;
export const formatSize = (mib: number): string =>
  mib > 0 && mib % 1024 === 0 ? `${mib / 1024}G` : `${mib}M`;

export function tagCommands(
  target: { readonly of: "cluster" | "member" | "instance" | "network"; readonly id: string },
  before: readonly string[] = [],
  after: readonly string[] = [],
): readonly Command[] {
  const [removed, added] = [
    before.filter((tag) => !after.includes(tag)),
    after.filter((tag) => !before.includes(tag)),
  ];
  return [
    ...(removed.length === 0 ? [] : [{ type: "tags.remove", ...target, tags: removed } as const]),
    ...(added.length === 0 ? [] : [{ type: "tags.add", ...target, tags: added } as const]),
  ];
}

export const stepsOf = (all: readonly Command[]): readonly StepSpec[] =>
  all.length === 0 ? [] : [commands(...all)];

/** Throws if a field that is fixed at creation would change. */
export function requireUnchanged(path: DocumentPath, before: unknown, after: unknown): void {
  if (isSame(before, after)) return;
  throw invalid(
    path,
    `cannot be changed from ${JSON.stringify(before)}; use a new name, or delete the object first`,
  );
}
