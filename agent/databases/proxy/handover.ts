import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import type { Server } from "node:net";

import { nameMainProcess } from "#agent/host/supervision/main-process.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import type { Successor } from "#shared/databases/proxy/control-messages.ts";

import type { Listener, ProxyPorts } from "./proxy-ports.ts";
import type { ProxyState } from "./stored-routes.ts";

// A proxy starts its successor as a child, and passes it the listening sockets over Node's IPC channel. Both accept
// from them until the successor serves, so no connection is refused. The two may be of different versions.

const HANDOVER_MS_MAX = 60_000;

type Offer =
  | { readonly type: "state"; readonly state: ProxyState }
  | ({ readonly type: "listener" } & Omit<Listener, "server">)
  | { readonly type: "end" };

type Reply = { readonly type: "started"; readonly build: string } | { readonly type: "serving" };

/** Calls `send` with the state now, and after every change until it is disposed. */
type WatchState = (send: (state: ProxyState) => void) => Disposable;

/**
 * Resolves once the successor serves all ports, and was sent the latest state. After a rejection it is gone, and this
 * process is the main one.
 */
export async function handOver(
  { command, build }: Successor,
  ports: ProxyPorts,
  watchState: WatchState,
): Promise<void> {
  const [program, ...args] = command;
  const { NOTIFY_SOCKET } = process.env;
  const child = spawn(program, args, {
    detached: true,
    stdio: ["ignore", "inherit", "inherit", "ipc"],
    env: childEnvironment("hosted", {
      HOME: process.cwd(),
      ...(NOTIFY_SOCKET !== undefined && { NOTIFY_SOCKET }),
    }),
  });
  const failure = new AbortController();
  const fail = (reason: string): void => failure.abort(new Error(`the new proxy ${reason}`));
  child.on("error", ({ message }) => fail(`failed: ${message}`));
  child.once("exit", (code, signal) => fail(`ended with ${signal ?? `exit code ${code}`}`));
  const deadline = setTimeout(
    () => fail(`did not serve within ${HANDOVER_MS_MAX / 1000} s`),
    HANDOVER_MS_MAX,
  );
  try {
    const started = await nextReply(child, failure.signal);
    if (started.type !== "started" || started.build !== build)
      throw new Error("the installed files have changed since the agent started; restart the agent");
    await nameMainProcess(".", child.pid ?? 0);
    const unsent = new Set<Promise<unknown>>();
    using _watch = watchState((state) => {
      const sent = new Promise((resolve) => child.send({ type: "state", state } satisfies Offer, resolve));
      unsent.add(sent);
      void sent.then(() => unsent.delete(sent));
    });
    for (const { server, ...listener } of ports.listeners)
      child.send({ type: "listener", ...listener } satisfies Offer, server);
    child.send({ type: "end" } satisfies Offer);
    await nextReply(child, failure.signal);
    while (unsent.size > 0) await Promise.race([...unsent, once(child, "exit", { signal: failure.signal })]);
  } catch (error) {
    await nameMainProcess(".", process.pid).catch(() => undefined);
    child.kill("SIGKILL");
    throw failure.signal.aborted ? failure.signal.reason : error;
  } finally {
    clearTimeout(deadline);
    if (child.connected) child.disconnect();
  }
}

async function nextReply(child: ChildProcess, signal: AbortSignal): Promise<Reply> {
  const [reply] = (await once(child, "message", { signal })) as [Reply];
  return reply;
}

/** Whether another proxy has started this process. */
export const isSuccessor = (): boolean => process.send !== undefined;

interface SuccessorDeps {
  /** Takes the adopted sockets. */
  readonly ports: ProxyPorts;
  /** Sets the routes: before any socket arrives, and again if they change during the handover. */
  readonly restore: (state: ProxyState) => void;
  readonly serve: () => Promise<void>;
}

/** The successor's side of `handOver`. Exits if its predecessor ends before it has passed everything on. */
export function takeOver(build: string, { ports, restore, serve }: SuccessorDeps): void {
  const reply = (message: Reply): void => void process.send?.(message, () => {});
  const abandon = (): void => process.exit(1);
  process.once("disconnect", abandon);
  process.on("message", (message, handle) => {
    const offer = message as Offer;
    if (offer.type === "state") restore(offer.state);
    // A socket arrives listening, so it must be adopted at once. One that was closed meanwhile is missing.
    else if (offer.type === "listener" && handle) ports.adopt({ ...offer, server: handle as Server });
    else if (offer.type === "end") {
      process.off("disconnect", abandon);
      void serve().then(() => reply({ type: "serving" }));
    }
  });
  reply({ type: "started", build });
}
