import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import { formatNameList } from "#shared/lib/human-readable-format.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { warningLine } from "#shared/lib/log-warnings.ts";
import { ENGINES, type EngineKind } from "#shared/model/engine-kinds.ts";
import { diskOf, type StorageFields } from "#shared/model/storage-fields.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import type { Database } from "#shared/registry/queries/databases.ts";
import { diskShortage } from "./disk-reservations.ts";
import { commonCollation, obstaclesToExtensions } from "./matching-installations.ts";

type Request = Pick<StorageFields, "disk" | "extensions"> & { readonly accept_collation?: true };

type Checked =
  | { readonly obstacle: string }
  | { readonly recorded: Pick<StorageFields, "collation">; readonly log: readonly string[] };

/** Checks a change of the storage fields against the hosts of all replicas. */
export function checkStorageChange(
  view: ClusterView,
  { name, storage }: Database,
  { engine, peers }: { readonly engine: EngineKind; readonly peers: readonly MemberId[] },
  request: Request,
): Checked {
  if (request.accept_collation && !ENGINES[engine].hasStorageFields)
    return { obstacle: `${engine} has no collation` };
  const { version, extensions: before = [] } = storage;
  const { disk, extensions = before, accept_collation: acceptsCollation = false } = request;
  const hostOf = (peer: MemberId): string => nameOf(view.registry, peer);
  const growth = disk === undefined ? 0 : diskOf(engine, { disk }) - diskOf(engine, storage);
  const added = extensions.filter((one) => !before.includes(one));
  const silent = peers.filter((peer) => liveReportOf(view, peer) === null).map(hostOf);
  if (silent.length > 0 && (added.length > 0 || acceptsCollation))
    return {
      obstacle: `no response from ${formatNameList(silent)}, whose installation must be checked first`,
    };
  const reasons = [
    ...peers.flatMap((peer) => {
      const shortage = diskShortage(view, peer, growth);
      return shortage === null ? [] : [[peer, `has too little disk space: ${shortage}`] as const];
    }),
    ...(version === undefined || added.length === 0
      ? []
      : obstaclesToExtensions(view, peers, { engine, version }, added)),
  ];
  if (reasons.length > 0)
    return { obstacle: reasons.map(([peer, reason]) => `${hostOf(peer)} ${reason}`).join("; ") };
  const collation = acceptsCollation ? commonCollation(view, peers, { engine, ...storage }) : undefined;
  if (acceptsCollation && collation === undefined)
    return { obstacle: "its hosts do not all have the same collation; upgrade the remaining ones first" };
  const log = before
    .filter((one) => !extensions.includes(one))
    .map((one) =>
      warningLine(
        `the extension ${one} stays in ${name}, but muster no longer checks that its hosts have it`,
      ),
    );
  return { recorded: collation === undefined ? {} : { collation }, log };
}
