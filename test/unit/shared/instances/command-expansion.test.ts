import { expect, test } from "vitest";

import { expandCommand, secretsInCommand } from "#shared/instances/command-expansion.ts";

const VARIABLES = { PORT: "80", INSTANCE_NAME: "web", OSP_ARGS: `-a  'b c' ""`, OSP_ODD: "$& ${PORT}" };

test.each([
  ["--name=${INSTANCE_NAME}:${PORT}", ["--name=web:80"]],
  ["node ${INSTANCE_NAME}", ["node web"]],
  ["${OSP_ODD}", ["$& ${PORT}"]],
  ["$OSP_ARGS", ["-a", "b c", ""]],
  ["$OSP_UNSET", []],
  ["${OSP_UNSET}", [""]],
  ["$${PORT}", ["${PORT}"]],
  ["$$ $PORT ${OTHER}", ["$$ $PORT ${OTHER}"]],
])("the argument %s becomes %j", (arg, expected) => {
  expect(expandCommand(["app", arg], VARIABLES)).toEqual(["app", ...expected]);
});

test.each<[string, ...string[]]>([
  ["/bin/sh", "-c", "${OSP_ARGS}"],
  ["sh", "-c", "PORT=1; echo ${PORT}"],
  ["env", "A=1", "bash", "-ceuo", "pipefail", "--", "$OSP_ARGS"],
  ["flock", "lock", "-c", "app ${OSP_ARGS}"],
  ["node", "--eval=serve(`${OSP_ARGS}`)"],
])("the script of %s %s is left alone, and the arguments after it are expanded", (...command) => {
  expect(expandCommand([...command, "${INSTANCE_NAME}"], VARIABLES)).toEqual([...command, "web"]);
});

test("a program's own option -c takes no script, and a script of one word gets the port", () => {
  expect(expandCommand(["sh", "run.sh", "-c", "${INSTANCE_NAME}"], VARIABLES).at(-1)).toBe("web");
  expect(expandCommand(["python3", "-c", "serve(${PORT})"], VARIABLES).at(-1)).toBe("serve(80)");
});

test("only secrets that reach an argument are reported", () => {
  const variables = { ...VARIABLES, OSP_TOKEN: "a", OSP_PASSWORD: "b", OSP_URL: "redis://u:p@h" };
  const command = ["sh", "-c", "app ${OSP_TOKEN}", "$OSP_PASSWORD", "${OSP_URL}", "$PORT"] as const;
  expect(secretsInCommand(command, variables)).toEqual(["OSP_PASSWORD", "OSP_URL"]);
});
