import { join } from "node:path";

import { writeFileAtomic } from "#agent/lib/files/atomic-write.ts";
import type { Clock } from "#agent/ports/clock.ts";
import type { Log } from "#agent/ports/log.ts";
import type { Registry } from "#agent/ports/registry.ts";
import { EngineUnreachable } from "#agent/databases/engines/engine-interface.ts";
import type { DecryptLogins } from "#shared/registry/queries/database-login-encryption.ts";
import { shardingOf, type Sharding } from "#shared/databases/plans/vshard-config.ts";
import { Loop } from "#agent/lib/wakeable-loop.ts";
import { errorMessage } from "#shared/lib/error-message.ts";

/** Unchanged sharding is reapplied this often, because the database may have restarted or loaded vshard. */
const REAPPLY_INTERVAL_MS = 10_000;
const RETRY_MS = 1000;

interface Deps {
  readonly registry: Pick<Registry, "state">;
  readonly openLogins: DecryptLogins;
  readonly clock: Clock;
  readonly log: Log;
  /** Applies the sharding configuration. Returns whether the database has vshard. */
  readonly shard: (sharding: Sharding) => Promise<boolean>;
}

/** Applies the sharding configuration to a Tarantool or, without vshard, to a file for the application. */
export class Sharder implements AsyncDisposable {
  readonly #deps: Deps;
  readonly #uuid: string;
  readonly #file: string;
  readonly #loop: Loop;
  #published = "";
  /** Why the newest sharding configuration is not applied. */
  error: string | null = null;

  constructor(deps: Deps, { uuid, workDir }: { readonly uuid: string; readonly workDir: string }) {
    this.#deps = deps;
    this.#uuid = uuid;
    this.#file = join(workDir, "sharding.json");
    this.#loop = new Loop(deps, () => this.#reconcile());
  }

  start(): void {
    this.#loop.start();
  }

  wake(): void {
    this.#loop.wake();
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.#loop[Symbol.asyncDispose]();
  }

  async #reconcile(): Promise<number> {
    const { registry, shard, log, openLogins } = this.#deps;
    const before = this.error;
    this.error = null;
    try {
      const sharding = shardingOf(registry.state, this.#uuid, openLogins);
      if (sharding === null) return REAPPLY_INTERVAL_MS;
      if (!(await shard(sharding))) await this.#publish(`${JSON.stringify(sharding, null, 2)}\n`);
      return REAPPLY_INTERVAL_MS;
    } catch (error) {
      if (error instanceof EngineUnreachable) return RETRY_MS;
      this.error = errorMessage(error);
      if (this.error !== before) log.warn({ err: error }, "failed to apply the sharding configuration");
      return REAPPLY_INTERVAL_MS;
    }
  }

  /** Writes sharding.json with owner-only permissions, because it contains logins. */
  async #publish(text: string): Promise<void> {
    if (text === this.#published) return;
    await writeFileAtomic(this.#file, text, 0o600);
    this.#published = text;
  }
}
