import { once } from "node:events";
import type { Duplex } from "node:stream";

import type { Clock } from "#agent/ports/clock.ts";
import type { AttachedCommand } from "#agent/ports/instances.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { encodeFrame, FRAME, startFrame } from "#shared/contract/exec-frames.ts";
import { AppError } from "#shared/errors/app-error.ts";
import { awaitsCommand } from "#shared/registry/queries/instance-owners.ts";
import type { Instance } from "#shared/registry/records/instance.ts";
import { CONTAINER_INIT_PATH } from "./drivers/driver-interface.ts";
import type { HostDrivers } from "./host-drivers.ts";
import { requireInstance } from "./path-component-validation.ts";

/** How long a started instance may take to accept commands. */
const READY_MS_MAX = 15_000;
const POLL_MS = 50;

interface Deps {
  readonly registry: Registry;
  readonly clock: Pick<Clock, "sleep">;
  readonly drivers: Pick<HostDrivers, "connectForCheck" | "entrypointOf">;
}

/**
 * Starts a user's command in the one-off instance that waits for it. The instance ends when the returned connection
 * does, so neither a lost client nor a restarted agent leaves it running.
 */
export async function attachCommand(deps: Deps, uuid: string, attached: AttachedCommand): Promise<Duplex> {
  const { registry, clock, drivers } = deps;
  const instance = requireInstance(registry, uuid);
  const refusal = (reason: string) => new AppError("change_refused", { what: "run the command", reason });
  if (!awaitsCommand(instance)) throw refusal("the instance was not started for it");
  const deadline = AbortSignal.timeout(READY_MS_MAX);
  for (; !deadline.aborted; await clock.sleep(POLL_MS)) {
    if (instance.kind === "container" && !(await isContainerReady(deps, instance, deadline))) continue;
    const words = [...(await drivers.entrypointOf(instance)), ...attached.command];
    const connection = await drivers.connectForCheck(instance, words, { isImagesOwn: false });
    if (connection === null) continue;
    connection.socket.write(startFrame(connection.command, attached.terminal, FRAME.startLast));
    return connection.socket;
  }
  throw refusal("its instance does not accept commands; the host needs perl");
}

/** A container counts as running a moment before its runtime can run anything in it. */
async function isContainerReady(
  { drivers }: Deps,
  instance: Instance,
  signal: AbortSignal,
): Promise<boolean> {
  const probe = await drivers.connectForCheck(instance, [CONTAINER_INIT_PATH, "-V"], { isImagesOwn: false });
  if (probe === null) return false;
  const { socket, command } = probe;
  socket.write(encodeFrame({ type: FRAME.check, data: Buffer.from(command.join("\0")) }));
  const closed = once(socket, "close", { signal }).then(() => []);
  const [reply] = (await Promise.race([once(socket, "data", { signal }), closed]).catch(
    () => [],
  )) as Buffer[];
  socket.destroy();
  return reply?.[0] === 0;
}
