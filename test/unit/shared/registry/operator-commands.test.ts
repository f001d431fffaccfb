import { expect, test } from "vitest";

import { RULES } from "#shared/registry/command-catalog.ts";
import { OPERATOR_COMMANDS } from "#shared/registry/operator-commands.ts";

/** The commands that change who may do what, or what a workload runs. */
const FOR_ADMINISTRATORS =
  /^(?:user|token|receiver|cluster|authority|level|login_key|login_token|logins|group|network|profile|policy|job_filter|settings|image|secret|task)\.|^member\.(?:add|remove)$|^scalinggroup\.(?:define|roll_back|step)$/;

test("operators have only commands that exist, and none of those for administrators", () => {
  const allowed = Object.keys(RULES).filter((type) => !FOR_ADMINISTRATORS.test(type));
  expect([...OPERATOR_COMMANDS].filter((type) => !allowed.includes(type))).toEqual([]);
});
