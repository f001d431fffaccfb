import type { MutationGroup } from "./mutation.ts";

export const STALE_INPUTS: MutationGroup = {
  area: "stale inputs",
  tests: [
    "test/unit/shared/instances/stale-commands.test.ts",
    "test/unit/shared/planner/job-planner.test.ts",
    "test/unit/agent/instances/live-migration.test.ts",
    "test/unit/agent/controllers/job-planner.test.ts",
    "test/unit/agent/api/job-submitter.test.ts",
  ],
  mutations: [
    {
      name: "an old abort ends a newer migration",
      edits: [
        {
          file: "shared/registry/reducers/instance-migration.ts",
          find: "?.index !== index)",
          put: " === undefined)",
        },
      ],
    },
    {
      name: "an old completion ends a newer migration",
      edits: [
        {
          file: "shared/registry/reducers/instance-migration.ts",
          find: "?.index !== index ||",
          put: " === undefined ||",
        },
      ],
    },
    {
      name: "the destination accepts a request of an earlier migration",
      edits: [{ file: "agent/instances/live-migration.ts", find: "migration.index === index", put: "true" }],
    },
    {
      name: "the destination accepts a request from a host that is not the source",
      edits: [{ file: "agent/instances/live-migration.ts", find: "host === from", put: "true" }],
    },
    {
      name: "a host takes a newer migration for the one it recorded",
      edits: [
        {
          file: "shared/instances/migration-outcome.ts",
          find: "?.migration?.index === index",
          put: "?.migration !== undefined",
        },
      ],
    },
    {
      name: "an old arrival ends a newer disk transfer",
      edits: [
        {
          file: "shared/registry/reducers/instance.ts",
          find: "?.term !== term || existing.host === null",
          put: " === undefined || existing.host === null",
        },
      ],
    },
    {
      name: "an old release ends a newer move",
      edits: [
        {
          file: "shared/registry/reducers/instance.ts",
          find: "?.term !== term || existing.released",
          put: " === undefined || existing.released",
        },
      ],
    },
    {
      name: "a plan ignores its scaling group's version",
      edits: [
        {
          file: "shared/planner/job-planner.ts",
          find: "expectUnchanged(SCALING_GROUPS_TOPIC, cluster)",
          put: "void 0",
        },
      ],
    },
    {
      name: "a plan ignores changes of instances",
      edits: [{ file: "shared/planner/job-planner.ts", find: 'expectUnchanged("instances", "");', put: "" }],
    },
    {
      name: "the log checks only the first precondition of a plan",
      edits: [
        { file: "shared/registry/reducers/job.ts", find: "expect.find(", put: "expect.slice(0, 1).find(" },
      ],
    },
    {
      name: "a repeated plan replaces the job's next order",
      edits: [
        {
          file: "shared/registry/reducers/job.ts",
          find: "job?.turn === turn ? awaitedStep(job) : undefined",
          put: "job && awaitedStep(job)",
        },
      ],
    },
    {
      name: "the leader submits plans without preconditions",
      edits: [{ file: "agent/controllers/job-planner.ts", find: "? found.expect :", put: "? [] :" }],
    },
    {
      name: "the leader submits a single plan without its precondition",
      edits: [{ file: "agent/controllers/job-planner.ts", find: ", unchanged)", put: ")" }],
    },
    {
      name: "a plan made by the API ignores its scaling group's version",
      edits: [{ file: "agent/api/job-submitter.ts", find: "...expect, ", put: "" }],
    },
    {
      name: "the end of an old action unlocks a scaling group",
      edits: [
        {
          file: "shared/registry/reducers/scaling-group-actions.ts",
          find: "existing?.action !== action) return done",
          put: "existing === undefined) return done",
        },
      ],
    },
  ],
};
