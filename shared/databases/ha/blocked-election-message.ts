import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { Generation } from "#shared/model/engine-status.ts";
import { appliedConfiguration } from "#shared/registry/queries/database-config.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { predatesRestore } from "./data-position.ts";
import { nodeDisplayName } from "#shared/databases/node-display-name.ts";
import { supportsWriteQuorum, quorumOf } from "./write-quorum.ts";
import { nodeLocationsOf } from "./set-replicas.ts";

interface OwnData {
  readonly dataBytes?: number | undefined;
  /** Formatted time at which the data was last complete. */
  readonly until?: string | undefined;
  readonly generation?: Generation | undefined;
  readonly isEmpty?: boolean;
}

/**
 * Explains which nodes with newer data an election is waiting for, what data this node has, and how to force its
 * promotion. Returns null if the set is not waiting or this node could be promoted now.
 */
export function describeBlockedElection(
  state: Readonly<RegistryState>,
  uuid: string,
  { dataBytes, until, generation, isEmpty = false }: OwnData,
): { readonly awaits: string; readonly advice: string } | null {
  const applied = appliedConfiguration(state);
  if (applied === null) return null;
  const set = applied.replicaSets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid && !node.off));
  const primary = set && state.masters.get(set.uuid);
  if (set === undefined || primary === undefined || primary.node !== null) return null;
  if (primary.restore?.awaited === true || predatesRestore(primary, generation)) return null;
  const nameOf = (node: string): string => nodeDisplayName(applied, set, node);
  const command = `muster databases switchover ${set.name ?? set.uuid} --to ${nameOf(uuid)} --force`;
  const ifEmpty = isEmpty && "this replica has no data, so it cannot be promoted";
  const engine = nodeLocationsOf(state).get(uuid)?.engine;
  const quorum = supportsWriteQuorum(engine, set) ? quorumOf(applied, set, primary) : null;
  if (quorum !== null && primary.begun === true && primary.position === null) {
    const present = set.nodes.filter(({ off }) => !off).length;
    const holders = Math.min(quorum, primary.formerQuorum ?? quorum);
    const enough = `${present - holders + 1} of its ${present} replicas`;
    const last = primary.writer?.node ?? primary.former;
    const losesPositionOnCrash =
      engine !== undefined && !ENGINES[engine].comparator.survivesCrash && last !== null;
    const awaited = losesPositionOnCrash
      ? `for its last primary ${nameOf(last)}, or until ${enough} that have not restarted`
      : `until ${enough}`;
    return {
      awaits: `the replica set waits ${awaited} report their position, because each write is stored on ${holders} replicas`,
      advice: ifEmpty || `to promote this replica and lose any writes it lacks, run \`${command}\``,
    };
  }
  if (primary.synced === undefined) return null;
  const newer = [...new Set([...(primary.former === null ? [] : [primary.former]), ...primary.synced])];
  if (newer.length === 0 || newer.includes(uuid)) return null;
  const facts = [
    ...(dataBytes === undefined ? [] : [`${Math.ceil(dataBytes / 2 ** 20)} MiB`]),
    ...(until === undefined ? [] : [`complete until ${until}`]),
  ];
  const own = facts.length === 0 ? "" : ` (${facts.join(", ")})`;
  const last = newer.map(nameOf).join(" and ");
  return {
    awaits: `the replica set waits for the newer data on ${last}`,
    advice: ifEmpty || `to promote this replica${own} and lose the newer writes, run \`${command}\``,
  };
}
