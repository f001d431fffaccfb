// oxlint-disable-next-line no-restricted-imports -- reads only /sys and /proc
import { existsSync, readdirSync, readFileSync } from "node:fs";

const SECTOR_BYTES = 512;

function readSysfs(device: string, name: string): string {
  try {
    return readFileSync(`/sys/block/${device}/${name}`, "utf8").trim();
  } catch {
    return "";
  }
}

export interface WriteCounters {
  readonly completed: number;
  readonly pending: number;
  readonly bytes: number;
}

/** The block device of a volume that is served on this host; see agent/privileged/volumes/volume-device.sh. */
export class LoopDevice {
  readonly #file: string;
  #device = "";

  constructor(name: string) {
    this.#file = `/run/volume-${name}`;
  }

  /** A host that is itself a container may lack /sys/fs/ext4. */
  isMounted(): boolean {
    const device = this.#find();
    return device !== "" && existsSync(`/proc/fs/ext4/${device}`);
  }

  /** See the kernel's Documentation/block/stat.rst. */
  writes(): WriteCounters {
    const device = this.#find();
    const numbers = (name: string): number[] => readSysfs(device, name).split(/\s+/).map(Number);
    const [stat, [, pending = 0]] = [numbers("stat"), numbers("inflight")];
    return { completed: stat[4] ?? 0, pending, bytes: (stat[6] ?? 0) * SECTOR_BYTES };
  }

  #find(): string {
    const isOwn = (device: string): boolean =>
      device.startsWith("loop") && readSysfs(device, "loop/backing_file") === this.#file;
    if (!isOwn(this.#device)) this.#device = readdirSync("/sys/block").find(isOwn) ?? "";
    return this.#device;
  }
}
