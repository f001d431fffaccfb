import { describe, expect, test } from "vitest";

import { reserveDisk } from "#shared/databases/plans/disk-reservations.ts";
import { databaseJobSpec, databaseSteps } from "#shared/databases/plans/plan-dispatch.ts";
import { createDatabaseSteps, type Plan } from "#shared/databases/plans/provision-replica-set.ts";
import { JOIN_TASK, type JoinTaskParams } from "#shared/databases/plans/provisioning-tasks.ts";
import type { SetChange } from "#shared/databases/plans/update-replica-set.ts";
import { jobCommand } from "#shared/jobs/job-spec.ts";
import type { MemberId } from "#shared/lib/ids.ts";
import { extensionVersionIn, reportedExtensions } from "#shared/model/engine-installations.ts";
import {
  BOOKWORM,
  clusterOf,
  GIB,
  installation,
  SHOP,
  TRIXIE,
  withShop,
  type Host,
} from "#test/support/postgres-hosts.ts";

const pg15: Host = { installations: [installation("15.14")] };
const withVector = (version: string): Host => ({
  installations: [installation("15.14", { extensions: { vector: version } })],
});

/** Returns the reason of a refusal, or the parameters with which the replicas join their set. */
function outcomeOf({ steps }: Plan): unknown {
  const [first] = steps;
  if (first?.do === "fail" && first.error.kind === "change_refused") return first.error.facts.reason;
  const [params] = steps.flatMap((step) =>
    step.do === "hosts" && step.work === JOIN_TASK
      ? step.tasks.map((task) => task.params as JoinTaskParams)
      : [],
  );
  return { ...params, peers: params?.nodes.map(({ peer }) => peer).toSorted() };
}

const create = (hosts: readonly Host[], fields = {}) =>
  outcomeOf(createDatabaseSteps(clusterOf(hosts).view, { ...SHOP, ...fields }));

describe("a new database", () => {
  const both: Host = { installations: [installation("15.14"), installation("17.6")] };

  test("records the newest major version that enough hosts have, or the requested one", () => {
    expect(create([both, pg15, both])).toMatchObject({ version: 17, peers: ["peer-1", "peer-3"] });
    expect(create([both, pg15, pg15])).toMatchObject({ version: 15, collation: BOOKWORM });
    expect(create([both, both], { version: 15 })).toMatchObject({ version: 15 });
    expect(create([both, pg15, { installations: [] }], { version: 17 })).toBe(
      "too few hosts can run a replica (2 needed, 1 eligible); tnt2.public.i does not have postgres 17 (install postgresql-17); tnt3.public.i does not have postgres (install postgresql-17)",
    );
  });

  test.each([TRIXIE, "glibc 2.36, ICU 76, x64"])(
    "never spans hosts that sort text differently: %s",
    (collation) => {
      const other = { installations: [installation("15.14", { collation })] };
      expect(create([other, pg15, pg15])).toMatchObject({ collation: BOOKWORM, peers: ["peer-2", "peer-3"] });
      expect(create([pg15, other])).toContain(
        `tnt2.public.i may sort text differently: it has ${collation}, but needs ${BOOKWORM}`,
      );
    },
  );

  test("from a backup prefers hosts with the backup's collation, and remembers it on others", () => {
    const newer = { installations: [installation("15.14", { collation: TRIXIE })] };
    const backup = { version: 15, collation: BOOKWORM };
    expect(create([newer, newer, newer, pg15, pg15], backup)).toMatchObject({ peers: ["peer-4", "peer-5"] });
    expect(create([newer, newer], backup)).toMatchObject({ collation: BOOKWORM });
  });

  test("gets hosts with the same version of each extension", () => {
    const fields = { extensions: ["pg_trgm", "vector"] };
    const hosts = [withVector("0.8.0"), pg15, withVector("0.7.4"), withVector("0.7.4")];
    expect(create(hosts, fields)).toMatchObject({ peers: ["peer-3", "peer-4"] });
    expect(create(hosts.slice(0, 3), fields)).toBe(
      "too few hosts can run a replica (2 needed, 1 eligible); tnt2.public.i does not have the extension vector (install postgresql-15-pgvector); tnt3.public.i has the extension vector 0.7.4, but needs 0.8.0 (upgrade postgresql-15-pgvector)",
    );
    expect(create([pg15, pg15], { extensions: ["constructor"] })).toContain("does not have the extension");
  });

  test("waits for hosts to describe what they have, or it would record no version", () => {
    const { view } = clusterOf([pg15, pg15]);
    for (const peer of ["peer-1", "peer-2"])
      Object.assign(view.membership.view(peer).report ?? {}, { installations: {} });
    expect(outcomeOf(createDatabaseSteps(view, SHOP))).toContain("has not inspected its postgres yet");
  });

  test("needs its disk and its memory, also at their defaults", () => {
    expect(create([pg15, { ...pg15, freeGib: 1 }])).toContain(
      "too little disk space: 1024 MiB free, 2048 MiB needed",
    );
    expect(create([pg15, { ...pg15, memoryMib: 500 }])).toContain(
      "too little memory: 500 MiB free, 512 MiB needed",
    );
    expect(create([pg15, { ...pg15, memoryMib: 1100 }], { memory: GIB })).toMatchObject({ version: 15 });
  });

  test("counts the disk that other databases reserve: existing ones, those of a job, and those of a dry run", () => {
    const large = { ...SHOP, disk: 60 * GIB };
    const next = { ...large, replicaset: "t", name: "blog", copies: ["c", "d"] };
    const refusal = "its databases already reserve 61440 of 102400 MiB, 61440 MiB needed";
    expect(outcomeOf(createDatabaseSteps(withShop([pg15, pg15], large).view, next))).toContain(refusal);

    const { view, log } = clusterOf([pg15, pg15]);
    const { steps } = createDatabaseSteps(view, large);
    const plannedDisk = new Map<MemberId, number>();
    for (const step of steps) reserveDisk(view.registry, step, plannedDisk);
    expect(outcomeOf(createDatabaseSteps({ ...view, plannedDisk }, next))).toContain(refusal);

    expect(outcomeOf(createDatabaseSteps(view, next))).toMatchObject({ name: "blog" });
    const job = databaseJobSpec({ what: "create_database", set: large }, "shop");
    log.must(jobCommand({ ...job, ops: [{ name: "CREATE", params: {}, steps }] }, { name: "admin" }));
    expect(outcomeOf(createDatabaseSteps(view, next))).toContain(refusal);
  });

  test.each(["postgres", "pg_shop", "template1", "replicator"])("cannot be named %s", (name) => {
    expect(create([pg15, pg15], { name })).toContain("reserves; choose another name");
  });
});

