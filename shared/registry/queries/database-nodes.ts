import type { EngineKind } from "#shared/model/engine-kinds.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { byText } from "#shared/lib/canonical-json.ts";
import { membersByUid } from "./members.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";

/** An agent or declared database that could be registered as a database node. */
export interface DetectedNode {
  readonly uuid: string;
  readonly hostname: string;
  readonly name: string;
}

export function nodesOfHost(member: Member): readonly [agent: DetectedNode, ...engines: DetectedNode[]] {
  const { uuid, name: hostname, engines = [] } = member;
  const own = { uuid, hostname, name: instanceName(hostname) };
  return [own, ...engines.map((engine) => ({ uuid: engine.uuid, hostname, name: engine.name }))];
}

/**
 * Returns a node's host and name. If several hosts declare it, as after its directory was copied, prefers the host
 * where it was last primary, then the oldest.
 */
export function detectedNode(
  state: Readonly<RegistryState>,
  uuid: string,
): (DetectedNode & { readonly peer: MemberId }) | undefined {
  const hosts = membersByUid(state).filter(
    (member) => member.uuid === uuid || member.engines?.some((engine) => engine.uuid === uuid),
  );
  const found = hosts.flatMap((member) =>
    nodesOfHost(member)
      .filter((node) => node.uuid === uuid)
      .map((node) => ({ ...node, peer: member.peer })),
  );
  const primaryHost = hosts.length > 1 ? hostsOfPrimaries(state).get(uuid) : undefined;
  return found.find(({ peer }) => peer === primaryHost) ?? found[0];
}

/** Maps each replica set's current or last primary to its host, if that host still declares it. */
export function hostsOfPrimaries({
  masters,
  members,
}: Pick<RegistryState, "masters" | "members">): ReadonlyMap<string, MemberId> {
  const hosts = new Map<string, MemberId>();
  const oldestFirst = [...masters.values()].toSorted(
    (a, b) => a.term - b.term || byText(a.replicaset, b.replicaset),
  );
  for (const { node, former, host } of oldestFirst) {
    const uuid = node ?? former;
    const member = members.get(host ?? "");
    if (uuid === null || member === undefined) continue;
    if (nodesOfHost(member).some((one) => one.uuid === uuid)) hosts.set(uuid, member.peer);
  }
  return hosts;
}

/** Maps each declared database to its engine kind. Registered nodes not in the map are configured externally. */
export function enginesByUuid({ members }: Pick<RegistryState, "members">): ReadonlyMap<string, EngineKind> {
  return new Map(
    [...members.values()].flatMap(({ engines = [] }) => engines.map(({ uuid, engine }) => [uuid, engine])),
  );
}

/** The node's short name: the first label of its hostname (Orchestrator API reference: `tnt2` on `tnt2.public.i`). An address stays whole. */
export function instanceName(hostname: string): string {
  const label = hostname.split(".", 1)[0] ?? "";
  return label === "" || /^\d+$/.test(label) ? hostname : label;
}
