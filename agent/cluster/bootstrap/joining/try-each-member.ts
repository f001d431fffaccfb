import { mayContact, type JoinProver } from "./client-auth.ts";
import { withUpgradeStep } from "./required-version.ts";
import { timeLimit } from "#agent/cluster/bootstrap/attempt/timeouts.ts";
import type { BootstrapDeps } from "#agent/cluster/bootstrap/attempt/dependency-interfaces.ts";
import { failureOf } from "#agent/cluster/bootstrap/attempt/failure.ts";
import {
  discoverPeers,
  IS_SELF,
  type Discovered,
} from "#agent/cluster/bootstrap/discovery/discover-peers.ts";
import type { ResolvePeer } from "#agent/cluster/bootstrap/discovery/resolve-peer.ts";
import type { PeerAddresses, NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";
import { isTransientFailure } from "#shared/cluster/bootstrap/error-codes.ts";
import { NEW_KEY_ADVICE } from "#shared/cluster/bootstrap/join-leave-advice-messages.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";

/** Timeout for connecting to one agent, which may be busy with many concurrent joins. */
const CONNECT_TIMEOUT_MS = 20_000;

type FailedAddress = { readonly address: string; readonly cause: string };

const CLONED_HOST_CAUSE = `the remote host has the same key as this host, because one data directory was cloned from the other; ${NEW_KEY_ADVICE}, then join again`;

type Deps = Pick<BootstrapDeps, "transport" | "clock" | "log" | "host" | "resolvePeer" | "lookUp" | "step">;

/**
 * Runs the join protocol against each member in discovery order until one succeeds or refuses permanently. Rejects with
 * `connect_error` when no address is left.
 */
export async function tryMembers<T>(
  deps: Deps,
  request: BootstrapRequest,
  prover: JoinProver,
  runProtocol: (channel: NonMemberChannel) => Promise<T>,
  signal: AbortSignal,
): Promise<T> {
  const tried: FailedAddress[] = [];
  const found = candidates(deps, request, prover, signal);
  try {
    for (;;) {
      const { address, channel } = await deps.step("contact", () =>
        connectToNext(found, deps, { prover, tried }, signal),
      );
      try {
        await using open = channel;
        return await runProtocol(open);
      } catch (error) {
        signal.throwIfAborted();
        const failure = failureOf(error, deps.log);
        if (!isTransientFailure(failure)) throw withUpgradeStep(error);
        tried.push({ address, cause: failure.details.message });
      }
    }
  } finally {
    await found.return();
  }
}

/**
 * Agents that may belong to the cluster. The peers of a token come first, since they are on the mesh and need no API. Addresses that the
 * request names as well may lead to further ones.
 */
async function* candidates(
  deps: Deps,
  { nodes, clusterName, apiPort, credentials }: BootstrapRequest,
  { token }: JoinProver,
  signal: AbortSignal,
): AsyncGenerator<Discovered, void, undefined> {
  for (const found of token?.peers ?? []) yield { address: found.meshAddrs[0] ?? found.peer, found };
  // Without addresses the cluster's name is resolved, as Redis Enterprise's documentation of rack-zone awareness has it.
  const byName = token === null && nodes.length === 0 && clusterName !== undefined;
  const { trustedCa = "" } = credentials;
  const resolvePeer: ResolvePeer = (address, port, until, how) =>
    deps.resolvePeer(address, port, until, { ...how, trustedCa });
  yield* discoverPeers(
    { resolvePeer, lookUp: deps.lookUp, clock: deps.clock, self: deps.host.peer },
    byName ? [clusterName] : nodes,
    apiPort,
    signal,
  );
}

/**
 * Connects to the next permitted, reachable agent to join through. Adds skipped agents to `tried`. Rejects with
 * `connect_error` when none is left.
 */
async function connectToNext(
  candidates: AsyncGenerator<Discovered, void, undefined>,
  deps: Deps,
  { prover, tried }: { readonly prover: JoinProver; readonly tried: FailedAddress[] },
  signal: AbortSignal,
): Promise<{ readonly address: string; readonly channel: NonMemberChannel }> {
  for (;;) {
    const { done, value } = await candidates.next();
    if (done === true) throw new AppError("connect_error", { tried });
    const { address, found } = value;
    if (found instanceof Error) tried.push({ address, cause: found.message });
    else if (found.peer === deps.host.peer) tried.push({ address, cause: ownKeyCause(deps, found) });
    else if (!mayContact(prover, found.peer)) {
      tried.push({ address, cause: `the remote agent (${found.peer}) is not listed in the join token` });
    } else {
      const channel = await openChannel(deps, found, signal);
      if (!(channel instanceof Error)) return { address, channel };
      tried.push({ address, cause: channel.message });
    }
  }
}

/** Explains why an agent has this host's key: it is either this host or a clone listening at other addresses. */
function ownKeyCause({ transport }: Pick<Deps, "transport">, { meshAddrs }: PeerAddresses): string {
  const own = transport.listenAddrs();
  return meshAddrs.some((address) => own.includes(address)) ? IS_SELF : CLONED_HOST_CAUSE;
}

/** Opens a join channel to an agent. Resolves with an Error if the agent cannot be reached. */
async function openChannel(
  { transport, clock }: Deps,
  target: PeerAddresses,
  signal: AbortSignal,
): Promise<NonMemberChannel | Error> {
  await using limit = timeLimit(clock, CONNECT_TIMEOUT_MS, signal);
  try {
    return await transport.openJoin(target, limit.signal);
  } catch (error) {
    signal.throwIfAborted();
    if (!isKind(error, "peer_unreachable")) throw error;
    const where = target.meshAddrs.length === 0 ? "no address" : target.meshAddrs.join(", ");
    return new Error(`mesh connection failed (${where}): ${error.message}`);
  }
}
