import { addAbortSignal, type Duplex } from "node:stream";

import { OUTPUT_BYTES_MAX } from "#agent/lib/child-environment.ts";
import type { InsideChecks } from "#agent/ports/instances.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { encodeFrame, FRAME } from "#shared/contract/exec-frames.ts";
import { argumentsOf } from "#shared/model/health.ts";
import type { HostDrivers } from "./host-drivers.ts";
import { requireInstance } from "./path-component-validation.ts";
import type { Provisioning } from "./provisioning.ts";
import { trimOutputTail } from "./reconcile-outcome.ts";

const QUOTED_CHARS_MAX = 160;
const NOT_ACCEPTED =
  "the instance does not run commands yet; if muster 0.5.0 or earlier started it, restart it";

interface Deps {
  readonly registry: Registry;
  readonly redact: Provisioning["redact"];
  readonly drivers: Pick<HostDrivers, "connectForCheck" | "imageCheckOf">;
}

/** Has agent/privileged/check.pl run the commands of health checks. */
export function insideChecksOf({ registry, redact, drivers }: Deps): InsideChecks {
  return {
    imageCheckOf: async (uuid, signal) => drivers.imageCheckOf(requireInstance(registry, uuid), signal),
    async run(uuid, { command, image }, signal) {
      if (command === undefined) return null;
      const instance = requireInstance(registry, uuid);
      const words = argumentsOf(command);
      const connection = await drivers.connectForCheck(instance, words, { isImagesOwn: image === true });
      const reply = connection && (await exchange(connection.socket, connection.command, signal));
      const code = reply?.[0];
      if (reply === null || code === undefined) return NOT_ACCEPTED;
      if (code === 0) return null;
      const output = redact(
        { ...instance, command: [...words] },
        redact(instance, reply.subarray(1).toString()),
      );
      const tail = trimOutputTail(output).replaceAll(/\s+/g, " ").slice(-QUOTED_CHARS_MAX);
      return tail === "" ? `exit code ${code}` : `exit code ${code}: ${tail}`;
    },
  };
}

/** Returns the exit code as one byte, and then the end of the output. A program controls its end of the socket. */
async function exchange(socket: Duplex, command: readonly string[], signal: AbortSignal): Promise<Buffer> {
  let reply = Buffer.alloc(0);
  socket.write(encodeFrame({ type: FRAME.check, data: Buffer.from(command.join("\0")) }));
  for await (const chunk of addAbortSignal(signal, socket) as AsyncIterable<Buffer>) {
    reply = Buffer.concat([reply, chunk]);
    if (reply.length > OUTPUT_BYTES_MAX.check) break;
  }
  return reply.subarray(0, OUTPUT_BYTES_MAX.check + 1);
}
