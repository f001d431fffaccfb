import type { MutationGroup } from "./mutation.ts";

export const STOPPING: MutationGroup = {
  area: "stopping",
  tests: ["test/sim/groups/stop-timeouts.test.ts", "test/sim/groups/image-preparation.test.ts"],
  mutations: [
    {
      name: "a move takes the lease from an instance that is still stopping",
      edits: [{ file: "shared/instances/move-plans.ts", find: "...(stopsFirst ? stop : []),", put: "" }],
    },
    {
      name: "a move stops a container before its target has the image",
      edits: [{ file: "shared/instances/move-plans.ts", find: "...preparation,", put: "" }],
    },
    {
      name: "a move reserves no capacity while its target unpacks the image",
      edits: [{ file: "shared/instances/move-plans.ts", find: "commands(reserve),", put: "" }],
    },
  ],
};
