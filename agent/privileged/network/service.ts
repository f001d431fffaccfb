import { execFile } from "node:child_process";
import { existsSync } from "node:fs";
import { rm } from "node:fs/promises";
import { promisify } from "node:util";

import type { NetworkRequest, PrivilegedResponse } from "#agent/ports/privileged.ts";
import { NETWORK_SERVICE, networkArguments, toolArguments } from "#agent/privileged/systemd-units.ts";
import { isActive, stateOf } from "#agent/privileged/unit-state.ts";
import { applyNetwork, RECONCILER_SCRIPT } from "./apply.ts";

const run = promisify(execFile);

/** packaging/deb/prerm names it too. */
const DIRECTORY = "/run/muster-network";
/** Exists while the table of 0.6.0's `workload_ports_from` is loaded, which would drop the containers' calls. */
const FORMER_FIREWALL = "/run/muster-firewall";

/** Applies a host's network through the unit that keeps it. */
export async function setNetwork({ to }: NetworkRequest): Promise<PrivilegedResponse> {
  const start = async (): Promise<void> => {
    if (isActive(await stateOf(NETWORK_SERVICE))) return;
    await run("systemd-run", networkArguments(["/bin/bash", RECONCILER_SCRIPT, DIRECTORY]));
  };
  const tunnel = await applyNetwork(to, { directory: DIRECTORY, tag: "", start });
  if (existsSync(FORMER_FIREWALL)) {
    await run("systemctl", ["stop", "muster-firewall.servic[e]"]);
    await run(
      "systemd-run",
      toolArguments(["nft", "add table inet muster_ports; delete table inet muster_ports"], "network"),
    );
    await rm(FORMER_FIREWALL, { recursive: true });
  }
  return { tunnel };
}
