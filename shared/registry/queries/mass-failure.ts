import type { MemberId } from "#shared/lib/ids.ts";
import type { Member } from "#shared/registry/records/member.ts";
import type { RegistryState } from "#shared/registry/state.ts";
import { isVacant } from "./rehearsal.ts";

/** Hosts that fail within this time of each other have failed at once. */
const AT_ONCE_MS = 300_000;
export const PACE_INTERVAL_MS = 10_000;
const HOSTS_PER_REPLACEMENT = 10;

export interface MassFailure {
  /** The hosts that went silent at once, and still are. */
  readonly silent: readonly Member[];
  /** How many hosts were in service before. */
  readonly total: number;
  /** How many replacements each controller may start in `PACE_INTERVAL_MS`. */
  readonly replacementsMax: number;
}

/**
 * Detects that over half of the hosts have gone silent at once. The cause is then more likely the network or muster than
 * the hosts, and replacing all their work would overload the others. Hosts that had failed earlier do not count.
 */
export function massFailureOf(
  { members, at }: Pick<RegistryState, "members" | "at">,
  isSilent: (peer: MemberId) => boolean,
): MassFailure | null {
  const hosts = [...members.values()].filter(
    (one) => one.status === "active" && !one.outOfService && !isVacant(one),
  );
  const timeOf = ({ failedAt }: Member): number => failedAt ?? at;
  const all = hosts.filter(({ peer }) => isSilent(peer)).toSorted((a, b) => timeOf(a) - timeOf(b));
  const replacementsMax = Math.ceil((hosts.length - all.length) / HOSTS_PER_REPLACEMENT);
  for (const [earlier, first] of all.entries()) {
    const silent = all.slice(earlier).filter((one) => timeOf(one) - timeOf(first) <= AT_ONCE_MS);
    const total = hosts.length - earlier;
    if (silent.length > 1 && 2 * silent.length > total) return { silent, total, replacementsMax };
  }
  return null;
}
