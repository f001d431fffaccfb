import { execFile } from "node:child_process";
import { promisify } from "node:util";

import type { UnitRights } from "./unit-needs.ts";

const ANSWER_MS_MAX = 10_000;

/** Returns a systemd unit's permissions, or null if the unit does not exist and so restricts nothing. */
export async function rightsOf(unit: string): Promise<UnitRights | null> {
  const asked = [
    "LoadState",
    "ReadWritePaths",
    "StateDirectory",
    "AmbientCapabilities",
    "ProtectHome",
    "KillMode",
  ];
  const answer = await systemctl("show", unit, `--property=${asked.join(",")}`);
  if (answer === null) return null;
  const found = new Map(
    answer.split("\n").map((line) => {
      const at = line.indexOf("=");
      return [line.slice(0, at), line.slice(at + 1)] as const;
    }),
  );
  const words = (name: string): readonly string[] =>
    (found.get(name) ?? "").split(" ").filter((word) => word !== "");
  if (found.get("LoadState") !== "loaded") return null;
  // `systemctl show` does not list credentials, so parse them from the unit's text.
  const written = (await systemctl("cat", unit)) ?? "";
  return {
    readWritePaths: words("ReadWritePaths").map((path) => path.replace(/^[-+]+/, "")),
    stateFolders: words("StateDirectory").map((name) => `/var/lib/${name}`),
    capabilities: words("AmbientCapabilities").map((name) => name.toLowerCase()),
    protectHome: found.get("ProtectHome") !== "no",
    credentials: [...written.matchAll(/^\s*(?:Load|Set)Credential(?:Encrypted)?=([^:\s]+)/gm)].map(
      ([, name = ""]) => name,
    ),
    killMode: found.get("KillMode") ?? "",
  };
}

/** Runs `systemctl` and returns its stdout, or null on failure. */
async function systemctl(...argv: readonly string[]): Promise<string | null> {
  const answer = await promisify(execFile)("systemctl", [...argv], { timeout: ANSWER_MS_MAX }).catch(
    () => null,
  );
  return answer?.stdout ?? null;
}
