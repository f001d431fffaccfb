import { Type, type Static, type TSchema } from "typebox";
import { Value } from "typebox/value";

import { AttemptFailed } from "#agent/cluster/bootstrap/attempt/failure.ts";
import type { NonMemberChannel } from "#agent/ports/mesh-transport.ts";
import { BOOTSTRAP_ERROR_CODES } from "#shared/cluster/bootstrap/state-machine.ts";
import { AppError } from "#shared/errors/app-error.ts";

/** Timeout for each response of a member, which may have to commit a join or read its whole log. */
const RESPONSE_TIMEOUT_MS = 15_000;

/** Refusal with a bootstrap error code. A member may send it instead of any response, then disconnects. */
const Refused = Type.Object({
  refused: Type.Object({
    code: Type.Enum([...BOOTSTRAP_ERROR_CODES]),
    details: Type.Object({ message: Type.String({ maxLength: 2048 }) }),
  }),
});

/** Receives the next message on a join channel. Rejects with `peer_refused` if it does not match the schema. */
export async function receive<T extends TSchema>(
  channel: NonMemberChannel,
  schema: T,
  options: { readonly timeoutMs: number; readonly signal?: AbortSignal },
): Promise<Static<T>> {
  const body: unknown = await channel.receive(options);
  if (Value.Check(schema, body)) return body;
  throw protocolViolation(channel);
}

export function protocolViolation({ remote }: NonMemberChannel): AppError {
  return new AppError("peer_refused", { peer: remote, reason: "join protocol violation" });
}

/**
 * Receives a member's next response. Rejects with `AttemptFailed` on a refusal, and with `peer_unreachable`,
 * `peer_timeout` or `peer_refused` if the exchange breaks.
 */
export async function receiveResponse<T extends TSchema>(
  channel: NonMemberChannel,
  schema: T,
  signal: AbortSignal,
): Promise<Static<T>> {
  const options = { timeoutMs: RESPONSE_TIMEOUT_MS, signal };
  const response: unknown = await receive(channel, Type.Union([Refused, schema]), options);
  if (isRefusal(response)) throw new AttemptFailed(response.refused);
  return response as Static<T>;
}

function isRefusal(response: unknown): response is Static<typeof Refused> {
  return typeof response === "object" && response !== null && "refused" in response;
}
