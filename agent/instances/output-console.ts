import { Duplex } from "node:stream";

import type { Clock } from "#agent/ports/clock.ts";
import type { Runner } from "./drivers/driver-interface.ts";

/** Interval between polls for console output. Under systemd, each costs a request to the root helper. */
const POLL_INTERVAL_MS = 1000;

interface Deps {
  readonly runner: Pick<Runner, "inspect" | "readOutput">;
  readonly clock: Pick<Clock, "sleep">;
}

/** Streams a program's or container's recent and new output as a console until it exits. Discards input. */
export function outputConsole({ runner, clock }: Deps, uuid: string): Duplex {
  const closed = new AbortController();
  const stream = new Duplex({ read: () => undefined, write: (_bytes, _encoding, done) => done() });
  stream.once("end", () => stream.destroy()).once("close", () => closed.abort());
  const follow = async (): Promise<void> => {
    for (let after: string | null = null; ;) {
      // Check whether the instance still runs before reading, so that its final output is not missed.
      const { state } = await runner.inspect(uuid);
      const { data, next } = await runner.readOutput(uuid, after);
      stream.push(data);
      if (state !== "up") return;
      after = next;
      await clock.sleep(POLL_INTERVAL_MS, closed.signal);
    }
  };
  follow().then(
    () => stream.push(null),
    (error: unknown) => stream.destroy(error as Error),
  );
  return stream;
}
