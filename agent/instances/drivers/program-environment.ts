import type { SystemSetting } from "#agent/ports/instances.ts";
import { mountPointOf } from "#agent/privileged/container-config.ts";
import { childEnvironment } from "#agent/host/programs/child-environment.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import type { LaunchSpec } from "./driver-interface.ts";
import { IMAGE_MOUNT_POINT } from "#agent/ports/privileged.ts";

type ResolvedProgram = Pick<NonNullable<LaunchSpec["program"]>, "command" | "user">;

export async function resolveProgram(
  { system: desired, program: given, imageDirectory }: LaunchSpec,
  systems: readonly SystemSetting[],
): Promise<ResolvedProgram> {
  if (given !== undefined) return given;
  const { command = null, user = null } =
    systems.find(({ name, kind }) => name === desired && kind === "process") ?? {};
  if (command === null) throw new Error(`this host does not offer image ${desired}`);
  const [program, ...args] = command;
  const path =
    imageDirectory === undefined
      ? program
      : program.replace(`${IMAGE_MOUNT_POINT}/`, () => `${imageDirectory}/`);
  if (!(await hasProgram(path))) throw new Error(`the executable ${program} was not found on this host`);
  return { command: (port) => [program, ...args.map((arg) => withPort(arg, port))], user };
}

/**
 * Expands `$PORT`, except in an argument with whitespace, which may be a script that expands its own variables. No
 * other variable is expanded, because its value could be run as code.
 */
function withPort(arg: string, port: number): string {
  return /\s/.test(arg) ? arg : arg.replaceAll(/^\$PORT$|\$\{PORT\}/g, String(port));
}

export function requestedPort({ params }: LaunchSpec): number | null {
  const port = Number(params["port"] ?? "");
  return Number.isInteger(port) && port > 0 && port <= 65_535 ? port : null;
}

/** Returns the environment variables that describe an instance, named as for Ganeti's OS scripts. */
export function instanceEnvironment(
  { uuid, name, system: os, home, disks, nics, params, program }: LaunchSpec,
  { directory, port }: { readonly directory: string; readonly port: number },
): Record<string, string> {
  const paramVariables = Object.entries(params).map(([key, value]) => [
    `OSP_${key.toUpperCase().replaceAll(/[^A-Z0-9]/g, "_")}`,
    value.replaceAll("\0", ""),
  ]);
  const devices = [
    ...disks.flatMap(({ path, size }, i) => [
      [`DISK_${i}_PATH`, program?.container === undefined ? path : mountPointOf(i)],
      [`DISK_${i}_SIZE`, String(size)],
    ]),
    ...nics.flatMap(({ mac, ip }, i) => [
      [`NIC_${i}_MAC`, mac],
      [`NIC_${i}_IP`, ip ?? ""],
    ]),
  ];
  return childEnvironment("hosted", {
    ...(Object.fromEntries([...paramVariables, ...devices]) as Record<string, string>),
    HOME: home,
    PORT: String(port),
    INSTANCE_NAME: name,
    INSTANCE_UUID: uuid,
    INSTANCE_OS: os,
    DISK_COUNT: String(disks.length),
    NIC_COUNT: String(nics.length),
    MUSTER_INSTANCE: directory,
  });
}

/** Returns the instance's own variables, with the paths of its secret files. QEMU gets none: they are the guest's. */
export function ownVariables(
  { environment, secretFiles = {}, program }: LaunchSpec,
  secretsDirectory: string,
): Record<string, string> {
  const paths = Object.keys(secretFiles).map((name) => [name, `${secretsDirectory}/${name}`] as const);
  return program?.isMachine ? {} : { ...environment, ...Object.fromEntries(paths) };
}
