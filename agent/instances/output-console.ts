import { Duplex } from "node:stream";

import type { Clock } from "#agent/ports/clock.ts";
import type { Runner } from "./drivers/driver.ts";

/** Under systemd each look is an order to root's part. Milliseconds. */
const LOOK_EVERY_MS = 1000;

interface Deps {
  readonly runner: Pick<Runner, "see" | "printed">;
  readonly clock: Pick<Clock, "sleep">;
}

/** The console of a program or a container: the last that it has printed, and all that follows until it ends. What is typed goes nowhere. */
export function outputConsole({ runner, clock }: Deps, uuid: string): Duplex {
  const over = new AbortController();
  const line = new Duplex({ read: () => undefined, write: (_bytes, _encoding, done) => done() });
  line.once("end", () => line.destroy()).once("close", () => over.abort());
  const follow = async (): Promise<void> => {
    for (let after: string | null = null; ;) {
      // Looked at first, so that its last words are not missed.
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
