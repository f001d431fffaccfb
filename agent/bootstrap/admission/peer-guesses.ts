import type { JoinHello } from "#agent/bootstrap/protocol/join-messages.ts";
import type { Guesser } from "#agent/ports/credentials.ts";
import type { StrangerChannel } from "#agent/ports/transport.ts";

/** Failed authentications allowed per peer before throttling; enough for an operator's typos. */
const FREE_PER_PEER = 10;
/**
 * Failed authentications allowed across all peers. This is the effective limit, as peer ids are free to generate. A
 * hundred concurrent joins stay below it.
 */
const FREE_OF_ALL = 120;

/**
 * Returns the rate-limit keys charged for a peer's failed authentication. The source address comes first, so that
 * clients at other addresses are queued ahead of an attacker. Tokens and certificates cannot be guessed, so they do not
 * share the password limits.
 */
export function peerGuesses(
  { remote, source }: Pick<StrangerChannel, "remote" | "source">,
  means: JoinHello["means"]["by"],
): readonly [Guesser, ...Guesser[]] {
  const peer: Guesser = { name: `peer ${remote}`, free: FREE_PER_PEER };
  if (means !== "password") return [peer];
  return [
    { name: `strangers at ${source}`, free: FREE_OF_ALL },
    peer,
    { name: "all strangers", free: FREE_OF_ALL },
  ];
}
