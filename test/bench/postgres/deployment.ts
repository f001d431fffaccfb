import { readFile } from "node:fs/promises";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { Client } from "pg";

import { errorCode } from "#shared/lib/system-error-code.ts";

const POLL_MS = 200;
const WAIT_MS_MAX = 180_000;

/** Three PostgreSQL servers behind a proxy. A commit waits for one of the two standbys. */
export interface Deployment {
  readonly label: string;
  /** The period of the loop that notices a fault. Faults come at a random point of it. */
  readonly loopMs: number;
  /** Waits until the deployment is whole, and ready for its next failover. */
  readonly settle: (round: number) => Promise<Primary>;
}

export interface Primary {
  /** The application's URL at a proxy that is not on the primary's host, and at the primary itself. */
  readonly url: string;
  readonly directUrl: string;
  readonly dataDirectory: string;
  /** Returns all processes of the primary's host. */
  readonly processes: () => Promise<readonly number[]>;
  /** Starts the host again, after its processes were killed. */
  readonly boot: () => Promise<void>;
}

export async function postmasterOf({ dataDirectory }: Primary): Promise<number> {
  return Number.parseInt(await readFile(join(dataDirectory, "postmaster.pid"), "utf8"), 10);
}

export function signalAll(pids: readonly number[], signal: NodeJS.Signals): void {
  for (const pid of pids)
    try {
      process.kill(pid, signal);
    } catch (error) {
      if (errorCode(error) !== "ESRCH") throw error;
    }
}

export async function connect(url: string, timeoutMs = WAIT_MS_MAX): Promise<Client & Disposable> {
  const timeouts = { connectionTimeoutMillis: timeoutMs, query_timeout: WAIT_MS_MAX };
  const client = new Client({ connectionString: url, ...timeouts }).on("error", () => {});
  await client.connect();
  return Object.assign(client, { [Symbol.dispose]: () => void client.end().catch(() => {}) });
}

/** Runs one statement on a connection of its own. */
export async function queryOnce<Row>(url: string, text: string): Promise<Row[]> {
  using client = await connect(url);
  return (await client.query(text)).rows as Row[];
}

/** Returns the first result of `check` that is not null. A rejection counts as null. */
export async function poll<T>(what: string, check: () => Promise<T | null>): Promise<T> {
  const deadlineMs = performance.now() + WAIT_MS_MAX;
  let cause: unknown;
  while (performance.now() < deadlineMs) {
    const result = await check().catch((error: unknown) => ((cause = error), null));
    if (result !== null) return result;
    await sleep(POLL_MS);
  }
  throw new Error(`timed out waiting until ${what}`, { cause });
}
