import { Type } from "typebox";

import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import { excludingCpuWait, raceTimeout } from "#agent/lib/timeouts.ts";
import type { Clock } from "#agent/ports/clock.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { tryParseJson } from "#shared/lib/json.ts";
import { lazyValidator } from "#shared/lib/lazy-validator.ts";
import { ENGINE_RESPONSE_BYTES_MAX } from "#shared/lib/limits.ts";
import { Nullable } from "#shared/model/nullable.ts";
import { GUARD_SOCKET, type GuardReply, type GuardRequest } from "./guard/messages.ts";
import { errorCode } from "#shared/lib/system-error-code.ts";

const Text = Type.String({ maxLength: 4096 });
const Count = Type.Integer({ minimum: 0 });
const History = Type.Object({
  timeline: Count,
  ancestors: Type.Array(Type.Object({ timeline: Count, endLsn: Count })),
});

/** The guard runs as the server's user, so its replies are untrusted. */
const replyValidator = lazyValidator(
  Type.Object({
    state: Type.Object({
      version: Text,
      hasData: Type.Boolean(),
      wal: Nullable(Type.Object({ history: History, target: Count })),
      dataBytes: Count,
      walBytes: Count,
      server: Nullable(Text),
      isRestarting: Type.Boolean(),
      stoppedCleanly: Type.Boolean(),
      primary: Nullable(
        Type.Object({ term: Nullable(Count), hasLapsed: Type.Boolean(), isEnding: Type.Boolean() }),
      ),
      task: Nullable(
        Type.Object({ type: Type.Enum(["initialize", "clone", "rewind"]), bytes: Count, totalBytes: Count }),
      ),
      failure: Nullable(Type.Object({ message: Type.String(), isFinal: Type.Boolean() })),
      hasRewoundWal: Type.Boolean(),
    }),
    isOpen: Type.Optional(Type.Literal(true)),
    closed: Type.Optional(
      Type.Object({ systemId: Text, endLsn: Count, settings: Type.Record(Type.String(), Type.String()) }),
    ),
    changed: Type.Optional(Type.Array(Text)),
    refused: Type.Optional(Type.Object({ option: Text, reason: Type.String() })),
    error: Type.Optional(Type.String()),
    isDamaged: Type.Optional(Type.Literal(true)),
  }),
);

/** Sends one request to the guard in a replica's directory. The guard carries it out even after the timeout. */
export async function callGuard(
  clock: Clock,
  workDir: string,
  request: GuardRequest,
  timeoutMs: number,
): Promise<GuardReply> {
  const exchange = async (signal: AbortSignal): Promise<string> => {
    const socket = new WorkloadPath(workDir).below(GUARD_SOCKET).connectSync().setEncoding("utf8");
    signal.addEventListener("abort", () => socket.destroy());
    socket.write(`${JSON.stringify(request)}\n`);
    let text = "";
    for await (const chunk of socket) if ((text += String(chunk)).length > ENGINE_RESPONSE_BYTES_MAX) break;
    return text;
  };
  const text = await raceTimeout(excludingCpuWait(clock), timeoutMs, exchange, () => "").catch(
    (error: unknown) => {
      const isDown = ["ENOENT", "ECONNREFUSED"].includes(errorCode(error) ?? "");
      throw new EngineUnreachable(
        isDown ? "PostgreSQL is not running" : `PostgreSQL is unavailable: ${errorMessage(error)}`,
      );
    },
  );
  if (text === "") throw new EngineUnreachable("PostgreSQL did not respond");
  const reply = tryParseJson(text);
  if (!replyValidator.Check(reply)) throw new TypeError("PostgreSQL's guard responded in an unknown format");
  return reply;
}
