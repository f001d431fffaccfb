import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Bootstrap } from "#agent/ports/bootstrap.ts";
import type { BootstrapRequest } from "#shared/cluster/bootstrap/request-types.ts";

export interface BootstrapHarness extends AsyncDisposable {
  /** The `Bootstrap` of a host that has never tried to create or join a cluster. */
  readonly bootstrap: Bootstrap;
  /** A request with which `create_cluster` succeeds on this host. */
  readonly request: BootstrapRequest;
  /** Sets the outcome of subsequent bootstrap attempts. */
  setOutcome(outcome: "succeed" | "fail"): void;
  /** Resolves when the current bootstrap attempt has finished. */
  settled(): Promise<unknown>;
}

const never = new AbortController().signal;

/** Contract tests for implementations of agent/ports/bootstrap.ts. An attempt's own steps are not covered. */
export function bootstrapSuite(name: string, make: () => Promise<BootstrapHarness>): void {
  describe(name, () => {
    let harness: BootstrapHarness;
    let bootstrap: Bootstrap;
    let request: BootstrapRequest;

    beforeEach(async () => {
      harness = await make();
      ({ bootstrap, request } = harness);
    });
    afterEach(() => harness[Symbol.asyncDispose]());

    const create = (more: Partial<BootstrapRequest> = {}): Promise<void> =>
      bootstrap.start("create_cluster", { ...request, ...more });
    const IN_PROGRESS = { name: "AppError", kind: "bootstrap_in_progress" };

    test("starts idle, without a uid or steps", () => {
      expect(bootstrap.state).toEqual({ name: "idle" });
      expect(bootstrap.uid).toBeNull();
      expect(bootstrap.steps).toEqual([]);
    });

    test("a dry run changes nothing and notifies no listener", async () => {
      let notifications = 0;
      bootstrap.onChange(() => (notifications += 1));
      expect(await bootstrap.validate("create_cluster", request, never)).toEqual({ ok: true });
      expect([bootstrap.state, bootstrap.steps, notifications]).toEqual([{ name: "idle" }, [], 0]);
    });

    test("an accepted attempt is initiated on return and completes in the background", async () => {
      const notifications: string[] = [];
      bootstrap.onChange((state) => notifications.push(state.name));
      await create();
      expect(bootstrap.state).toMatchObject({ name: "initiated", action: "create_cluster", attempt: 1 });
      expect(notifications).toEqual(["initiated"]);
      await harness.settled();
      expect(notifications.at(-1)).toBe("completed");
      expect(bootstrap.state).toMatchObject({ name: "completed", action: "create_cluster", attempt: 1 });
      expect(bootstrap.uid).toBe(1);
    });

    test("listeners receive the current state until they are disposed", async () => {
      const seen: boolean[] = [];
      let disposedCalled = false;
      bootstrap.onChange((state) => seen.push(state === bootstrap.state));
      bootstrap.onChange(() => (disposedCalled = true))[Symbol.dispose]();
      await create();
      await harness.settled();
      expect(seen.length).toBeGreaterThanOrEqual(2);
      expect(seen).not.toContain(false);
      expect(disposedCalled).toBe(false);
    });

    test("accepts only one of two concurrent attempts", async () => {
      const both = await Promise.allSettled([create(), create()]);
      expect(both.map(({ status }) => status)).toEqual(["fulfilled", "rejected"]);
      expect(both[1]).toMatchObject({ reason: IN_PROGRESS });
      await harness.settled();
    });

    test("rejects every request with bootstrap_in_progress during an attempt", async () => {
      await create();
      await expect(create({ clusterName: "not a name" })).rejects.toMatchObject(IN_PROGRESS);
      const join = { ...request, nodes: ["10.0.0.9"] };
      await expect(bootstrap.start("join_cluster", join)).rejects.toMatchObject(IN_PROGRESS);
      await expect(bootstrap.validate("join_cluster", join, never)).rejects.toMatchObject(IN_PROGRESS);
      await harness.settled();
    });

    test("rejects every request with already_in_cluster after completion", async () => {
      await create();
      await harness.settled();
      const { state } = bootstrap;
      const refusal = { name: "AppError", kind: "already_in_cluster" };
      await expect(create()).rejects.toMatchObject(refusal);
      await expect(create({ clusterName: "not a name" })).rejects.toMatchObject(refusal);
      await expect(bootstrap.validate("create_cluster", request, never)).rejects.toMatchObject(refusal);
      expect(bootstrap.state).toBe(state);
    });

    test.each([
      ["an invalid cluster name", "create_cluster", { clusterName: "not a name" }, "cluster.name"],
      [
        "an empty password",
        "create_cluster",
        { credentials: { username: "admin", password: "" } },
        "credentials.password",
      ],
      ["a join on port 0", "join_cluster", { nodes: ["10.0.0.9"], apiPort: 0 }, "cnm_https_port"],
      ["a recovery with no source", "recover_cluster", {}, "recovery_filename"],
    ] as const)("rejects %s, names the field and stays idle", async (_what, action, more, field) => {
      let notifications = 0;
      bootstrap.onChange(() => (notifications += 1));
      const refusal = { name: "AppError", kind: "config_error", facts: { field } };
      await expect(bootstrap.start(action, { ...request, ...more })).rejects.toMatchObject(refusal);
      await expect(bootstrap.validate(action, { ...request, ...more }, never)).rejects.toMatchObject(refusal);
      expect([bootstrap.state, notifications]).toEqual([{ name: "idle" }, 0]);
      await create();
      expect(bootstrap.state).toMatchObject({ attempt: 1 });
      await harness.settled();
    });

    test("a failed attempt ends in the error state and can be retried", async () => {
      harness.setOutcome("fail");
      await create();
      await harness.settled();
      expect(bootstrap.state).toMatchObject({
        name: "error",
        action: "create_cluster",
        attempt: 1,
        failure: { code: expect.any(String) as string },
      });
      expect(bootstrap.uid).toBeNull();
      harness.setOutcome("succeed");
      await create();
      expect(bootstrap.state).toMatchObject({ name: "initiated", attempt: 2 });
      await harness.settled();
      expect(bootstrap.state).toMatchObject({ name: "completed", attempt: 2 });
    });
  });
}
