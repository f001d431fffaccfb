import { createHash } from "node:crypto";
import { mkdtemp, readFile, realpath, rmdir, stat, statfs } from "node:fs/promises";
import { basename, dirname, join, resolve } from "node:path";

import { writeFileAtomic } from "./atomic-write.ts";

/** The statfs(2) types of network file systems: NFS, SMB, CIFS, SMB2, Ceph, FUSE, 9P, AFS, Lustre and GPFS. */
const REMOTE_TYPES: ReadonlySet<number> = new Set([
  0x6969, 0x517b, 0xff_53_4d_42, 0xfe_53_4d_42, 0xc3_64_00, 0x65_73_55_46, 0x1_02_19_97, 0x53_46_41_4f,
  0xb_d0_0b_d0, 0x47_50_46_53,
]);

/**
 * A directory for backups or exports, which may be on a share. While the share is not mounted, writes would land on the local disk. A mount is
 * expected if fstab lists it, or if the directory was on it when it was last used.
 */
export class BackupDirectory {
  readonly #path: string;
  readonly #dataDir: string;
  readonly #fstab: string;
  /** File in the data directory that records the mount point on which the backup directory was last seen. */
  readonly #mountRecordFile: string;

  constructor(options: { readonly path: string; readonly dataDir: string; readonly fstab?: string }) {
    this.#path = resolve(options.path);
    this.#dataDir = options.dataDir;
    this.#fstab = options.fstab ?? "/etc/fstab";
    const key = createHash("sha256").update(this.#path).digest("hex").slice(0, 12);
    this.#mountRecordFile = join(options.dataDir, `mount-${key}`);
  }

  /** Describes the backup directory's expected mount if it is missing, otherwise returns null. Writes nothing. */
  async missingMount(): Promise<string | null> {
    const { real } = await resolvePath(this.#path);
    const expected = mountPointsIn(await textOf(this.#fstab)).map((point) => ({
      point,
      remedy: `remove it from ${this.#fstab}`,
    }));
    const recorded = await textOf(this.#mountRecordFile);
    if (recorded !== "") expected.push({ point: recorded, remedy: `delete ${this.#mountRecordFile}` });
    for (const { point, remedy } of expected) {
      const isAbove = contains(point, real) || contains(point, this.#path);
      if (!isAbove || (await this.#holdsData(point))) continue;
      if ((await mountPointOf(point)) !== (await resolvePath(point)).real)
        return `${point} is not mounted, so ${this.#path} is on the wrong disk; mount ${point}, or ${remedy} if the disk was removed permanently`;
    }
    return null;
  }

  /** Rejects if the backup directory's expected mount is missing; otherwise records its current mount. */
  async requireMounted(): Promise<void> {
    const missing = await this.missingMount();
    if (missing !== null) throw new Error(missing);
    const point = await mountPointOf(this.#path);
    if (!(await this.#holdsData(point)) && point !== (await textOf(this.#mountRecordFile)))
      await writeFileAtomic(this.#mountRecordFile, point, 0o600);
  }

  /** Whether the directory is on a network file system, and so outlives this host. */
  async isRemote(): Promise<boolean> {
    return REMOTE_TYPES.has((await statfs(await this.nearestExisting())).type >>> 0);
  }

  async nearestExisting(): Promise<string> {
    return (await resolvePath(this.#path)).existing;
  }

  /** Returns why this process cannot write to the backup directory, or null if it can. Never rejects. */
  async checkWritable(): Promise<string | null> {
    try {
      const missing = await this.missingMount();
      if (missing === null) await rmdir(await mkdtemp(join(await this.nearestExisting(), ".muster-probe-")));
      return missing;
    } catch (error) {
      const { code } = error as NodeJS.ErrnoException;
      const problem = `the agent cannot write to ${this.#path} (${code})`;
      return code === "EROFS"
        ? `${problem}; root can allow it with \`ReadWritePaths=${this.#path}\` in a drop-in for muster.service`
        : problem;
    }
  }

  /**
   * Returns whether a mount contains the data directory. Such a mount is not required to stay: it is not a network
   * share, and the operator may move the data to another disk.
   */
  async #holdsData(point: string): Promise<boolean> {
    return contains(point, (await resolvePath(this.#dataDir)).real);
  }
}

/** Parses mount points from fstab(5). Bind mounts are omitted, because they need not change the device number. */
function mountPointsIn(fstab: string): readonly string[] {
  return fstab.split("\n").flatMap((line) => {
    const [source = "", point = "", , options = ""] = line.trim().split(/\s+/);
    if (source.startsWith("#") || !point.startsWith("/") || /(?:^|,)r?bind(?:,|$)/.test(options)) return [];
    return [resolve(point.replaceAll(String.raw`\040`, " "))];
  });
}

/** Finds a mount point by device number, which ignores systemd's bind mounts for `ReadWritePaths`. */
async function mountPointOf(path: string): Promise<string> {
  let { existing: point } = await resolvePath(path);
  const { dev } = await stat(point);
  while (point !== "/" && (await stat(dirname(point))).dev === dev) point = dirname(point);
  return point;
}

/** Resolves a path's symbolic links, and also returns its longest existing prefix. */
async function resolvePath(path: string): Promise<{ readonly real: string; readonly existing: string }> {
  try {
    const real = await realpath(path);
    return { real, existing: real };
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ENOENT") throw error;
    const { real, existing } = await resolvePath(dirname(path));
    return { real: join(real, basename(path)), existing };
  }
}

function contains(directory: string, path: string): boolean {
  return directory === "/" || `${path}/`.startsWith(`${directory}/`);
}

function textOf(file: string): Promise<string> {
  return readFile(file, "utf8").catch(() => "");
}
