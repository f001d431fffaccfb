import type { MutationGroup } from "./mutation.ts";

const ELECTION = "shared/databases/ha/election.ts";
const POSITION = "shared/databases/ha/data-position.ts";
const BY_DATA = "compareData(b, a)";

/** Election faults that the simulation alone must find. For a survivor, `--seeds 1000` finds a new regression seed. */
export const FAILOVER: MutationGroup = {
  area: "failover",
  tests: ["test/sim/databases/failover.test.ts"],
  mutations: [
    {
      name: "a position is recorded while Redis loads its data",
      edits: [
        {
          file: "agent/databases/engines/redis/replication-position-tracker.ts",
          find: "if (isLoading(info)) return { start: null };",
          put: "",
        },
      ],
    },
    {
      name: "a replica syncs from a primary whose data it cannot load",
      edits: [
        {
          file: "shared/databases/ha/step-sync-permission.ts",
          find: '"granted" : "denied";',
          put: '"granted" : "granted";',
        },
      ],
    },
    {
      name: "a Redis that kept running wins against later writes on another's disk",
      edits: [{ file: ELECTION, find: BY_DATA, put: `Number(b.isExact) - Number(a.isExact) || ${BY_DATA}` }],
    },
    {
      name: "a safe Redis is elected by checkpoints that are only lower bounds",
      edits: [
        { file: POSITION, find: "!other.isExact || order < 0", put: "order < 0" },
        { file: POSITION, find: "isSource: one.isSource &&", put: "isSource: false &&" },
      ],
    },
    {
      name: "a Tarantool that cannot accept writes since its restart stays eligible",
      edits: [
        { file: "agent/databases/engines/tarantool/status-report.ts", find: "{ stuck: true }", put: "{}" },
      ],
    },
    {
      name: "the former primary wins after a power outage, although a replica stored more",
      edits: [
        {
          file: ELECTION,
          find: BY_DATA,
          put: `(a.report.restored && b.report.restored && Number(b.node === primary.former) - Number(a.node === primary.former)) || ${BY_DATA}`,
        },
      ],
    },
    {
      name: "a Redis that has forgotten its position counts as having kept running",
      edits: [
        { file: POSITION, find: "survivesCrash || progress(position) > 0", put: "true" },
        {
          file: ELECTION,
          find: BY_DATA,
          put: `Number(!b.report.restored && b.offset === 0) - Number(!a.report.restored && a.offset === 0) || ${BY_DATA}`,
        },
      ],
    },
  ],
};
