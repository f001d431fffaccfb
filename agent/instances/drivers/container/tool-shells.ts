import { randomBytes } from "node:crypto";
import { once } from "node:events";
// oxlint-disable-next-line no-restricted-imports -- works in a private directory
import { readdir, rm } from "node:fs/promises";
import type { Socket } from "node:net";
import { basename, join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";

import { CONTAINER_INIT_PATH, EXEC_SOCKET, type Runner } from "#agent/instances/drivers/driver-interface.ts";
import type { PauseOptions, WritePause } from "#agent/instances/drivers/write-pause.ts";
import { makeDirectory } from "#agent/lib/files/make-directory.ts";
import { WorkloadPath } from "#agent/lib/files/workload-path.ts";
import type { Container, VolumeMount } from "#agent/ports/privileged.ts";
import { frameDecoder, FRAME, startFrame, type Frame } from "#shared/contract/exec-frames.ts";
import { errorMessage } from "#shared/lib/error-message.ts";
import { createDisk, EMPTY_DISK_BYTES } from "./ext4-disks.ts";
import { clearToolContainer, runToolContainer, toolDisk } from "./tool-container.ts";

const PREFIX = "shell-";
const POLL_MS = 50;
const START_TIMEOUT_MS = 60_000;

/** Starts a shell script in a tool container. The connection carries frames, and closes when the signal aborts. */
export type StartScript = (script: string, signal: AbortSignal) => Promise<Socket>;

/** Freezes the file systems that a tool container mounts as its own, for all their users. */
type FreezeMounts = (limits: Pick<PauseOptions, "seconds" | "signal">) => Promise<WritePause>;

interface Options {
  readonly directory: string;
  readonly runtime: Container["runtime"] | Error;
}

/** Runs tool containers that wait for scripts, whose input and output the agent relays. */
export class ToolShells {
  readonly #runner: Runner;
  readonly #options: Options;

  constructor(runner: Runner, options: Options) {
    [this.#runner, this.#options] = [runner, options];
  }

  /** Removes what a killed agent has left. It lists that at once, so call it before the first `run`. */
  async clear(): Promise<void> {
    const { directory } = this.#options;
    for (const name of await readdir(directory).catch(() => [])) {
      if (!name.startsWith(PREFIX)) continue;
      await clearToolContainer(this.#runner, join(directory, name));
      await rm(join(directory, name), { recursive: true, force: true });
    }
  }

  /** Runs `work` with a container that has these mounts. The container is gone afterwards, and also if the agent dies. */
  async run(
    mounts: readonly VolumeMount[],
    work: (start: StartScript, freeze: FreezeMounts) => Promise<void>,
  ): Promise<void> {
    const { runtime, directory: parent } = this.#options;
    if (runtime instanceof Error) throw runtime;
    const directory = join(parent, `${PREFIX}${randomBytes(8).toString("hex")}`);
    const [disk, done, ended] = [toolDisk(directory, "root"), new AbortController(), new AbortController()];
    await using stack = new AsyncDisposableStack();
    stack.defer(() => rm(directory, { recursive: true, force: true }));
    await makeDirectory(directory, 0o700);
    await createDisk(disk, EMPTY_DISK_BYTES);
    const tool = { runtime, directory, disks: [disk], mounts, command: [CONTAINER_INIT_PATH, "-P"] } as const;
    const running = runToolContainer(this.#runner, tool, done.signal)
      .catch(errorMessage)
      .then((why) => ended.abort(new Error(`its helper container has ended: ${why ?? "it was stopped"}`)));
    stack.defer(() => (done.abort(), running));
    const start = async (script: string, signal: AbortSignal, type: number = FRAME.start) => {
      signal.throwIfAborted();
      const socket = new WorkloadPath(directory).below(EXEC_SOCKET).connectSync();
      const close = (): void => void socket.destroy();
      signal.addEventListener("abort", close);
      socket.on("error", close).once("close", () => signal.removeEventListener("abort", close));
      await once(socket, "connect", { signal });
      socket.write(startFrame(["sh", "-ec", script], undefined, type));
      return socket;
    };
    // A container counts as running a moment before its runtime can run anything in it.
    const starting = AbortSignal.any([ended.signal, AbortSignal.timeout(START_TIMEOUT_MS)]);
    const isReady = async (): Promise<boolean> => {
      for await (const { type, data } of framesOf(await start("true", starting)))
        if (type === FRAME.exit) return data[0] === 0;
      return false;
    };
    while (!(await isReady().catch(() => false))) {
      starting.throwIfAborted();
      await sleep(POLL_MS);
    }
    (await start("cat", ended.signal, FRAME.startLast)).resume();
    const disks = 1 + mounts.filter(({ isOwn }) => isOwn).length;
    await work(start, (limits) => this.#runner.pauseWrites(basename(directory), { ...limits, disks }));
  }
}

/** Yields a script's frames up to its exit code, and closes the connection. Rejects if that ends earlier. */
export async function* framesOf(socket: Socket): AsyncGenerator<Frame> {
  const decode = frameDecoder();
  for await (const chunk of socket as AsyncIterable<Buffer>) {
    const frames = decode(chunk);
    yield* frames;
    if (frames.at(-1)?.type === FRAME.exit) return;
  }
  throw new Error("its helper container has ended");
}
