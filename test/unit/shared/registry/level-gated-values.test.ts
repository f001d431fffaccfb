import { Type } from "typebox";
import { afterAll, beforeAll, expect, test } from "vitest";

import { epochMs } from "#shared/lib/time.ts";
import { ruleOf, type Command } from "#shared/registry/command-catalog.ts";
import { decodeCommand } from "#shared/registry/decode-command.ts";
import { valuesSince } from "#shared/registry/reducers/level-gated-values.ts";
import type { Rule } from "#shared/registry/reducers/define-command.ts";
import { checkRulesLevel } from "#shared/registry/rules-level-requirements.ts";
import { makeCluster, RegistryLog } from "#test/support/registry-log.ts";

// Extends `zone.create` with a fake enum field, one value of which requires a future rules level.
const NEXT = 99;
const Fruit = valuesSince({ quince: NEXT }, Type.Enum(["apple", "quince"]));
const baskets = Type.Array(Type.Object({ fruit: Fruit }));
const rule = ruleOf("zone.create") as Rule;
const { body } = rule;
const zone = (name: string, fruit: string): Command =>
  ({ type: "zone.create", name, baskets: [{ fruit: "apple" }, { fruit }] }) as Command;

beforeAll(() => {
  Object.assign(rule, { body: { ...body, properties: { ...body.properties, baskets } } });
});
afterAll(() => {
  Object.assign(rule, { body });
});

test("a level-gated value is not proposed before its level, and the error names it", () => {
  const log = new RegistryLog();
  log.must(makeCluster());
  expect(checkRulesLevel(log.state, zone("a", "apple"), undefined, epochMs(1))).toBeNull();
  expect(checkRulesLevel(log.state, zone("b", "quince"), undefined, epochMs(1))).toMatchObject({
    kind: "upgrade_required",
    facts: { needs: "zone.create with quince" },
  });
});

test("a level-gated value in the log is rejected before its level, as by older versions", () => {
  const log = new RegistryLog();
  log.must(makeCluster());
  log.must(zone("a", "apple"));
  expect(log.apply(zone("b", "quince")).result?.ok).toBe(false);
  const { data = "" } = log.entries.at(-1) ?? {};
  expect(decodeCommand(data, NEXT).kind).toBe("command");
});
