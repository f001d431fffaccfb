import { WorkloadPath } from "#agent/lib/files/workload-path.ts";

/** HAProxy's directory, below that of the host's load balancer. */
export const HAPROXY_DIRECTORY = "host";
/** The files that exist only while a site needs them. */
const SITE_FILE = /\.(?:pem|list|map)$/;

/** The files in HAProxy's directory. */
export class HaproxyFiles {
  readonly #directory: WorkloadPath;
  #written = new Map<string, string>();

  constructor(directory: string) {
    this.#directory = new WorkloadPath(directory);
  }

  /** Has the next `write` write all files. */
  forget(): void {
    this.#written = new Map();
  }

  /** Writes the files that have changed, in their order, and removes those of former sites. */
  async write(contents: Readonly<Record<string, string>>): Promise<void> {
    const changed = Object.entries(contents).filter(([name, text]) => this.#written.get(name) !== text);
    if (changed.length === 0) return;
    for (const [name, text] of changed) {
      this.#written.delete(name);
      await this.#writeReadable(name, text);
      this.#written.set(name, text);
    }
    for (const name of await this.#directory.list()) {
      if (!SITE_FILE.test(name) || Object.hasOwn(contents, name)) continue;
      this.#written.delete(name);
      await this.#directory.below(name).remove();
    }
  }

  /** Writes a file that HAProxy can read as another user. No third user can enter the directory. */
  async #writeReadable(name: string, content: string): Promise<void> {
    await this.#directory.below(name).write(content);
    await using file = await this.#directory.below(name).open();
    await file.chmod(0o644);
  }
}
