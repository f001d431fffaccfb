import { isUnder } from "#shared/lib/file-path-checks.ts";

/** What the agent's settings require from its systemd unit. */
export interface UnitRequirements {
  /** Directories that the agent writes to. */
  readonly directories: readonly string[];
  readonly ports: readonly number[];
  /** Names of the credentials that systemd must pass to the agent. */
  readonly credentials: readonly string[];
  /** Whether the agent starts databases or instances, which must survive an agent restart. */
  readonly startsPrograms: boolean;
}

export interface UnitPermissions {
  readonly readWritePaths: readonly string[];
  readonly stateDirectories: readonly string[];
  readonly capabilities: readonly string[];
  readonly protectHome: boolean;
  readonly credentials: readonly string[];
  readonly killMode: string;
}

const HOMES = ["/home", "/root", "/run/user"];
const BIND = "cap_net_bind_service";

export function missingDropInLines(
  requirements: UnitRequirements,
  permissions: UnitPermissions,
): readonly string[] {
  const external = externalDirectories(requirements, permissions);
  const unwritable = external.filter(
    (directory) => !permissions.readWritePaths.some((path) => isUnder(directory, path)),
  );
  const lines = unwritable.map((directory) => `ReadWritePaths=${directory}`);
  if (
    permissions.protectHome &&
    external.some((directory) => HOMES.some((home) => isUnder(directory, home)))
  ) {
    lines.push("ProtectHome=no");
  }
  if (requirements.ports.some((port) => port < 1024) && !permissions.capabilities.includes(BIND)) {
    lines.push("AmbientCapabilities=CAP_NET_BIND_SERVICE", "CapabilityBoundingSet=CAP_NET_BIND_SERVICE");
  }
  const lacking = requirements.credentials.filter((name) => !permissions.credentials.includes(name));
  lines.push(...lacking.map((name) => `LoadCredential=${name}:/PATH/OF/THE/FILE`));
  if (requirements.startsPrograms && permissions.killMode !== "process") lines.push("KillMode=process");
  return lines;
}

/** Returns the required directories outside systemd's `StateDirectory`, omitting those nested in another. */
export function externalDirectories(
  { directories }: UnitRequirements,
  { stateDirectories }: UnitPermissions,
): readonly string[] {
  const external = directories.filter(
    (directory) => !stateDirectories.some((own) => isUnder(directory, own)),
  );
  const isInAnother = (directory: string): boolean =>
    external.some((other) => other !== directory && isUnder(directory, other));
  return [...new Set(external)].filter((directory) => !isInAnother(directory));
}
