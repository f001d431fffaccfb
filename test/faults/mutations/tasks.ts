import type { MutationGroup } from "./mutation.ts";

export const TASKS: MutationGroup = {
  area: "tasks",
  tests: ["test/sim/tasks"],
  mutations: [
    {
      name: "an occurrence starts again after the clocks are set back",
      edits: [
        {
          file: "shared/registry/queries/tasks.ts",
          find: "first <= dueAt && dueAt <= last",
          put: "first <= dueAt && dueAt <= last && false",
        },
      ],
    },
    {
      name: "a run starts while the previous one is stopping",
      edits: [
        {
          file: "shared/tasks/run-steps.ts",
          find: "if (isPreviousRunStopping(context, run))",
          put: "if (false)",
        },
      ],
    },
    {
      name: "a run on a silent host is given up before its lease ends",
      edits: [
        {
          file: "agent/controllers/tasks.ts",
          find: " && lastBarrierMs(host) + INSTANCE_RELEASE_MS_MAX <= nowMs",
          put: "",
        },
      ],
    },
    {
      name: "a recovered cluster starts the occurrences since its backup",
      edits: [
        { file: "shared/registry/reducers/task.ts", find: "{ ...task, isRecovered: true }", put: "task" },
      ],
    },
  ],
};
