import { mkdir, open, rm } from "node:fs/promises";
import { join } from "node:path";

import { run } from "#test/faults/netns/run-command.ts";
import { pause } from "#test/faults/netns/load-generator.ts";

/** EXT4_IOC_SHUTDOWN with EXT4_GOING_FLAGS_NOLOGFLUSH: discards data not yet written to the device. */
const SHUTDOWN_SCRIPT = `
  open(my $disk, "<", $ARGV[0]) or die "$!\\n";
  my $how = pack("L", 2);
  ioctl($disk, 0x8004587d, $how) or die "$!\\n";
`;

/** Maximum time for killed processes to exit. */
const EXIT_TIMEOUT_MS = 30_000;

/** A small mounted disk image that loses unsynced data on a simulated power failure. */
export class Disk implements AsyncDisposable {
  readonly #directory: string;
  #image: string;

  private constructor(directory: string, image: string) {
    this.#directory = directory;
    this.#image = image;
  }

  static async create(directory: string, sizeMiB: number): Promise<Disk> {
    const memory = `${directory}.disk`;
    for (const path of [directory, memory]) await mkdir(path);
    await run("mount", "-t", "tmpfs", "none", memory);
    // Make the mount shared, or the disk would stay mounted forever in each host's mount namespace.
    await run("mount", "--bind", directory, directory);
    await run("mount", "--make-shared", directory);
    const image = join(memory, "image");
    const file = await open(image, "w");
    await file.truncate(sizeMiB * 1024 * 1024);
    await file.close();
    await run("mkfs.ext4", "-q", "-F", "-m", "0", image);
    const disk = new Disk(directory, image);
    await disk.#mount();
    return disk;
  }

  /** Discards unsynced data. Call immediately after killing all processes that use the disk. */
  async losePower(): Promise<void> {
    await run("perl", "-e", SHUTDOWN_SCRIPT, this.#directory);
  }

  async restorePower(): Promise<void> {
    // Retry the unmount, since killed processes may still be exiting.
    for (const deadlineMs = performance.now() + EXIT_TIMEOUT_MS; ; await pause(20)) {
      try {
        await run("umount", this.#directory);
        break;
      } catch (error) {
        if (performance.now() > deadlineMs) throw error;
      }
    }
    // Mount a copy of the image. A mount namespace created in the meantime keeps the shut-down file system alive, and
    // mounting the same image would reuse it.
    const before = this.#image;
    this.#image = `${before}+`;
    await run("cp", "--sparse=always", before, this.#image);
    await rm(before);
    await this.#mount();
  }

  async [Symbol.asyncDispose](): Promise<void> {
    for (const path of [this.#directory, this.#directory, `${this.#directory}.disk`])
      await run("umount", "--lazy", path);
  }

  async #mount(): Promise<void> {
    await run("mount", "-o", "loop", this.#image, this.#directory);
  }
}
