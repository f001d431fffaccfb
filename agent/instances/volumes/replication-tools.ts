import { hasProgram, watchProgram } from "#agent/host/programs/find-program.ts";
import { REPLICATION_PACKAGES } from "#shared/instances/volumes/redundancy.ts";

const PROGRAMS = ["qemu-storage-daemon", "qemu-nbd", "qemu-img", "nbdkit", "nbdfuse"];

/** Knows whether this host has the programs that replicate volumes. */
export class ReplicationTools {
  /** A phrase to follow the host's name, or null if it has them. */
  whyMissing: string | null = null;

  /** Looks for them now, and whenever one is installed. */
  async watch(onChange: () => void): Promise<Disposable> {
    const look = async (): Promise<void> => {
      const found = await Promise.all(PROGRAMS.map((name) => hasProgram(name)));
      this.whyMissing = found.includes(false)
        ? `cannot replicate volumes (install ${REPLICATION_PACKAGES})`
        : null;
    };
    const watchers = new DisposableStack();
    for (const name of PROGRAMS) watchers.use(watchProgram(name, () => void look().then(onChange)));
    await look();
    return watchers;
  }
}
