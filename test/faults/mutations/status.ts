import type { MutationGroup } from "./mutation.ts";

export const STATUS: MutationGroup = {
  area: "status",
  tests: [
    "test/unit/shared/issues",
    "test/unit/agent/telemetry/issues",
    "test/unit/agent/telemetry/notifications",
    "test/unit/agent/cluster/membership/swim-driver.test.ts",
    "test/unit/faults/status-check.test.ts",
    "test/contract/native/database-state.test.ts",
  ],
  mutations: [
    {
      name: "expiry: a short-lived token warns from its creation",
      edits: [{ file: "shared/issues/expiry.ts", find: "(notAfter - notBefore) / 3", put: "Infinity" }],
    },
    {
      name: "notifications: a new leader repeats what was sent",
      edits: [
        {
          file: "agent/telemetry/notifications/webhook-sender.ts",
          find: "ledgerHolders(view).map(",
          put: "ledgerHolders(view).slice(0, 0).map(",
        },
      ],
    },
    {
      name: "notifications: every survivor reports a lost quorum",
      edits: [
        { file: "shared/notifications/sender-choice.ts", find: " && candidates(view)[0] === self", put: "" },
      ],
    },
    {
      name: "graphs: an agent's restart shows all earlier requests as new ones",
      edits: [
        {
          file: "agent/telemetry/issues/group-load-sampler.ts",
          find: "initAt > this.#startedAt ? null : now",
          put: "initAt > this.#startedAt ? null : null",
        },
      ],
    },
    {
      name: "graphs: every reader asks all hosts",
      edits: [
        {
          file: "agent/telemetry/issues/group-metrics-rpc.ts",
          find: "FRESH_MS_PER_HOST * registry.state.members.size",
          put: "FRESH_MS_PER_HOST",
        },
      ],
    },
    {
      name: "a Redis replica whose host has died counts toward the write quorum",
      edits: [
        {
          file: "shared/databases/availability.ts",
          find: "lagS !== null && lagS <= ACK_AGE_S_MAX",
          put: "lagS !== null",
        },
      ],
    },
    {
      name: "two safe replicas count as able to fail over",
      edits: [
        {
          file: "shared/databases/availability.ts",
          find: "replicas === 2 && writeQuorumOf(state, set) === replicas",
          put: "false",
        },
      ],
    },
    {
      name: "a stale registry is trusted to name the primary",
      edits: [
        {
          file: "shared/issues/database-write-outages.ts",
          find: "isRegistryStale(context.consensus)",
          put: "false",
        },
      ],
    },
    {
      name: "a resync is advised as soon as a replica falls behind",
      edits: [
        {
          file: "shared/issues/issue-tracking.ts",
          find: ", BACKOFF_MS]",
          put: ", 0]",
        },
      ],
    },
    {
      name: "a resync is advised without a writable primary",
      edits: [
        {
          file: "agent/telemetry/issues/workload-checks.ts",
          find: "report?.takesWrites === true && report.isBusy !== true",
          put: "report != null",
        },
      ],
    },
    {
      name: "an isolated agent shows its peers as alive",
      edits: [
        {
          file: "agent/cluster/membership/swim-driver.ts",
          find: "!isSelf && this.#isCutOffFrom(peer)",
          put: "false",
        },
      ],
    },
    {
      name: "removing a host is advised before it has failed",
      edits: [
        {
          file: "shared/issues/hosts.ts",
          find: "failedAt === null || isRegistryStale(consensus)",
          put: "false",
        },
      ],
    },
    {
      name: "a disk without free space is only a warning",
      edits: [{ file: "shared/issues/hosts.ts", find: "why === FULL", put: "false" }],
    },
    {
      name: "doctor passes the mesh although a peer is silent",
      edits: [{ file: "shared/issues/doctor-checks.ts", find: "silent.length > 0", put: "false" }],
    },
    {
      name: "the fault trials accept an outage that status omits",
      edits: [
        {
          file: "test/faults/netns/databases/status-check.ts",
          find: 'issue.subject.split(" ")[0] === subject',
          put: 'issue.subject !== ""',
        },
      ],
    },
  ],
};
