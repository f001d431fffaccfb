import type { MutationGroup } from "./mutation.ts";

export const DURABILITY: MutationGroup = {
  area: "durability",
  tests: [
    "test/unit/agent/controllers/primary-election.test.ts",
    "test/unit/agent/databases/proxy/write-confirmer.test.ts",
    "test/unit/agent/instances/replication/primary.test.ts",
    "test/unit/shared/databases/ha/primary-decisions.test.ts",
    "test/unit/shared/databases/proxy",
  ],
  mutations: [
    {
      name: "EXEC is acknowledged without confirmation",
      edits: [
        { file: "shared/databases/proxy/redis-write-commands.ts", find: "known.set(EXEC, true);", put: "" },
      ],
    },
    {
      name: "a script is acknowledged without confirmation",
      edits: [
        { file: "shared/databases/proxy/redis-write-commands.ts", find: 'has("movablekeys")', put: "false" },
      ],
    },
    {
      name: "an unknown command is acknowledged without confirmation",
      edits: [{ file: "shared/databases/proxy/redis-write-commands.ts", find: "?? true", put: "?? false" }],
    },
    {
      name: "a safe set of five waits for one replica",
      edits: [
        {
          file: "shared/databases/proxy/routing-table.ts",
          find: "const replicas = readyMajorityOf(",
          put: "const replicas = 1 || readyMajorityOf(",
        },
      ],
    },
    {
      name: "disabled nodes count towards the write quorum",
      edits: [
        {
          file: "shared/databases/ha/write-quorum.ts",
          find: "majorityOf(nodes.filter(({ off }) => !off)",
          put: "majorityOf(nodes",
        },
      ],
    },
    {
      name: "one replica confirms a write that needs two",
      edits: [
        {
          file: "agent/databases/proxy/write-confirmer.ts",
          find: "acknowledged >= this.#replicas",
          put: "acknowledged >= 1",
        },
      ],
    },
    {
      name: "a WAIT confirms writes that came after it",
      edits: [{ file: "agent/databases/proxy/write-confirmer.ts", find: "batch.has(write)", put: "true" }],
    },
    {
      name: "a write is acknowledged when its confirmation times out",
      edits: [
        {
          file: "agent/databases/proxy/write-confirmer.ts",
          find: 'else this.#settle("lost"',
          put: 'else this.#settle("open"',
        },
      ],
    },
    {
      name: "WAIT is sent without a write on its own connection",
      edits: [
        {
          file: "agent/databases/proxy/write-confirmer.ts",
          find: "const wait = [marker,",
          put: 'const wait = [["PING"],',
        },
      ],
    },
    {
      name: "a busy primary confirms a write",
      edits: [
        {
          file: "agent/databases/proxy/write-confirmer.ts",
          find: "RETRY_MS, false",
          put: "RETRY_MS, true",
        },
      ],
    },
    {
      name: "a replica without an append-only file counts as durable",
      edits: [
        { file: "shared/databases/proxy/replica-durability.ts", find: "follows && hasAof", put: "follows" },
      ],
    },
    {
      name: "a replica stays durable across another sync",
      edits: [
        {
          file: "shared/databases/proxy/replica-durability.ts",
          find: "before?.syncs === primary.syncs",
          put: "before !== null",
        },
      ],
    },
    {
      name: "a primary without an append-only file counts as durable",
      edits: [{ file: "agent/databases/proxy/write-confirmer.ts", find: "? 0 : 1", put: "? 0 : 0" }],
    },
    {
      name: "a lagging replica confirms a write",
      edits: [
        {
          file: "agent/databases/proxy/replica-durable-offsets.ts",
          find: "durable.offset >= offset",
          put: "true",
        },
      ],
    },
    {
      name: "a guest writes alone before instance.behind is committed",
      edits: [
        {
          file: "agent/instances/replication/primary.ts",
          find: 'await this.#submit({ type: "instance.behind"',
          put: 'void this.#submit({ type: "instance.behind"',
        },
      ],
    },
    {
      name: "a guest writes alone although instance.behind was refused",
      edits: [
        {
          file: "agent/instances/replication/primary.ts",
          find: "submitOrThrow(registry, command, {",
          put: 'registry.submit(command, { by: "agent",',
        },
      ],
    },
    {
      name: "a guest that a migration has paused is resumed",
      edits: [
        {
          file: "agent/instances/replication/primary.ts",
          find: "instance.migration !== undefined",
          put: "false",
        },
      ],
    },
    {
      name: "a successor is chosen while the former primary holds its lease",
      edits: [
        {
          file: "shared/databases/ha/primary-decisions.ts",
          find: "view.vacantMs < 0 ? null : electPrimary(view)",
          put: "electPrimary(view)",
        },
      ],
    },
    {
      name: "a successor is chosen while the former primary holds a failsafe lease",
      edits: [
        {
          file: "shared/databases/ha/election.ts",
          find: "if (hasActiveFailsafeLease(view))",
          put: "if (false)",
        },
      ],
    },
    {
      name: "the wait for a lease has no margin for clock drift",
      edits: [
        {
          file: "shared/databases/ha/primary-decisions.ts",
          find: "ENGINE_LEASE_MS + 100",
          put: "ENGINE_LEASE_MS",
        },
      ],
    },
    {
      name: "a primary counts as stopped before it has confirmed that",
      edits: [
        {
          file: "agent/controllers/primary-election.ts",
          find: "isNew : primary.released",
          put: "isNew : true",
        },
      ],
    },
    {
      name: "the leader ignores an extended lease",
      edits: [
        {
          file: "agent/controllers/primary-election.ts",
          find: "releaseMsOf(master)",
          put: "releaseMsOf(null)",
        },
      ],
    },
    {
      name: "the leader takes the last lease request for the end of the lease",
      edits: [
        {
          file: "agent/controllers/failover-lease-tracker.ts",
          find: "lastBarrierMs(host) + leaseMs",
          put: "lastBarrierMs(host)",
        },
      ],
    },
    {
      name: "the leader overlooks leases granted in another term",
      edits: [
        { file: "agent/controllers/failover-lease-tracker.ts", find: "release.term === term", put: "true" },
      ],
    },
    {
      name: "the leader reuses the lease end of an earlier failover",
      edits: [
        {
          file: "agent/controllers/failover-lease-tracker.ts",
          find: "release.mark !== this.#mark",
          put: "false",
        },
      ],
    },
    {
      name: "a successor is chosen by positions from before the lease ended",
      edits: [
        {
          file: "agent/controllers/primary-election.ts",
          find: "isVacant ? freeFromMs : Math.max(",
          put: "isVacant ? -Infinity : Math.max(",
        },
      ],
    },
  ],
};
