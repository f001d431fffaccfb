import { describe, expect, test } from "vitest";

import {
  admitted,
  barred,
  COPYING,
  has,
  rulesAbout,
  SCRIPTS,
} from "#agent/databases/engines/redis/barred.ts";

const userWith = (rules: string) => ({ name: "u", on: true, rules: ["#hash", "~*", ...rules.split(" ")] });

describe("ACL replication permission", () => {
  test.each([
    ["+@all", "+@all -psync -sync"],
    ["+@all -@admin +ping +psync", "+@all -@admin +ping"],
    ["-@all +@admin", "-@all +@admin -psync -sync"],
    ["+@all -sync", "+@all -psync -sync"],
    ["-@all +psync +sync", "-@all"],
  ])("is revoked and restored for %s", (rules, shut) => {
    const user = userWith(rules);
    expect(has(COPYING, user)).toBe(true);
    expect(barred(COPYING, user)).toEqual(userWith(shut));
    expect(has(COPYING, barred(COPYING, user))).toBe(false);
    expect(admitted(COPYING, barred(COPYING, user), rulesAbout(COPYING, user))).toEqual(user);
  });

  test("is separate from the scripting permission", () => {
    const user = userWith("+@all -@admin");
    expect(barred(SCRIPTS, user)).toEqual(userWith("+@all -@admin -@scripting"));
    expect(has(SCRIPTS, userWith("+@all -@scripting"))).toBe(false);
  });

  test.each(["+@all -@admin", "-@all +get", "+@all -psync -sync", "~+psync"])(
    "is absent with %s",
    (rules) => {
      expect(has(COPYING, userWith(rules))).toBe(false);
      const shut = barred(COPYING, userWith(rules));
      expect(barred(COPYING, shut)).toEqual(shut);
    },
  );
});
