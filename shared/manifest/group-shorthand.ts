import { DEFAULT_START_TIMEOUT_S, policiesWith } from "#shared/contract/scaling-group-policies.ts";
import { isRecord } from "#shared/lib/json.ts";
import type { DefinedGroup } from "./group-template.ts";
import { compact, isSame, sortedMap } from "./section.ts";

// A scaling group's `port` stands for a load-balancing policy. So do `health` and `update.start_timeout_s` in a group
// that is not reconciled, or that dates from 0.4.0. Groups are compared and exported in the short form.

export type ShortGroup = DefinedGroup & { readonly port?: number };

/** Replaces the load-balancing policy with the fields that stand for it, if they say all of it. */
export function shortened<G extends Pick<DefinedGroup, "policies" | "health" | "update">>(
  group: G,
): G & { readonly port?: number } {
  const { balance, ...policies } = group.policies;
  const { vip, health_monitor: monitor, lb_status_timeout: startTimeout } = balance?.properties ?? {};
  const port = isRecord(vip) ? vip["protocol_port"] : undefined;
  const healthPath = isRecord(monitor) ? monitor["url_path"] : undefined;
  if (typeof port !== "number" || typeof startTimeout !== "number") return group;
  const path = typeof healthPath === "string" ? { healthPath } : {};
  if (!isSame(policiesWith({}, { port, startTimeout, ...path }), { balance })) return group;
  const update = {
    ...(startTimeout !== DEFAULT_START_TIMEOUT_S && { start_timeout_s: startTimeout }),
    ...group.update,
  };
  return { ...group, policies, port, ...compact({ health: group.health ?? path.healthPath, update }) };
}

/** Replaces `port` with its policy. */
export function withPortPolicy({ port, ...group }: ShortGroup): DefinedGroup {
  return port === undefined
    ? group
    : { ...group, policies: sortedMap(Object.entries(policiesWith(group.policies, { port }))) };
}

/** Describes a group by policies alone, as 0.4.0 does. Returns the field that no policy can express, if there is one. */
export function asPolicies(short: ShortGroup): DefinedGroup | "health" | "update" {
  const {
    health: healthPath,
    update: { start_timeout_s: startTimeout, ...others } = {},
    ...group
  } = withPortPolicy(short);
  if (Object.keys(others).length > 0) return "update";
  if (typeof healthPath === "object") return "health";
  try {
    return { ...group, policies: policiesWith(group.policies, compact({ healthPath, startTimeout })) };
  } catch (error) {
    if (error instanceof RangeError) return healthPath === undefined ? "update" : "health";
    throw error;
  }
}
