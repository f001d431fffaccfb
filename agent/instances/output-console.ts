import { Duplex } from "node:stream";

import type { Clock } from "#agent/ports/clock.ts";
import type { Runner } from "./drivers/driver.ts";

/** Under systemd, each poll costs a request to the root helper. */
const LOOK_EVERY_MS = 1000;

interface Deps {
  readonly runner: Pick<Runner, "see" | "printed">;
  readonly clock: Pick<Clock, "sleep">;
}

/**
 * Returns a console that streams a program's or container's recent and new output until it exits. Input is discarded.
 */
export function outputConsole({ runner, clock }: Deps, uuid: string): Duplex {
  const over = new AbortController();
  const line = new Duplex({ read: () => undefined, write: (_bytes, _encoding, done) => done() });
  line.once("end", () => line.destroy()).once("close", () => over.abort());
  const follow = async (): Promise<void> => {
    for (let after: string | null = null; ;) {
      // Check the state before reading, so that the final output is not missed.
      const { state } = await runner.see(uuid);
      const { data, next } = await runner.printed(uuid, after);
      line.push(data);
      if (state !== "up") return;
      after = next;
      await clock.sleep(LOOK_EVERY_MS, over.signal);
    }
  };
  follow().then(
    () => line.push(null),
    (error: unknown) => line.destroy(error as Error),
  );
  return line;
}
