import { setImmediate as nextTurn } from "node:timers/promises";

import { describe, expect, test } from "vitest";

import { DatabaseDefaultsController } from "#agent/controllers/database-defaults.ts";
import { databaseSteps, type DatabaseOrder } from "#shared/databases/plans/plan-dispatch.ts";
import { databaseDefaultIssues } from "#shared/issues/database-defaults.ts";
import type { IssueContext } from "#shared/issues/rule-types.ts";
import type { Command } from "#shared/registry/command-catalog.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";
import { databaseIn, SET, withReplicaSet } from "#test/support/fleet/replica-set-builder.ts";
import { clusterViewOf, makeHostView } from "#test/support/instances/instance-builders.ts";

function fixture({
  replicas = 3,
  hosts = 3,
  set = {},
  cfg = {},
  report = {},
  engines = ["redis"],
  isReady = true,
}) {
  const nodes = ["a", "b", "c"].slice(0, replicas);
  const fields = { name: "shop", copies: replicas, port: 15_000, ...set };
  const log = withReplicaSet(nodes, { hosts, engine: "redis", set: fields, nodeOf: () => ({ cfg }) });
  log.must({ type: "master.grant", replicaset: SET, term: 0, node: "a", position: null, version: 1 });
  const { state } = log;
  log.must({ type: "master.writes", replicaset: SET, term: state.masters.get(SET)?.term ?? 0 });
  const primary = state.masters.get(SET) ?? expect.unreachable();
  state.masters.set(SET, { ...primary, readiness: { ready: isReady ? nodes : ["a", "b"], joining: [] } });
  const host = makeHostView();
  const view = clusterViewOf(
    log,
    Array.from({ length: hosts }, () => ({ ...host, report: host.report && { ...host.report, engines } })),
  );
  const controller = new DatabaseDefaultsController({
    registry: { submit: async (command: Command) => log.must(command) },
    membership: view.membership,
    reports: { of: async (_peer: string, uuid: string) => [{ uuid, report: uuid === "b" ? report : {} }] },
    log: new RecordingLog(),
  } as never);
  return {
    log,
    /** Runs the controller, and returns the orders of all jobs so far. */
    orders: async (nowMs = 0): Promise<DatabaseOrder[]> => {
      controller.run({ state, nowMs });
      await nextTurn();
      return [...state.jobs.values()].flatMap(({ ops }) =>
        ops.flatMap(({ steps }) =>
          steps.flatMap((step) => (step.do === "plan" ? (step.order as never) : [])),
        ),
      );
    },
    plan: (order: DatabaseOrder | undefined) => databaseSteps(view, order ?? expect.unreachable()).steps,
    issues: () => databaseDefaultIssues(view as IssueContext).map(({ summary }) => summary),
  };
}

describe("a database that is fast without a choice", () => {
  test("becomes safe through one job, which does nothing after the operator has chosen fast", async () => {
    const { log, orders, plan } = fixture({});
    await orders();
    const all = await orders(3_600_000);
    expect(all).toMatchObject([{ what: "change_database", promise: "safe" }]);
    expect(plan(all[0])).toContainEqual(expect.objectContaining({ work: "databases.change" }));
    log.must({ type: "database.change", uuid: SET, promise: "fast" });
    expect(plan(all[0])).toEqual([]);
  });

  test.each([
    ["two replicas", { replicas: 2 }, "fewer than 3 replicas"],
    ["an option that safe overrides", { cfg: { appendonly: "no" } }, "this value of appendonly"],
    ["an ACL user that can write", { report: { otherWriters: ["own"] } }, "does not have the default"],
    ["its own TLS files", { report: { tls: true } }, "does not have the default"],
    ["a replica that is not ready", { isReady: false }, "does not have the default"],
  ])("stays fast with %s, and has a warning", async (_, options, summary) => {
    const { orders, issues } = fixture(options);
    expect([await orders(), issues()]).toEqual([[], [expect.stringContaining(summary)]]);
  });

  test("becomes safe once it is no longer a cache", async () => {
    const { log, orders, issues } = fixture({ cfg: { "Maxmemory-Policy": "ALLKEYS-lru" } });
    expect([await orders(), issues()]).toEqual([[], []]);
    log.must({ type: "database.change", uuid: SET, options: { "maxmemory-policy": "volatile-lru" } });
    expect(await orders(60_000)).toMatchObject([{ promise: "safe" }]);
  });
});

test.each([
  ["chose fast", { set: { promise: "fast" } }],
  ["was assembled by hand", { set: { copies: undefined } }],
  ["chose one replica", { replicas: 1, set: { promise: "safe" } }],
  ["has only two hosts to grow to", { replicas: 1, hosts: 2, set: { promise: "safe", grows_to: 3 } }],
])("a database that %s is left alone", async (_, options) => {
  const { orders, issues } = fixture(options);
  expect([await orders(), issues()]).toEqual([[], []]);
});

describe("a database from a small cluster", () => {
  const small = { replicas: 1, set: { promise: "safe", grows_to: 3 } };

  test.each([1, 2])(
    "grows from %i replicas to three, unless the operator scales it first",
    async (replicas) => {
      const { log, orders, plan } = fixture({ ...small, replicas, hosts: 4 });
      const [order] = await orders();
      expect(order).toMatchObject({ what: "scale_database", count: 3 });
      expect(JSON.stringify(plan(order))).toMatch(/^(?!.*grows_to).*databases\.join/);
      const [join] = plan({ what: "scale_database", replicaset: SET, count: replicas, uuids: [] });
      expect(join).toMatchObject({ tasks: [{ params: { grows_to: null } }] });
      log.must({ type: "database.change", uuid: SET, grows_to: null });
      expect(plan(order)).toEqual([]);
    },
  );

  test("stops growing when it has its replicas", () => {
    const { log } = fixture(small);
    const growsTo = [2, 3, 1].map((copies) => {
      log.must({ type: "database.change", uuid: SET, copies });
      return databaseIn(log).record.growsTo;
    });
    expect(growsTo).toEqual([3, undefined, undefined]);
  });

  test("has a warning while the new hosts cannot run it", async () => {
    const { orders, issues } = fixture({ ...small, engines: [] });
    expect([await orders(), issues()]).toEqual([
      [],
      [expect.stringMatching(/cannot grow to 3: .*install redis-server/)],
    ]);
  });
});
