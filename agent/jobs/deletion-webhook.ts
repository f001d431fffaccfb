import { BlockedAddressError } from "#agent/lib/outbound/ssrf-guard.ts";
import { outboundAddressFilter, type Network } from "#agent/lib/outbound/address-filter.ts";
import { callWebhook } from "#agent/lib/outbound/call-webhook.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { HostTask, TaskHandler } from "#agent/ports/jobs.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { effectivePolicies } from "#shared/scaling-groups/effective-policies.ts";
import { DELETION_HOOK_TASK, type DeletionHookParams } from "#shared/scaling-groups/plans/deletion-hook.ts";
import { backoffMs } from "#shared/lib/backoff.ts";
import type { PendingNodeRemoval } from "#shared/registry/records/pending-group-node-removal.ts";
import { isRehearsal } from "#shared/registry/queries/rehearsal.ts";

const CONCURRENT_CALLS_MAX = 8;
const CALL_TIMEOUT_MS = 10_000;
const BACKOFF_INITIAL_MS = 500;
const BACKOFF_MS_MAX = 8000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly clock: Clock;
  readonly log: Log;
}

/**
 * Calls a deletion policy's webhook once for each node about to be deleted. A 2xx status acknowledges the call; the
 * response body is never exposed. After a restart, nodes that still wait are sent again.
 */
export function deletionHookHandler(
  { registry, clock, log }: Deps,
  options: { readonly allowed: readonly Network[] },
): TaskHandler {
  /** Retries the deletion webhook until it acknowledges the scaling group node or the node no longer waits. */
  const notify = async (url: URL, { id, node }: PendingNodeRemoval, { job, signal }: HostTask) => {
    const body = { lifecycle_action_token: id, node_id: node, lifecycle_transition_type: "termination" };
    for (let retry = 0; ; retry += 1) {
      if (registry.state.departures.get(id)?.waits !== true) return;
      const call = AbortSignal.any([signal, AbortSignal.timeout(CALL_TIMEOUT_MS)]);
      try {
        const response = await callWebhook(url, body, {
          isAllowed: outboundAddressFilter(options.allowed),
          signal: call,
        });
        const { statusCode: status = 0 } = response.destroy();
        if (status >= 200 && status < 300) return;
        log.warn({ job, status }, "webhook rejected the notification");
      } catch (error) {
        signal.throwIfAborted();
        if (error instanceof BlockedAddressError) throw error;
        log.warn({ job, code: (error as NodeJS.ErrnoException).code }, "webhook did not respond");
      }
      await clock.sleep(backoffMs(retry, BACKOFF_INITIAL_MS, BACKOFF_MS_MAX), signal);
    }
  };

  return {
    name: DELETION_HOOK_TASK,
    execute: async (task) => {
      const { cluster: id, action } = task.params as DeletionHookParams;
      const cluster = registry.state.scalingGroups.get(id);
      const hook = cluster === undefined ? null : effectivePolicies(registry.state, cluster).deletion?.hook;
      if (typeof hook?.url !== "string") return null;
      if (isRehearsal(registry.state)) {
        task.appendLog("The webhook was not called: this cluster is a rehearsal.");
        return null;
      }
      const url = new URL(hook.url);
      const waiting = [...registry.state.departures.values()].filter(
        (one) => one.waits && one.action === action,
      );
      const queue = waiting.values();
      const worker = async (): Promise<void> => {
        for (const removal of queue) await notify(url, removal, task);
      };
      const calls = await Promise.allSettled(Array.from({ length: CONCURRENT_CALLS_MAX }, worker));
      const failure: unknown = calls.find(({ status }) => status === "rejected");
      task.signal.throwIfAborted();
      task.appendLog(
        failure === undefined
          ? `The webhook was notified about ${waiting.length} instance(s).`
          : "The webhook was not called: the setting senlin.webhooks_to does not allow its address.",
      );
      return null;
    },
  };
}
