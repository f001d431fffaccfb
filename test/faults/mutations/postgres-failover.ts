import type { MutationGroup } from "./mutation.ts";

const DRIVER = "agent/databases/engines/postgres";
const SETTINGS = "shared/databases/engines/postgres/server-settings.ts";

/** Faults in PostgreSQL's failover that the simulation alone must find. */
export const POSTGRES_FAILOVER: MutationGroup = {
  area: "failover",
  tests: ["test/sim/databases/failover.test.ts"],
  mutations: [
    {
      name: "PostgreSQL's lease never lapses",
      edits: [
        {
          file: `${DRIVER}/promotion.ts`,
          find: "lease: lease ?? null",
          put: "lease: lease ? { ...lease, untilMs: Infinity } : null",
        },
      ],
    },
    {
      name: "a diverged PostgreSQL is not rewound",
      edits: [
        {
          file: `${DRIVER}/following.ts`,
          find: 'if (diagnosis.type === "follow") return false;',
          put: 'if (diagnosis.type !== "resync") return false;',
        },
      ],
    },
    {
      name: "PostgreSQL waits for one replica too few",
      edits: [
        {
          file: SETTINGS,
          find: "const count = confirmationsOf(set);",
          put: "const count = Math.max(0, confirmationsOf(set) - 1);",
        },
      ],
    },
    {
      name: "a diverged PostgreSQL counts toward the write quorum",
      edits: [
        { file: SETTINGS, find: "set?.timeline === undefined ? uuid", put: "set !== undefined ? uuid" },
      ],
    },
  ],
};

export const POSTGRES_TIMELINES: MutationGroup = {
  area: "failover",
  tests: ["test/unit/shared/registry/primary-records.test.ts"],
  mutations: [
    {
      name: "PostgreSQL's timelines follow from the primary's own, not from the registry's",
      edits: [
        {
          file: "shared/registry/reducers/replica-set-primary.ts",
          find: "existing?.timeline ?? 1",
          put: "1",
        },
      ],
    },
  ],
};
