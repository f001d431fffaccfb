import { mkdir, symlink } from "node:fs/promises";
import { join } from "node:path";

import { LvmVolumes } from "#agent/instances/storage/disks/lvm-volumes.ts";
import { volumeCommand } from "#agent/privileged/lvm-volumes.ts";
import { runTool, toolErrorMessage } from "#agent/lib/run-tool.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

interface VolumeGroup {
  readonly group: string;
  /** Directory for the volumes' device nodes. */
  readonly nodes: string;
  /** Environment variables for the LVM commands. */
  readonly env: Readonly<Record<string, string>>;
}

/** Returns a volume store that runs the root helper's script as the current user. */
export function volumesIn({ group, nodes, env }: VolumeGroup, log = new RecordingLog()): LvmVolumes {
  const agent = { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
  return new LvmVolumes(
    {
      sendRequest: (order) =>
        runTool(volumeCommand(order, { agent }, nodes), { env }).then(
          ({ stdout }) => stdout,
          (error: unknown) => Promise.reject(new Error(toolErrorMessage(error))),
        ),
      clock: { monotonicMs: () => 0 },
      log,
      stopped: new AbortController().signal,
    },
    { group, nodes },
  );
}

/** Creates a simulated 64 MiB volume group whose volumes are files in the `group` subdirectory. */
export async function simulatedGroup(directory: string): Promise<VolumeGroup> {
  const [bin, group] = [join(directory, "bin"), join(directory, "group")];
  for (const one of [bin, group]) await mkdir(one);
  for (const name of ["lvm", "blkdiscard", "mknod"])
    await symlink(join(import.meta.dirname, "../fakes/simulated-lvm.sh"), join(bin, name));
  return {
    group: "guests",
    nodes: join(directory, "nodes"),
    env: { PATH: `${bin}:/usr/bin:/bin`, GROUP: group },
  };
}
