import { expect, test } from "vitest";

import { RULES } from "#shared/registry/command-catalog.ts";
import { OPERATOR_COMMANDS } from "#shared/registry/operator-commands.ts";

/** The commands that only administrators and agents may submit. */
const CLOSED =
  /^(?:user|token|receiver|cluster|authority|level|login_key|login_token|logins|group|network|profile|policy|job_filter|settings|image|secret|task|values)\.|^acme\.(?!retry)|^run\.(?!request|stop)|^volume\.(?!change|move|switch)|^job\.log$|^member\.(?:add|remove|set_network)$|^scalinggroup\.(?:define|roll_back|step)$/;

test("operators have all commands except the closed ones", () => {
  const open = Object.keys(RULES).filter((type) => !CLOSED.test(type));
  expect([...OPERATOR_COMMANDS].toSorted()).toEqual(open.toSorted());
});
