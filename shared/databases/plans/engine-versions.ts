import { canRead, releaseName } from "#shared/databases/data-formats.ts";
import { liveReportOf, type ClusterView } from "#shared/instances/cluster-view.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { EngineRelease } from "#shared/model/engine-status.ts";
import type { Member } from "#shared/registry/records/member.ts";

// Placement on hosts with different engine versions. A host that reports none passes every check.

/** Puts a host first whose data the others can load, and otherwise keeps the order. */
export function oldestFirst(
  view: ClusterView,
  engine: EngineKind,
  hosts: readonly Member[],
): readonly Member[] {
  const releases = releasesOn(
    view,
    engine,
    hosts.map(({ peer }) => peer),
  );
  const olderCount = ({ peer }: Member): number => {
    const [own] = releasesOn(view, engine, [peer]);
    return releases.filter((other) => own !== undefined && !canRead(engine, other, own)).length;
  };
  return hosts.toSorted((a, b) => olderCount(a) - olderCount(b));
}

/**
 * Returns a function that says why a host's engine does not suit a database, phrased to follow the host's name. A new
 * replica must read the data of an existing one. A new database gets the largest group of hosts with one line of formats.
 */
export function versionCheck(
  view: ClusterView,
  engine: EngineKind,
  { existing, eligible }: { readonly existing: readonly MemberId[]; readonly eligible: readonly MemberId[] },
): (peer: MemberId) => string | null {
  const current = releasesOn(view, engine, existing);
  const all = releasesOn(view, engine, eligible);
  const readable = (reader: EngineRelease): number =>
    all.filter((one) => canRead(engine, reader, one)).length;
  const distinct = new Map(all.map((one) => [releaseName(engine, one), one]));
  const [newest] = [...distinct.values()].toSorted((a, b) => readable(b) - readable(a));
  return (peer) => {
    const [own] = releasesOn(view, engine, [peer]);
    const other = existing.length > 0 ? current[0] : newest;
    if (own === undefined || other === undefined || current.length < existing.length) return null;
    const fits =
      existing.length > 0 ? current.some((one) => canRead(engine, own, one)) : canRead(engine, other, own);
    return fits
      ? null
      : `has ${releaseName(engine, own)}, which cannot load the data of ${releaseName(engine, other)}`;
  };
}

function releasesOn(view: ClusterView, engine: EngineKind, peers: readonly MemberId[]): EngineRelease[] {
  return peers.flatMap((peer) => liveReportOf(view, peer)?.releases?.[engine] ?? []);
}
