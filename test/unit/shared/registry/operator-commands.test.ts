import { expect, test } from "vitest";

import { RULES } from "#shared/registry/command-catalog.ts";
import { OPERATOR_COMMANDS } from "#shared/registry/operator-commands.ts";

/** What 0.5.0 refuses an operator. Its agents accept every other command. */
const REFUSED_BY_RELEASED =
  /^(?:user|token|receiver|cluster|authority|level|login_key|login_token|logins|group|network|profile|policy|job_filter|settings|image|secret)\.|^member\.(?:add|remove)$|^scalinggroup\.(?:define|roll_back|adopt|step)$/;

/** The commands of level 6 that operators' requests and jobs may have. */
const LATER = [
  "acme.retry",
  "config.move_nodes",
  "database.change",
  "database.promote",
  "instance.reserve",
  "rehearsal.start",
  "run.request",
  "run.stop",
  "sharding.change",
];

test("operators have the commands that released agents accept from them, and the listed later ones", () => {
  const released = Object.entries(RULES).flatMap(([type, { since }]) =>
    since <= 5 && !REFUSED_BY_RELEASED.test(type) ? type : [],
  );
  expect([...OPERATOR_COMMANDS].toSorted()).toEqual([...released, ...LATER].toSorted());
});
