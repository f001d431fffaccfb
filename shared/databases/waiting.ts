import { ENGINES } from "#shared/model/engine-kinds.ts";
import type { Generation } from "#shared/model/engines.ts";
import { appliedConfiguration } from "#shared/registry/queries/configuration.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isFormer } from "./generations.ts";
import { nameIn } from "./naming.ts";
import { keepsQuorum, quorumOf } from "./quorum.ts";
import { placesOf } from "./seats.ts";

/**
 * Explains which nodes with newer data an election is waiting for, what data this node has, and how to force its
 * promotion. Returns null if the set is not waiting or this node could be promoted now.
 *
 * @param until Formatted time at which the node's data was last complete.
 */
export function waitsForNewer(
  state: Readonly<RegistryState>,
  uuid: string,
  {
    dataBytes,
    until,
    generation,
  }: {
    readonly dataBytes?: number | undefined;
    readonly until?: string | undefined;
    readonly generation?: Generation | undefined;
  },
): string | null {
  const applied = appliedConfiguration(state);
  if (applied === null) return null;
  const set = applied.replicaSets.find(({ nodes }) => nodes.some((node) => node.uuid === uuid && !node.off));
  const master = set && state.masters.get(set.uuid);
  if (set === undefined || master === undefined || master.node !== null) return null;
  if (master.restore?.awaited === true || isFormer(master, generation)) return null;
  const nameOf = (node: string): string => nameIn(applied, set, node);
  const command = `muster databases switch ${set.name ?? set.uuid} --to ${nameOf(uuid)} --force`;
  const engine = placesOf(state).get(uuid)?.engine;
  const quorum = keepsQuorum(engine, set) ? quorumOf(applied, set) : null;
  if (quorum !== null && master.begun === true && master.position === null) {
    const present = set.nodes.filter(({ off }) => !off).length;
    const enough = `${present - quorum + 1} of its ${present} nodes`;
    const last = master.writer?.node ?? master.former;
    const forgets = engine !== undefined && !ENGINES[engine].measure.outlastsCrash && last !== null;
    const awaited = forgets
      ? `for ${nameOf(last)}, or until ${enough} that have not restarted`
      : `until ${enough}`;
    return `its set waits ${awaited} tell what they have, as each write is on ${quorum} of them; to go on with what this one has instead: ${command}`;
  }
  if (master.synced === undefined) return null;
  const newer = [...new Set([...(master.former === null ? [] : [master.former]), ...master.synced])];
  if (newer.length === 0 || newer.includes(uuid)) return null;
  const facts = [
    ...(dataBytes === undefined ? [] : [`${Math.ceil(dataBytes / 2 ** 20)} MiB`]),
    ...(until === undefined ? [] : [`complete until ${until}`]),
  ];
  const own = facts.length === 0 ? "" : ` (${facts.join(", ")})`;
  const last = newer.map(nameOf).join(" and ");
  return `its set waits for ${last}, with newer data; to go on with what this one has${own} instead: ${command}`;
}
