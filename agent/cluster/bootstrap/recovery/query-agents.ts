import { queryCopyStatus, authenticateForCopy } from "./registry-copy-client.ts";
import { withResponseTimeout, timeLimit } from "#agent/cluster/bootstrap/attempt/timeouts.ts";
import { AttemptFailed } from "#agent/cluster/bootstrap/attempt/failure.ts";
import type { CopyHead, CopyReply } from "#agent/cluster/bootstrap/protocol/registry-copy-messages.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerAddresses, JoinTransport } from "#agent/ports/mesh-transport.ts";
import type { UnavailableCopy } from "#shared/cluster/bootstrap/recovery-planning.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const CONCURRENCY_MAX = 8;
/** Timeout for each step before authentication: resolving the address, connecting and receiving the reply. */
const STEP_TIMEOUT_MS = 5000;
/** Timeout for authentication, which includes a local password hash and a remote log read. */
const AUTH_TIMEOUT_MS = 10_000;
const TOTAL_TIMEOUT_MS = 20_000;
/** Time allowed for an election. A cluster that had a leader this recently may be about to elect another. */
export const ELECTION_MS = 5000;

const NO_CREDENTIALS = "administrator credentials are required to read that host's copy of the registry";

interface Deps {
  readonly transport: Pick<JoinTransport, "openJoin">;
  readonly scram: Scram;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
}

export interface QueryTarget {
  /** The agent's name and address, for display. */
  readonly where: string;
  /** The agent's peer id, or null if `find` must resolve it. */
  readonly peer: MemberId | null;
  readonly find: (signal: AbortSignal) => Promise<PeerAddresses>;
}

export interface AgentResponse {
  readonly where: string;
  readonly holder: PeerAddresses;
  readonly reply: CopyReply;
  /** Description of the agent's registry copy; null if it was not requested or was refused. */
  readonly head: CopyHead | null;
  /** Why the agent refused access to its registry copy, or null. */
  readonly refusal: unknown;
}

/** Results of querying agents. An agent that responded but refused its registry copy is in both lists. */
export interface QueryResults {
  readonly responses: readonly AgentResponse[];
  readonly unseen: readonly UnavailableCopy[];
}

interface Options {
  /** Administrator credentials. If null, no registry copies are requested. */
  readonly credentials: Credentials | null;
  /** Request only registry copies of this cluster; null accepts any. */
  readonly clusterId: string | null;
  /** Agents already queried, including this host. `queryAgents` adds to the set. */
  readonly queried: Set<MemberId>;
}

/** Queries agents for registry copies, `CONCURRENCY_MAX` at a time. Returns failures; rejects only on abort. */
export async function queryAgents(
  deps: Deps,
  targets: readonly QueryTarget[],
  options: Options,
  signal: AbortSignal,
): Promise<QueryResults> {
  const responses: AgentResponse[] = [];
  const unseen: UnavailableCopy[] = [];
  const noTimeLeft = new Error("the search timed out before the agent could be queried");
  await using limit = timeLimit(deps.clock, TOTAL_TIMEOUT_MS, signal, noTimeLeft);
  const waiting = [...targets];
  const work = async (): Promise<void> => {
    for (let target = waiting.shift(); target !== undefined; target = waiting.shift()) {
      const { where } = target;
      try {
        limit.signal.throwIfAborted();
        const response = await queryAgent(deps, target, options, limit.signal);
        if (response === null) continue;
        responses.push(response);
        if (response.refusal !== null) unseen.push(unavailableCopyAt(where, response.refusal));
      } catch (error) {
        const reason: unknown = limit.signal.aborted ? limit.signal.reason : error;
        deps.log.info({ where, err: reason }, "failed to query an agent for its registry copy");
        unseen.push(unavailableCopyAt(where, reason));
      }
    }
  };
  await Promise.all(Array.from({ length: CONCURRENCY_MAX }, work));
  signal.throwIfAborted();
  return { responses, unseen };
}

export function unavailableCopyAt(address: string, error: unknown): UnavailableCopy {
  const denied =
    isKind(error, "access_denied") ||
    (error instanceof AttemptFailed && error.failure.code === "access_denied");
  return { address, cause: causeOf(error), denied };
}

/**
 * Queries one agent, or returns null if it was already queried at another address. If it recently had a leader, waits
 * for a possible election and queries again.
 */
async function queryAgent(
  deps: Deps,
  { where, find }: QueryTarget,
  options: Options,
  signal: AbortSignal,
): Promise<AgentResponse | null> {
  const holder = await withResponseTimeout(deps.clock, STEP_TIMEOUT_MS, signal, find);
  if (options.queried.has(holder.peer)) return null;
  options.queried.add(holder.peer);
  let response = await runQuery(deps, holder, options, signal);
  const { leader, age_ms } = response.reply;
  if (!leader && age_ms !== null && age_ms < ELECTION_MS) {
    await deps.clock.sleep(ELECTION_MS - age_ms, signal);
    response = await runQuery(deps, holder, options, signal);
  }
  return { where, holder, ...response };
}

async function runQuery(
  { transport, scram, clock, self }: Deps,
  holder: PeerAddresses,
  { credentials, clusterId }: Options,
  signal: AbortSignal,
): Promise<Pick<AgentResponse, "reply" | "head" | "refusal">> {
  await using channel = await withResponseTimeout(clock, STEP_TIMEOUT_MS, signal, (stepSignal) =>
    transport.openJoin(holder, stepSignal),
  );
  const reply = await withResponseTimeout(clock, STEP_TIMEOUT_MS, signal, (stepSignal) =>
    queryCopyStatus(channel, stepSignal),
  );
  const foreign = clusterId !== null && clusterId !== reply.cluster_id;
  if (reply.leader || reply.recovering || foreign) return { reply, head: null, refusal: null };
  if (credentials === null) return { reply, head: null, refusal: new Error(NO_CREDENTIALS) };
  try {
    const head = await withResponseTimeout(clock, AUTH_TIMEOUT_MS, signal, (stepSignal) =>
      authenticateForCopy({ scram, self }, channel, { credentials, reply }, stepSignal),
    );
    return { reply, head, refusal: null };
  } catch (error) {
    return { reply, head: null, refusal: error };
  }
}

function causeOf(error: unknown): string {
  if (isKind(error, "peer_unreachable")) return "the agent cannot be reached";
  if (isKind(error, "peer_timeout")) return "the agent did not respond in time";
  return errorMessage(error);
}
