import { rm } from "node:fs/promises";
import { join } from "node:path";

import { expect, vi } from "vitest";

import { Diverged, type DesiredEngineState, type Lease } from "#agent/databases/engines/engine-interface.ts";
import { uptimeMs } from "#agent/host/supervision/uptime.ts";
import { whyNotReady } from "#shared/databases/ha/readiness.ts";
import { APPLICATION } from "#test/support/instances/application-login.ts";
import { PostgresReplica } from "./postgres-fixture.ts";

export const LONG = { timeout: 30_000, interval: 50 };
const SET = "5d2a1a4e-3f0c-4b8e-9a51-0c6f7e1b2d3a";

/** Replicas of one `safe` PostgreSQL database. The test takes the decisions of the leader and of the failover loop. */
export class PostgresSet implements AsyncDisposable {
  readonly replicas: PostgresReplica[] = [];
  cfg: DesiredEngineState["cfg"];
  durability: "fast" | "safe" = "safe";
  /** Parts of every replica's desired state. */
  logins: Partial<Pick<DesiredEngineState, "user" | "logins">> = {};
  tls: Pick<NonNullable<DesiredEngineState["replicaSet"]>, "tls" | "requiresTls"> = {};
  /** Serves as the timeline too. */
  term = 1;
  #primary: PostgresReplica | undefined;

  constructor(cfg: DesiredEngineState["cfg"] = {}) {
    this.cfg = cfg;
  }

  /** Starts the replicas, with the first as primary, and writes the key `formed`. */
  async form(count: number): Promise<readonly [PostgresReplica, PostgresReplica, PostgresReplica]> {
    this.replicas.push(...(await Promise.all(Array.from({ length: count }, () => PostgresReplica.start()))));
    const [first, ...others] = this.replicas as [PostgresReplica, ...PostgresReplica[]];
    await this.promote(first);
    await Promise.all(others.map((one) => this.follow(one)));
    await first.write("formed", "yes");
    for (const one of others) await untilRead(one, "formed", "yes");
    return this.replicas as [PostgresReplica, PostgresReplica, PostgresReplica];
  }

  desiredOf(one: PostgresReplica): DesiredEngineState {
    const peers = this.replicas.filter((other) => other !== one).map(({ self }) => self);
    const { self: master } = this.#primary ?? one;
    return {
      user: APPLICATION,
      replUser: { name: "copier", password: "kept-by-the-copier" },
      ...this.logins,
      cfg: this.cfg,
      replicaSet: {
        uuid: SET,
        master,
        peers,
        epoch: { term: this.term },
        timeline: this.term,
        ...this.tls,
        ...(this.durability === "safe" && { promise: "safe" }),
      },
    };
  }

  leaseFor(ms: number): Lease {
    return { term: this.term, untilMs: uptimeMs() + ms };
  }

  /** Promotes a replica in the next term. */
  async promote(one: PostgresReplica, leaseMs = 600_000): Promise<void> {
    [this.#primary, this.term] = [one, this.term + 1];
    await one.engine.configure(this.desiredOf(one));
    await one.engine.promote({
      after: null,
      timeoutMs: LONG.timeout,
      lease: this.leaseFor(leaseMs),
      timeline: this.term,
    });
  }

  /** Has a replica stream from the primary. Returns what its driver has changed, and `resync` after a new copy. */
  async follow(one: PostgresReplica): Promise<readonly string[]> {
    const changed = await one.engine.configure(this.desiredOf(one)).catch(async (error: unknown) => {
      if (!(error instanceof Diverged)) throw error;
      await one.kill();
      await rm(join(one.workDir, "data"), { recursive: true });
      await one.restart();
      return [...(await one.engine.configure(this.desiredOf(one))), "resync"];
    });
    await vi.waitFor(async () => expect(whyNotReady(await one.engine.report())).toBeNull(), LONG);
    return changed;
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await Promise.all(this.replicas.map((one) => one[Symbol.asyncDispose]()));
  }
}

export function untilRead(at: PostgresReplica, key: string, value: string): Promise<void> {
  return vi.waitFor(async () => expect(await at.read(key)).toBe(value), LONG);
}