describe("a further replica", () => {
  const scale = (hosts: readonly Host[], fields = {}) =>
    outcomeOf(
      databaseSteps(withShop(hosts, fields).view, {
        what: "scale_database",
        replicaset: "s",
        count: 3,
        uuids: ["c"],
      }),
    );
  const newer = { installations: [installation("15.14", { collation: TRIXIE })] };

  test("needs the data's major version, collation and disk", () => {
    const unfit = [{ installations: [installation("17.6")] }, newer, { ...pg15, freeGib: 9 }];
    expect(scale([pg15, pg15, ...unfit], { disk: 10 * GIB })).toMatch(
      /tnt3\S+ does not have postgres 15 .*tnt4\S+ may sort text differently.*tnt5\S+ has too little disk space/,
    );
    expect(scale([pg15, pg15, ...unfit, pg15], { disk: 10 * GIB })).toMatchObject({
      peers: ["peer-1", "peer-2", "peer-6"],
    });
  });

  test("has the collation of the others once all their hosts were upgraded", () => {
    expect(scale([newer, newer, pg15, newer])).toMatchObject({ peers: ["peer-1", "peer-2", "peer-4"] });
    expect(scale([newer, pg15, newer, pg15])).toMatchObject({ peers: ["peer-1", "peer-2", "peer-4"] });
  });

  test("may have a newer extension, but no older one", () => {
    const [fields, existing] = [{ extensions: ["vector"] }, [withVector("0.9.0"), withVector("0.11.0")]];
    expect(scale([...existing, withVector("0.8.0")], fields)).toContain("0.8.0, but needs 0.9.0");
    expect(scale([...existing, withVector("0.10.0")], fields)).toMatchObject({ name: "shop" });
  });
});

describe("a change", () => {
  const plan = (hosts: readonly Host[], change: Partial<SetChange>, fields = {}) =>
    databaseSteps(withShop(hosts, fields).view, { what: "change_database", replicaset: "s", ...change });
  const rolls = (change: Partial<SetChange>): boolean =>
    plan([pg15, pg15], change).steps.some((step) => step.do === "plan");

  test("grows the disk only if every host has room", () => {
    const hosts = [pg15, { ...pg15, freeGib: 5 }];
    expect(outcomeOf(plan(hosts, { disk: 8 * GIB }))).toBe(
      "tnt2.public.i has too little disk space: 5120 MiB free, 6144 MiB needed",
    );
    expect(plan(hosts, { disk: 7 * GIB }).steps[0]?.do).toBe("hosts");
    expect(plan([pg15, { ...pg15, freeGib: 0 }], { disk: GIB }).steps[0]?.do).toBe("hosts");
  });

  test("adds an extension only if every host is known to have it, and warns of one that it removes", () => {
    const change = { extensions: ["vector"] };
    expect(outcomeOf(plan([withVector("0.8.0"), pg15], change))).toContain(
      "tnt2.public.i does not have the extension",
    );
    expect(outcomeOf(plan([withVector("0.8.0"), { ...pg15, isDown: true }], change))).toContain(
      "no response from tnt2",
    );
    expect(plan([withVector("0.8.0"), withVector("0.8.0")], change).steps[0]?.do).toBe("hosts");
    expect(plan([pg15, pg15], { extensions: [] }, change).log).toEqual([
      expect.stringContaining("vector stays in shop"),
    ]);
  });

  test("accepts a new collation only once all hosts have it", () => {
    const newer = { installations: [installation("15.14", { collation: TRIXIE })] };
    expect(outcomeOf(plan([newer, pg15], { accept_collation: true }))).toContain(
      "do not all have the same collation",
    );
    expect(JSON.stringify(plan([newer, newer], { accept_collation: true }).steps)).toContain(TRIXIE);
  });

  test("rolls for the memory and for any option", () => {
    expect([{ memory: GIB }, { memory: null }, { options: { wal_buffers: "8MB" } }].map(rolls)).not.toContain(
      false,
    );
    expect([{ disk: GIB }, { extensions: ["hstore"] }, { read_port: 7000 }].map(rolls)).not.toContain(true);
  });
});

test("a host that lacks a bundled extension lists the others", () => {
  const partial = installation("15.14", reportedExtensions(new Map([["hstore", "1.8"]])));
  expect(["hstore", "pg_trgm"].map((name) => extensionVersionIn(partial, name))).toEqual(["", null]);
});
