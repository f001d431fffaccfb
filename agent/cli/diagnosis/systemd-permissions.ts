import { execFile } from "node:child_process";
import { promisify } from "node:util";

import type { UnitPermissions } from "./systemd-requirements.ts";

const RESPONSE_MS_MAX = 10_000;

/** Returns a systemd unit's permissions, or null if the unit does not exist and so restricts nothing. */
export async function readUnitPermissions(unit: string): Promise<UnitPermissions | null> {
  const properties = [
    "LoadState",
    "ReadWritePaths",
    "StateDirectory",
    "AmbientCapabilities",
    "ProtectHome",
    "KillMode",
  ];
  const response = await systemctl("show", unit, `--property=${properties.join(",")}`);
  if (response === null) return null;
  const found = new Map(
    response.split("\n").map((line) => {
      const at = line.indexOf("=");
      return [line.slice(0, at), line.slice(at + 1)] as const;
    }),
  );
  const words = (name: string): readonly string[] =>
    (found.get(name) ?? "").split(" ").filter((word) => word !== "");
  if (found.get("LoadState") !== "loaded") return null;
  // `systemctl show` does not list credentials, so parse them from the unit's text.
  const unitText = (await systemctl("cat", unit)) ?? "";
  return {
    readWritePaths: words("ReadWritePaths").map((path) => path.replace(/^[-+]+/, "")),
    stateDirectories: words("StateDirectory").map((name) => `/var/lib/${name}`),
    capabilities: words("AmbientCapabilities").map((name) => name.toLowerCase()),
    protectHome: found.get("ProtectHome") !== "no",
    credentials: [...unitText.matchAll(/^\s*(?:Load|Set)Credential(?:Encrypted)?=([^:\s]+)/gm)].map(
      ([, name = ""]) => name,
    ),
    killMode: found.get("KillMode") ?? "",
  };
}

async function systemctl(...argv: readonly string[]): Promise<string | null> {
  const response = await promisify(execFile)("systemctl", [...argv], { timeout: RESPONSE_MS_MAX }).catch(
    () => null,
  );
  return response?.stdout ?? null;
}
