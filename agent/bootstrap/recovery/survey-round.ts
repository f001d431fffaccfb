import { askForCopy, proveToHolder } from "./copy-client.ts";
import { answerWithin, timeLimit } from "#agent/bootstrap/attempt/deadline.ts";
import { AttemptFailed } from "#agent/bootstrap/attempt/failure.ts";
import type { CopyHead, CopyReply } from "#agent/bootstrap/protocol/copy-messages.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Credentials, Scram } from "#agent/ports/credentials.ts";
import type { Log } from "#agent/ports/log.ts";
import type { PeerAddresses, StrangerTransport } from "#agent/ports/transport.ts";
import type { Unseen } from "#shared/bootstrap/recovery.ts";
import { AppError, isKind } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";

const AT_ONCE_MAX = 8;
/** Timeout for each step before authentication: resolving the address, connecting and receiving the reply. */
const ASK_MS_MAX = 5000;
/** Timeout for authentication, which includes a local password hash and a remote log read. */
const PROVE_MS_MAX = 10_000;
const ROUND_MS_MAX = 20_000;
/** Time allowed for an election. A cluster that had a leader this recently may be about to elect another. */
export const ELECTION_MS = 5000;

const NO_CREDENTIALS = "it shows its copy only to an administrator of the cluster; give credentials";

interface Deps {
  readonly transport: Pick<StrangerTransport, "openJoin">;
  readonly scram: Scram;
  readonly clock: Clock;
  readonly log: Log;
  readonly self: MemberId;
}

export interface Target {
  /** The agent's name and address, for display. */
  readonly where: string;
  /** The agent's peer id, or null if `find` must resolve it. */
  readonly peer: MemberId | null;
  readonly find: (signal: AbortSignal) => Promise<PeerAddresses>;
}

export interface Answer {
  readonly where: string;
  readonly holder: PeerAddresses;
  readonly reply: CopyReply;
  /** Description of the agent's registry copy; null if it was not requested or was refused. */
  readonly head: CopyHead | null;
  /** Why the agent refused access to its registry copy, or null. */
  readonly refusal: unknown;
}

/** Results of querying agents. An agent that responded but refused its registry copy is in both lists. */
export interface Round {
  readonly answers: readonly Answer[];
  readonly unseen: readonly Unseen[];
}

interface Options {
  /** Administrator credentials. If null, no registry copies are requested. */
  readonly credentials: Credentials | null;
  /** Request only registry copies of this cluster; null accepts any. */
  readonly clusterId: string | null;
  /** Agents already queried, including this host. `queryAgents` adds to the set. */
  readonly asked: Set<MemberId>;
}

/** Queries all targets, up to `CONCURRENCY_MAX` at a time. Failures are part of the result; rejects only on abort. */
export async function askAgents(
  deps: Deps,
  targets: readonly Target[],
  options: Options,
  signal: AbortSignal,
): Promise<Round> {
  const answers: Answer[] = [];
  const unseen: Unseen[] = [];
  const noTimeLeft = new Error("there was no time left to ask it");
  await using limit = timeLimit(deps.clock, ROUND_MS_MAX, signal, noTimeLeft);
  const waiting = [...targets];
  const work = async (): Promise<void> => {
    for (let target = waiting.shift(); target !== undefined; target = waiting.shift()) {
      const { where } = target;
      try {
        limit.signal.throwIfAborted();
        const answer = await askOne(deps, target, options, limit.signal);
        if (answer === null) continue;
        answers.push(answer);
        if (answer.refusal !== null) unseen.push(unseenAt(where, answer.refusal));
      } catch (error) {
        const reason: unknown = limit.signal.aborted ? limit.signal.reason : error;
        deps.log.info({ where, err: reason }, "failed to query an agent for its registry copy");
        unseen.push(unseenAt(where, reason));
      }
    }
  };
  await Promise.all(Array.from({ length: AT_ONCE_MAX }, work));
  signal.throwIfAborted();
  return { answers, unseen };
}

/** Describes why the registry copy at this address is unavailable. */
export function unseenAt(address: string, error: unknown): Unseen {
  const denied =
    isKind(error, "access_denied") ||
    (error instanceof AttemptFailed && error.failure.code === "access_denied");
  return { address, cause: causeOf(error), denied };
}

/**
 * Queries one agent, or returns null if it was already queried at another address. If it recently had a leader, waits
 * for a possible election and queries again.
 */
async function askOne(
  deps: Deps,
  { where, find }: Target,
  options: Options,
  signal: AbortSignal,
): Promise<Answer | null> {
  const holder = await answerWithin(deps.clock, ASK_MS_MAX, signal, find);
  if (options.asked.has(holder.peer)) return null;
  options.asked.add(holder.peer);
  let answer = await converse(deps, holder, options, signal);
  const { leader, age_ms } = answer.reply;
  if (!leader && age_ms !== null && age_ms < ELECTION_MS) {
    await deps.clock.sleep(ELECTION_MS - age_ms, signal);
    answer = await converse(deps, holder, options, signal);
  }
  return { where, holder, ...answer };
}

async function converse(
  { transport, scram, clock, self }: Deps,
  holder: PeerAddresses,
  { credentials, clusterId }: Options,
  signal: AbortSignal,
): Promise<Pick<Answer, "reply" | "head" | "refusal">> {
  await using channel = await answerWithin(clock, ASK_MS_MAX, signal, (inTime) =>
    transport.openJoin(holder, inTime),
  );
  const reply = await answerWithin(clock, ASK_MS_MAX, signal, (inTime) => askForCopy(channel, inTime));
  const foreign = clusterId !== null && clusterId !== reply.cluster_id;
  if (reply.leader || reply.recovering || foreign) return { reply, head: null, refusal: null };
  if (credentials === null) return { reply, head: null, refusal: new Error(NO_CREDENTIALS) };
  try {
    const head = await answerWithin(clock, PROVE_MS_MAX, signal, (inTime) =>
      proveToHolder({ scram, self }, channel, { credentials, reply }, inTime),
    );
    return { reply, head, refusal: null };
  } catch (error) {
    return { reply, head: null, refusal: error };
  }
}

function causeOf(error: unknown): string {
  if (isKind(error, "peer_unreachable")) return "it cannot be reached";
  if (isKind(error, "peer_timeout")) return "it did not answer in time";
  if (error instanceof AppError || error instanceof Error) return error.message;
  return String(error);
}
