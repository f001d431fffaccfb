import { isUnder } from "#shared/lib/paths.ts";

/** What the agent's settings require from its systemd unit. */
export interface UnitWishes {
  /** Directories that the agent writes to. */
  readonly folders: readonly string[];
  readonly ports: readonly number[];
  /** Names of the credentials that systemd must pass to the agent. */
  readonly credentials: readonly string[];
  /** Whether the agent starts databases or instances, which must survive an agent restart. */
  readonly startsPrograms: boolean;
}

/** The permissions that the systemd unit currently grants. */
export interface UnitRights {
  readonly readWritePaths: readonly string[];
  readonly stateFolders: readonly string[];
  readonly capabilities: readonly string[];
  readonly protectHome: boolean;
  readonly credentials: readonly string[];
  readonly killMode: string;
}

const HOMES = ["/home", "/root", "/run/user"];
const BIND = "cap_net_bind_service";

/** Returns the lines to add to a systemd drop-in; empty if the unit already meets all requirements. */
export function missingLines(wishes: UnitWishes, rights: UnitRights): readonly string[] {
  const elsewhere = foldersElsewhere(wishes, rights);
  const closed = elsewhere.filter((folder) => !rights.readWritePaths.some((path) => isUnder(folder, path)));
  const lines = closed.map((folder) => `ReadWritePaths=${folder}`);
  if (rights.protectHome && elsewhere.some((folder) => HOMES.some((home) => isUnder(folder, home)))) {
    lines.push("ProtectHome=no");
  }
  if (wishes.ports.some((port) => port < 1024) && !rights.capabilities.includes(BIND)) {
    lines.push("AmbientCapabilities=CAP_NET_BIND_SERVICE", "CapabilityBoundingSet=CAP_NET_BIND_SERVICE");
  }
  const lacking = wishes.credentials.filter((name) => !rights.credentials.includes(name));
  lines.push(...lacking.map((name) => `LoadCredential=${name}:/PATH/OF/THE/FILE`));
  if (wishes.startsPrograms && rights.killMode !== "process") lines.push("KillMode=process");
  return lines;
}

/** Returns the required directories outside systemd's `StateDirectory`, omitting those nested in another. */
export function foldersElsewhere({ folders }: UnitWishes, { stateFolders }: UnitRights): readonly string[] {
  const elsewhere = folders.filter((folder) => !stateFolders.some((own) => isUnder(folder, own)));
  const isInAnother = (folder: string): boolean =>
    elsewhere.some((other) => other !== folder && isUnder(folder, other));
  return [...new Set(elsewhere)].filter((folder) => !isInAnother(folder));
}
