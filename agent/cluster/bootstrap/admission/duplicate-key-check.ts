import { raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Registry } from "#agent/ports/registry.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import { knownKeyRefusal } from "#shared/cluster/bootstrap/duplicate-key-refusal.ts";
import type { Member, NewMember } from "#shared/registry/records/member.ts";

/** Time allowed for a newly admitted host to connect to this agent as a member. */
const CONNECT_MS_MAX = 3000;

export interface KnownKeyDeps {
  readonly transport: Pick<Transport, "isResponsive" | "onPeer">;
  readonly registry: Registry;
  readonly clock: Clock;
}

/** Rejects with `config_error` if a joiner uses an existing member's key, unless it is retrying an interrupted join. */
export async function refuseKnownKey(deps: KnownKeyDeps, joiner: NewMember): Promise<void> {
  const { registry } = deps;
  const owner = registry.state.members.get(joiner.peer) ?? null;
  const { voters, outgoing, learners } = registry.status().config;
  const refusal = knownKeyRefusal({
    owner,
    isResponsive: owner !== null && (await isKeyInUseElsewhere(deps, owner, joiner)),
    votes: [...voters, ...outgoing, ...learners].includes(joiner.peer),
  });
  if (refusal !== null) throw refusal;
}

/**
 * Returns whether another host is responding as a member with the joiner's key. A host retrying its own join has
 * already closed its links. If two clones join concurrently the first may not be connected yet, so this waits for it
 * when the addresses differ.
 */
async function isKeyInUseElsewhere(
  { transport, clock }: KnownKeyDeps,
  { peer, status, mesh_addrs }: Member,
  joiner: NewMember,
): Promise<boolean> {
  const connected = Promise.withResolvers<boolean>();
  using _watch = transport.onPeer((event) => {
    if (event.type === "up" && event.peer === peer) connected.resolve(true);
  });
  if (await transport.isResponsive(peer)) return true;
  if (status === "active" || joiner.mesh_addrs.some((address) => mesh_addrs.includes(address))) return false;
  return await raceTimeout(clock, CONNECT_MS_MAX, connected.promise, () => false);
}
