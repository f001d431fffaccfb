import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import {
  extensionVersionIn,
  majorOfInstallation,
  packageOfExtension,
  type EngineInstallation,
} from "#shared/model/engine-installations.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import type { StorageFields } from "#shared/model/storage-fields.ts";
import { compareRanks } from "#shared/databases/ha/replica-set-view.ts";

// Replicas with the trait `hasStorageFields` are copies of the same files, so their hosts must have the same major
// version and extensions. They must also sort text alike, or an index gives wrong results on some of them.

/** What a database needs on each replica's host. */
export interface Requirements {
  readonly engine: EngineKind;
  readonly version: number;
  /** Undefined if any will do. */
  readonly collation: string | undefined;
  /** The oldest version of each extension that will do; empty for any. */
  readonly extensions: ReadonlyMap<string, string>;
}

type Described = StorageFields & { readonly engine: EngineKind };

function installationsOn(
  view: ClusterView,
  peer: MemberId,
  engine: EngineKind,
): readonly EngineInstallation[] {
  return liveReportOf(view, peer)?.installations?.[engine] ?? [];
}

export function installationOn(
  view: ClusterView,
  peer: MemberId,
  { engine, version }: Described,
): EngineInstallation | undefined {
  return installationsOn(view, peer, engine).find((one) => majorOfInstallation(one) === version);
}

/** Returns what a host lacks and what to install, phrased to follow its name, or null if it lacks nothing. */
export function whyNotMatching(view: ClusterView, peer: MemberId, needed: Requirements): string | null {
  const { engine, version, collation, extensions } = needed;
  const own = installationOn(view, peer, { engine, version });
  if (own === undefined)
    return `does not have ${engine} ${version} (install ${ENGINES[engine].package}-${version})`;
  for (const [name, oldest] of extensions) {
    const found = extensionVersionIn(own, name);
    const what = packageOfExtension(name, version);
    if (found === null) return `does not have the extension ${name} (install ${what})`;
    if (byAge(found, oldest) < 0)
      return `has the extension ${name} ${found}, but needs ${oldest} (upgrade ${what})`;
  }
  return own.collation === (collation ?? own.collation)
    ? null
    : `may sort text differently: it has ${own.collation}, but needs ${collation} (install the same release of the operating system)`;
}

/** Returns the collation that all these hosts have, or undefined if they differ or none reports one. */
export function commonCollation(
  view: ClusterView,
  peers: readonly MemberId[],
  database: Described,
): string | undefined {
  const found = new Set(peers.flatMap((peer) => installationOn(view, peer, database)?.collation ?? []));
  return found.size === 1 ? [...found][0] : undefined;
}

/**
 * Returns what a further replica needs. An extension's library runs the SQL objects of its older versions too, and the
 * objects are at most as new as the oldest library that runs them now.
 */
export function requirementsOfExisting(
  view: ClusterView,
  peers: readonly MemberId[],
  database: Described & { readonly version: number },
): Requirements {
  const { engine, version, extensions = [] } = database;
  const installations = peers.flatMap((peer) => installationOn(view, peer, database) ?? []);
  const oldestOf = (name: string): string => versionsOf(installations, name)[0] ?? "";
  return {
    engine,
    version,
    collation: commonCollation(view, peers, database) ?? database.collation,
    extensions: new Map(extensions.map((name) => [name, oldestOf(name)])),
  };
}

/** Returns why a database's hosts cannot create further extensions, as pairs of a host and what it lacks. */
export function obstaclesToExtensions(
  view: ClusterView,
  peers: readonly MemberId[],
  database: Described & { readonly version: number },
  names: readonly string[],
): (readonly [MemberId, string])[] {
  const installations = peers.flatMap((peer) => installationOn(view, peer, database) ?? []);
  // Any replica may be the primary that creates the extension, in the version that its host has.
  const newestOf = (name: string): string => versionsOf(installations, name).at(-1) ?? "";
  const extensions = new Map(names.map((name) => [name, newestOf(name)]));
  return peers.flatMap((peer) => {
    const reason = whyNotMatching(view, peer, { ...database, collation: undefined, extensions });
    return reason === null ? [] : [[peer, reason] as const];
  });
}

/**
 * Chooses among the installations on eligible hosts for a database without replicas: one that enough hosts have, then
 * the collation of the data to restore, then the newest major version. Null if no host has the engine.
 */
export function requirementsOfNew(
  view: ClusterView,
  eligible: readonly MemberId[],
  count: number,
  database: Described,
): Requirements | null {
  const { engine, version, extensions: names = [] } = database;
  const requirementsOf = (one: EngineInstallation): Requirements => ({
    engine,
    version: version ?? majorOfInstallation(one),
    collation: one.collation,
    extensions: new Map(names.map((name) => [name, extensionVersionIn(one, name) ?? ""])),
  });
  const keyOf = ({ extensions, ...rest }: Requirements): string => JSON.stringify([rest, [...extensions]]);
  const all = eligible.flatMap((peer) => installationsOn(view, peer, engine)).map(requirementsOf);
  const ranked = [...new Map(all.map((one) => [keyOf(one), one])).values()].map((needed) => {
    const hosts = eligible.filter((peer) => whyNotEqual(view, peer, needed) === null).length;
    const rank = [
      -Math.min(hosts, count),
      Number(needed.collation !== database.collation),
      -needed.version,
      -hosts,
    ];
    return { needed, rank };
  });
  return ranked.toSorted((a, b) => compareRanks(a.rank, b.rank))[0]?.needed ?? null;
}

/** Like `whyNotMatching` for a new database, where a newer extension would create objects that the others cannot run. */
export function whyNotEqual(view: ClusterView, peer: MemberId, needed: Requirements): string | null {
  const own = installationOn(view, peer, { engine: needed.engine, version: needed.version });
  const reason = whyNotMatching(view, peer, needed);
  if (own === undefined || reason !== null) return reason;
  const [name, version] =
    [...needed.extensions].find(([one, of]) => extensionVersionIn(own, one) !== of) ?? [];
  return name === undefined
    ? null
    : `has the extension ${name} ${extensionVersionIn(own, name)}, but other hosts have ${version} (upgrade it there)`;
}

/** Returns the versions of an extension, the oldest first. */
function versionsOf(installations: readonly EngineInstallation[], name: string): string[] {
  return installations.flatMap((one) => extensionVersionIn(one, name) ?? []).toSorted(byAge);
}

function byAge(a: string, b: string): number {
  return a === b ? 0 : a.localeCompare(b, "en", { numeric: true });
}
