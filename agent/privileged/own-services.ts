import { execFile } from "node:child_process";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";

import type { OwnServiceRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { INHERITED_PROPERTIES, ownServiceArguments, serviceOf } from "./systemd-units.ts";
import { isActive, propertiesOf, stateOf } from "./unit-state.ts";

const run = promisify(execFile);

/** A unit that is between two of its restarts has no process. */
const RESTART_POLL = { everyMs: 50, timesMax: 20 };

/** Starts the unit of the lease watchdog or the database proxy unless it is active, or stops it. */
export async function setOwnService({ unit, to }: OwnServiceRequest): Promise<PrivilegedResponse> {
  const service = serviceOf(unit);
  const isRunning = isActive(await stateOf(service));
  if (to === null) {
    if (isRunning) await run("systemctl", ["stop", service]);
    return {};
  }
  if (!isRunning) {
    const agentUnit = await propertiesOf("muster.service", INHERITED_PROPERTIES);
    await run("systemd-run", ownServiceArguments(unit, to, agentUnit));
  }
  for (let polls = 1; ; polls += 1) {
    const pid = Number((await stateOf(service))["MainPID"]);
    if (pid !== 0 || polls === RESTART_POLL.timesMax) return { pid };
    await sleep(RESTART_POLL.everyMs);
  }
}
