import { fileURLToPath } from "node:url";

import { runTool } from "#agent/lib/run-tool.ts";
import type { AcmeClient, AcmeFailure, AcmeLogin, NewOrder, PlacedOrder } from "#agent/ports/acme.ts";
import { readCaFile } from "./ca-file.ts";
import { failureOf } from "./ca-problems.ts";

const CHILD_SCRIPT = fileURLToPath(new URL("./acme-child.ts", import.meta.url));
const CHILD_MS_MAX = 120_000;

type Call =
  | { readonly do: "place"; readonly login: AcmeLogin; readonly order: NewOrder }
  | { readonly do: "complete"; readonly login: AcmeLogin; readonly order: PlacedOrder }
  | { readonly do: "deactivate"; readonly login: AcmeLogin }
  | { readonly do: "revoke"; readonly directory: string; readonly pem: string }
  | { readonly do: "ask"; readonly directory: string; readonly chains: readonly string[] };

export type ChildRequest = Call & { readonly roots: readonly string[] | null };

/** Runs each call in a child process. `options` may change between calls. */
export function childProcessAcmeClient(options: { readonly caFile: string | null }): AcmeClient {
  const run = async <T>(request: Call, signal: AbortSignal): Promise<T | AcmeFailure> => {
    try {
      const roots = options.caFile === null ? null : await readCaFile(options.caFile);
      return JSON.parse(await runChild({ ...request, roots }, signal)) as T | AcmeFailure;
    } catch (error) {
      signal.throwIfAborted();
      return failureOf(error);
    }
  };
  return {
    placeOrder: (login, order, signal) => run({ do: "place", login, order }, signal),
    completeOrder: (login, order, signal) => run({ do: "complete", login, order }, signal),
    deactivateAccount: (login, signal) => run({ do: "deactivate", login }, signal),
    revoke: (directory, pem, signal) => run({ do: "revoke", directory, pem }, signal),
    renewalInfo: (directory, chains, signal) => run({ do: "ask", directory, chains }, signal),
  };
}

async function runChild(request: ChildRequest, signal: AbortSignal): Promise<string> {
  signal.throwIfAborted();
  const limits = { timeout: CHILD_MS_MAX, killSignal: "SIGKILL", signal } as const;
  const running = runTool([process.execPath, CHILD_SCRIPT], limits);
  // The keys go by stdin, which other users cannot see. An early exit is reported below.
  running.child.stdin?.on("error", () => undefined).write(`${JSON.stringify(request)}\n`);
  const { stdout } = await running.catch(({ killed, stderr = "" }: { killed?: boolean; stderr?: string }) => {
    const late = `the CA did not finish within ${CHILD_MS_MAX / 1000} s`;
    throw new Error(killed === true ? late : `the ACME client ended unexpectedly: ${stderr}`);
  });
  return stdout;
}
