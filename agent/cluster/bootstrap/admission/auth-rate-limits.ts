import type { JoinHello } from "#agent/cluster/bootstrap/protocol/join-messages.ts";
import type { AttemptSource } from "#agent/ports/credentials.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";

/** Failed authentications allowed per peer before throttling; enough for an operator's typos. */
const FREE_FAILURES_PER_PEER = 10;
/**
 * Failed authentications allowed across all peers. This is the effective limit, as peer ids are free to generate. A
 * hundred concurrent joins stay below it.
 */
const FREE_FAILURES_TOTAL = 120;

/**
 * Returns the rate-limit keys charged for a peer's failed authentication. The source address comes first, so that
 * clients at other addresses are queued ahead of an attacker. Tokens and certificates cannot be guessed, so they do not
 * share the password limits.
 */
export function authRateLimitKeys(
  { remote, source }: Pick<NonMemberChannel, "remote" | "source">,
  means: JoinHello["means"]["by"],
): readonly [AttemptSource, ...AttemptSource[]] {
  const peer: AttemptSource = { name: `peer ${remote}`, free: FREE_FAILURES_PER_PEER };
  if (means !== "password") return [peer];
  return [
    { name: `strangers at ${source}`, free: FREE_FAILURES_TOTAL },
    peer,
    { name: "all strangers", free: FREE_FAILURES_TOTAL },
  ];
}
