import { resolveEndpoints, type LookUp, type AgentEndpoint } from "./dns-lookup.ts";
import { NoClusterYet, type ResolvePeer } from "./resolve-peer.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { PeerAddresses } from "#agent/ports/mesh-transport.ts";
import type { MemberId } from "#shared/lib/ids.ts";

/** The agent at one address, or an Error whose message says why none was found. */
export interface Discovered {
  readonly address: string;
  readonly found: PeerAddresses | Error;
}

export const IS_SELF = "the address belongs to this host";

const CONCURRENCY_MAX = 8;

/**
 * How long to retry an agent that is not in a cluster yet. Scripts often start the creating host and the joining hosts
 * at the same time.
 */
const NO_CLUSTER_MS_MAX = 5000;
const RETRY_INTERVAL_MS = 200;

type QueryResult = { readonly key: string } & (Discovered | { readonly endpoints: readonly AgentEndpoint[] });

interface Deps {
  readonly resolvePeer: ResolvePeer;
  readonly lookUp?: LookUp | undefined;
  readonly clock: Clock;
  /** This host's peer id. An address that leads to this host is not retried. */
  readonly self?: MemberId;
}

/**
 * Looks for an agent at every address, expanding host names, in order and up to `CONCURRENCY_MAX` at a time. Yields
 * results as they arrive, so dead addresses cause no delay. Stops when the caller exits the loop.
 */
export async function* discoverPeers(
  deps: Deps,
  addresses: readonly string[],
  apiPort: number,
  signal: AbortSignal,
): AsyncGenerator<Discovered, void, undefined> {
  const controller = new AbortController();
  const combinedSignal = AbortSignal.any([signal, controller.signal]);
  const { lookUp } = deps;
  const waiting: (string | AgentEndpoint)[] = [...addresses];
  const pending = new Map<string, Promise<QueryResult>>();
  try {
    for (;;) {
      while (pending.size < CONCURRENCY_MAX) {
        const next = waiting.shift();
        if (next === undefined) break;
        const isName = typeof next === "string" && lookUp !== undefined;
        const key = typeof next === "string" ? next : next.where;
        const endpoint = typeof next === "string" ? { where: next, address: next } : next;
        const query = isName
          ? resolveEndpoints(next, lookUp, combinedSignal).then((endpoints) => ({ key, endpoints }))
          : discover(deps, endpoint, apiPort, combinedSignal).then((found) => ({ key, ...found }));
        pending.set(key, query);
      }
      if (pending.size === 0) return;
      const result = await Promise.race(pending.values());
      signal.throwIfAborted();
      pending.delete(result.key);
      if ("endpoints" in result) waiting.unshift(...result.endpoints);
      else yield { address: result.address, found: result.found };
    }
  } finally {
    controller.abort();
  }
}

async function discover(
  { resolvePeer, clock, self }: Deps,
  { where: address, address: named, ip }: AgentEndpoint,
  apiPort: number,
  signal: AbortSignal,
): Promise<Discovered> {
  const how = ip === undefined ? undefined : { ip };
  const until = clock.monotonicMs() + NO_CLUSTER_MS_MAX;
  for (;;) {
    try {
      return { address, found: await resolvePeer(named, apiPort, signal, how) };
    } catch (error) {
      if (error instanceof NoClusterYet && error.peer === self) return { address, found: new Error(IS_SELF) };
      const again = error instanceof NoClusterYet && clock.monotonicMs() < until;
      if (!again) return { address, found: error instanceof Error ? error : new Error(String(error)) };
    }
    await clock.sleep(RETRY_INTERVAL_MS, signal).catch(() => undefined); // The next peer lookup reports an abort.
  }
}
