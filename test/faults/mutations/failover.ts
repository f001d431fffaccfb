import type { MutationGroup } from "./mutation.ts";

const ELECTION = "shared/databases/ha/election.ts";
const POSITION = "shared/databases/ha/data-position.ts";
const REDIS_POSITION = "shared/databases/engines/redis/data-position.ts";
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
        { file: REDIS_POSITION, find: "isSource: one.isSource &&", put: "isSource: false &&" },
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
        { file: REDIS_POSITION, find: "progress(position) > 0", put: "true" },
        {
          file: ELECTION,
          find: BY_DATA,
          put: `Number(!b.report.restored && b.offset === 0) - Number(!a.report.restored && a.offset === 0) || ${BY_DATA}`,
        },
      ],
    },
  ],
};

const RENEWER = "shared/databases/ha/failsafe-renewer.ts";
const RUNTIME = "agent/databases/local-database-runtime.ts";

/** Faults in the failsafe lease of the watchdogs, which the simulation alone must find. */
export const FAILSAFE: MutationGroup = {
  area: "failsafe",
  tests: ["test/sim/databases/control-plane.test.ts"],
  mutations: [
    {
      name: "a replaced primary is granted a lease",
      edits: [{ file: RENEWER, find: "message.term < delegation.term", put: "false" }],
    },
    {
      name: "one grant is enough for a lease",
      edits: [{ file: RENEWER, find: "Math.min(...starts)", put: "Math.max(...starts)" }],
    },
    {
      name: "a lease starts when its grant arrives",
      edits: [{ file: RENEWER, find: "Math.max(fromMs, this.#grants.get(grantor) ?? fromMs)", put: "nowMs" }],
    },
    {
      name: "a replica is promoted although its watchdog has granted a lease",
      edits: [{ file: RUNTIME, find: "this.#failsafe.hasGranted(nowMs)", put: "false" }],
    },
    {
      name: "a restarted watchdog resumes a term that its agent knows to be over",
      edits: [
        {
          file: "agent/databases/ha/watchdog-failsafe-channel.ts",
          find: "if (this.#isStored) return true;",
          put: "return true;",
        },
      ],
    },
    {
      name: "a replica with a quorum grants a lease, which delays the failover",
      edits: [{ file: RENEWER, find: "firstMs < QUORUM_CHECK_MS", put: "firstMs < 0" }],
    },
    {
      name: "a single replica is released when its agent is down",
      edits: [
        { file: "shared/databases/ha/primary-decisions.ts", find: "isLost && isReplaceable", put: "isLost" },
      ],
    },
  ],
};

/** Faults that only a primary which outlives its lease shows. */
export const STALLS: MutationGroup = {
  area: "failover",
  tests: ["test/sim/databases/control-plane.test.ts"],
  mutations: [
    {
      name: "an election reads positions while the replicas still confirm writes",
      edits: [
        {
          file: "shared/databases/ha/confirmations.ts",
          find: "return node === null && begun === true",
          put: "return false && begun === true",
        },
      ],
    },
  ],
};
