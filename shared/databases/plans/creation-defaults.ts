import { defaultDurabilityOf } from "#shared/model/durability-options.ts";
import { REPLICAS_DEFAULT } from "#shared/registry/records/replica-set.ts";
import type { JoinTaskParams } from "./provisioning-tasks.ts";

// What a database gets from a manifest or the native API if the request names no durability or no number of replicas.

export function initialDurabilityOf(
  named: JoinTaskParams["promise"] | undefined,
  options: Readonly<Record<string, unknown>>,
): Pick<JoinTaskParams, "promise" | "fast_by_choice"> {
  return {
    promise: named ?? defaultDurabilityOf(options),
    ...(named === "fast" && { fast_by_choice: true }),
  };
}

/** Without a named number, a database gets as many of the `usual` replicas as there are hosts, and the others later. */
export function initialReplicasOf(
  named: number | undefined,
  hosts: number,
  usual = REPLICAS_DEFAULT,
): { readonly count: number } & Pick<JoinTaskParams, "grows_to"> {
  if (named !== undefined) return { count: named };
  const count = Math.max(1, Math.min(usual, hosts));
  return { count, ...(count < usual && { grows_to: usual }) };
}
