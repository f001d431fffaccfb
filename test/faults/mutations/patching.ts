import type { MutationGroup } from "./mutation.ts";

export const PATCHING: MutationGroup = {
  area: "patching",
  tests: ["test/contract/native/patching.test.ts", "test/unit/agent/databases/ha/replica-readiness.test.ts"],
  mutations: [
    {
      name: "an upgrade leaves a replica running replaced files",
      edits: [
        {
          file: "agent/databases/tasks/upgrade-engine.ts",
          find: "!isDue && replaced.length === 0",
          put: "!isDue",
        },
      ],
    },
    {
      name: "a single instance restarts without --allow-downtime",
      edits: [
        {
          file: "agent/cli/hosts/restart-outdated.ts",
          find: "downtime === null || allowDowntime === true",
          put: "true",
        },
      ],
    },
    {
      name: "a host may reboot while another replica is out of sync",
      edits: [{ file: "shared/issues/reboot-obstacles.ts", find: "awaited.length > 0", put: "false" }],
    },
  ],
};
