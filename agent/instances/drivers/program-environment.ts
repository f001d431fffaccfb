import type { ImageSetting } from "#agent/ports/instances.ts";
import { mountPointOf } from "#agent/privileged/container-config.ts";
import { childEnvironment } from "#agent/lib/child-environment.ts";
import { hasProgram } from "#agent/host/programs/find-program.ts";
import { expandCommand } from "#shared/instances/command-expansion.ts";
import type { DesiredInstance, LaunchSpec } from "./driver-interface.ts";
import { IMAGE_MOUNT_POINT } from "#agent/ports/privileged.ts";

const MOUNT_POINT = new RegExp(String.raw`(?<![\w./])${IMAGE_MOUNT_POINT}(?![\w.-])`, "g");

type ResolvedProgram = Pick<NonNullable<LaunchSpec["program"]>, "command" | "user">;

/** Returns the command and the user of an instance that is a program. The command is null if the host lacks the image. */
export function programOf(
  instance: DesiredInstance,
  imageSettings: readonly ImageSetting[],
): Pick<ImageSetting, "command" | "user"> {
  const { command = null, user = null } =
    imageSettings.find(({ name, kind }) => name === instance.system && kind === "process") ?? {};
  const [program, ...args] = instance.command ?? [];
  return { command: command === null || program === undefined ? command : [program, ...args], user };
}

export async function resolveProgram(
  launch: LaunchSpec,
  imageSettings: readonly ImageSetting[],
  directory: string,
): Promise<ResolvedProgram> {
  const { system: desired, program: given, environment, secretFiles } = launch;
  if (given !== undefined) return given;
  const { command, user } = programOf(launch, imageSettings);
  if (command === null) throw new Error(`this host does not offer image ${desired}`);
  const [program] = command;
  if (!(await hasProgram(withImagePath(program, launch))))
    throw new Error(`the executable ${program} was not found on this host`);
  const own = withheld({ ...environment, ...secretFiles });
  return {
    command: (port) =>
      expandCommand(command, { ...instanceEnvironment(launch, { directory, port }), ...own }),
    user,
  };
}

/** Replaces the image's mount point, which exists only within a systemd unit, by its directory on the host. */
export function withImagePath(word: string, { imageDirectory }: Pick<LaunchSpec, "imageDirectory">): string {
  return imageDirectory === undefined ? word : word.replaceAll(MOUNT_POINT, () => imageDirectory);
}

/** Keeps the variables of an instance's `env` out of its command: they may be secrets, and all users see arguments. */
export function withheld(env: Readonly<Record<string, unknown>>): Record<string, null> {
  return Object.fromEntries(Object.keys(env).map((name) => [name, null]));
}

export function parameterVariables(params: LaunchSpec["params"]): Record<string, string> {
  return Object.fromEntries(
    Object.entries(params).map(([key, value]) => [
      `OSP_${key.toUpperCase().replaceAll(/[^A-Z0-9]/g, "_")}`,
      value.replaceAll("\0", ""),
    ]),
  );
}

/** Returns the environment variables that describe an instance, named as for Ganeti's OS scripts. */
export function instanceEnvironment(
  { uuid, name, system: os, home, disks, nics, params, program, listenAddress }: LaunchSpec,
  { directory, port }: { readonly directory: string; readonly port: number },
): Record<string, string> {
  const devices = [
    ...disks.flatMap(({ path, size, mount }, i) => [
      [`DISK_${i}_PATH`, program?.container === undefined ? path : (mount ?? mountPointOf(i))],
      [`DISK_${i}_SIZE`, String(size)],
    ]),
    ...nics.flatMap(({ mac, ip }, i) => [
      [`NIC_${i}_MAC`, mac],
      [`NIC_${i}_IP`, ip ?? ""],
    ]),
  ];
  return childEnvironment("hosted", {
    ...parameterVariables(params),
    ...(Object.fromEntries(devices) as Record<string, string>),
    HOME: home,
    PORT: String(port),
    ...(listenAddress !== undefined && { INSTANCE_ADDRESS: listenAddress }),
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
