import type { Machine } from "./system-reader.ts";

/** One line of /proc/self/mountinfo (proc(5)). */
export interface Mount {
  readonly mountPoint: string;
  /** The part of the filesystem that is mounted: `/` or a subdirectory. */
  readonly root: string;
  /** `major:minor` of the device; `0:…` for filesystems without one (btrfs, overlay, network). */
  readonly device: string;
  readonly filesystem: string;
  /** Device file or other mount source, such as `server:/export`. */
  readonly source: string;
}

/** Parses /proc/self/mountinfo, where spaces in paths are octal escapes (`\040`). */
export function parseMountInfo(text: string): readonly Mount[] {
  const mounts: Mount[] = [];
  for (const line of text.split("\n")) {
    // In a mountinfo line, a variable number of optional fields precedes the " - " separator.
    const [left, right] = line.split(" - ", 2).map((half) => half.split(" "));
    const [device, root, mountPoint] = [left?.[2], left?.[3], left?.[4]];
    const [filesystem, source] = [right?.[0], right?.[1]];
    if (
      device === undefined ||
      root === undefined ||
      mountPoint === undefined ||
      filesystem === undefined ||
      source === undefined
    )
      continue;
    mounts.push({
      mountPoint: unescape(mountPoint),
      root: unescape(root),
      device,
      filesystem: unescape(filesystem),
      source: unescape(source),
    });
  }
  return mounts;
}

/** Returns the deepest mount containing `path`. A later mount shadows an earlier one at the same point. */
export function mountOf(path: string, mounts: readonly Mount[]): Mount | null {
  let best: Mount | null = null;
  for (const mount of mounts) {
    const within =
      mount.mountPoint === "/" || path === mount.mountPoint || path.startsWith(`${mount.mountPoint}/`);
    if (within && mount.mountPoint.length >= (best?.mountPoint.length ?? 0)) best = mount;
  }
  return best;
}

/**
 * Resolves a directory bind-mounted onto itself to the host's original mount. systemd creates such mounts for a unit's
 * writable directories (ProtectSystem=strict).
 */
export function underlyingMount(mount: Mount, mounts: readonly Mount[]): Mount {
  const at = (one: Mount): string | null => {
    const base = one.root === "/" ? "" : one.root;
    if (mount.root !== base && !mount.root.startsWith(`${base}/`)) return null;
    return `${one.mountPoint === "/" ? "" : one.mountPoint}${mount.root.slice(base.length)}`;
  };
  const same = mounts.filter((one) => one.device === mount.device && at(one) === mount.mountPoint);
  return same.toSorted((a, b) => a.mountPoint.length - b.mountPoint.length)[0] ?? mount;
}

/** Whether a mount is on a spinning disk; null if it has no disk (network, memory, overlay). */
export async function isRotational(machine: Machine, mount: Mount): Promise<boolean | null> {
  const directories = [`/sys/dev/block/${mount.device}`];
  const name = /^\/dev\/([^/]+)$/.exec(mount.source)?.[1];
  if (name !== undefined) directories.push(`/sys/class/block/${name}`);
  for (const directory of directories) {
    // A partition has no `queue` in sysfs; use that of its parent directory, the disk.
    for (const queue of [`${directory}/queue`, `${directory}/../queue`]) {
      const flag = await machine.text(`${queue}/rotational`);
      if (flag === "0" || flag === "1") return flag === "1";
    }
  }
  return null;
}

function unescape(text: string): string {
  return text.replaceAll(/\\([0-7]{3})/g, (_, octal: string) =>
    String.fromCodePoint(Number.parseInt(octal, 8)),
  );
}
