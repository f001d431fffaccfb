import { Type, type Static } from "typebox";

import { defineRpc } from "#agent/lib/rpc.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { TaskHandler } from "#agent/ports/jobs.ts";
import type { Membership } from "#agent/ports/membership.ts";
import type { Transport } from "#agent/ports/mesh-transport.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { AppError } from "#shared/errors/app-error.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { nameOf } from "#shared/registry/queries/members.ts";
import { anyBalancerHosts } from "#shared/scaling-groups/balancer-backends.ts";
import { AWAIT_BALANCERS_TASK, BALANCERS_WAIT_MS_MAX } from "#shared/scaling-groups/balancer-wait.ts";

const POLL_MS = 100;
const REQUEST_TIMEOUT_MS = 5000;

/** How a host's last attempt to configure its load balancer has ended. */
const Attempt = Type.Object({
  /** The log index that the host had applied when it began. */
  index: Type.Integer(),
  failure: Type.Union([Type.String(), Type.Null()]),
  /** Whether HAProxy rejects the configuration. Other failures may pass by themselves. */
  isRejected: Type.Boolean(),
});
export type Attempt = Static<typeof Attempt>;

const LAST_ATTEMPT = defineRpc("balancers.last_attempt", "bulk", {
  request: Type.Object({ index: Type.Integer() }),
  response: Attempt,
});

interface Deps {
  readonly transport: Pick<Transport, "self" | "request" | "onRequest">;
  readonly registry: Pick<Registry, "state">;
  readonly membership: Pick<Membership, "view">;
  readonly clock: Pick<Clock, "monotonicMs" | "sleep">;
  readonly balancers: { lastAttempt(index: number): Attempt };
}

/** Waits until the load balancers run what the job has changed, and responds to other hosts that do. */
export function balancerWaitHandler({
  transport,
  registry,
  membership,
  clock,
  balancers,
}: Deps): TaskHandler {
  LAST_ATTEMPT.handle(transport, ({ index }) => balancers.lastAttempt(index));
  const ask = async (peer: MemberId, index: number): Promise<Attempt> =>
    peer === transport.self
      ? balancers.lastAttempt(index)
      : LAST_ATTEMPT.call(transport, peer, { index }, { timeoutMs: REQUEST_TIMEOUT_MS });
  return {
    name: AWAIT_BALANCERS_TASK,
    async execute({ signal }) {
      const { index } = registry.state;
      const deadlineMs = clock.monotonicMs() + BALANCERS_WAIT_MS_MAX;
      let pending = anyBalancerHosts({ registry: registry.state, membership });
      for (; ; await clock.sleep(POLL_MS, signal)) {
        // A host that does not respond must not block a change. Status reports its load balancer once it is back.
        const attempts = await Promise.all(pending.map((peer) => ask(peer, index).catch(() => null)));
        const isOverdue = clock.monotonicMs() >= deadlineMs;
        pending = pending.filter((peer, i) => {
          const attempt = attempts[i] ?? null;
          if (attempt === null) return false;
          if (attempt.index < index) return !isOverdue;
          if (attempt.failure === null) return false;
          if (!attempt.isRejected && !isOverdue) return true;
          const what = `configure the load balancer on ${nameOf(registry.state, peer)}`;
          throw new AppError("change_refused", { what, reason: attempt.failure });
        });
        if (pending.length === 0) return null;
      }
    },
  };
}
