import { describe, expect, test } from "vitest";

import {
  withRestoredPermission,
  withoutPermission,
  SYNC_PERMISSION,
  hasPermission,
  explicitRulesFor,
  SCRIPT_PERMISSION,
} from "#agent/databases/engines/redis/acl-permissions.ts";

const userWith = (rules: string) => ({ name: "u", on: true, rules: ["#hash", "~*", ...rules.split(" ")] });

describe("ACL replication permission", () => {
  test.each([
    ["+@all", "+@all -psync -sync"],
    ["+@all -@admin +ping +psync", "+@all -@admin +ping"],
    ["-@all +@admin", "-@all +@admin -psync -sync"],
    ["+@all -sync", "+@all -psync -sync"],
    ["-@all +psync +sync", "-@all"],
  ])("is revoked and restored for %s", (rules, revoked) => {
    const user = userWith(rules);
    expect(hasPermission(SYNC_PERMISSION, user)).toBe(true);
    expect(withoutPermission(SYNC_PERMISSION, user)).toEqual(userWith(revoked));
    expect(hasPermission(SYNC_PERMISSION, withoutPermission(SYNC_PERMISSION, user))).toBe(false);
    expect(
      withRestoredPermission(
        SYNC_PERMISSION,
        withoutPermission(SYNC_PERMISSION, user),
        explicitRulesFor(SYNC_PERMISSION, user),
      ),
    ).toEqual(user);
  });

  test("is separate from the scripting permission", () => {
    const user = userWith("+@all -@admin");
    expect(withoutPermission(SCRIPT_PERMISSION, user)).toEqual(userWith("+@all -@admin -@scripting"));
    expect(hasPermission(SCRIPT_PERMISSION, userWith("+@all -@scripting"))).toBe(false);
  });

  test.each(["+@all -@admin", "-@all +get", "+@all -psync -sync", "~+psync"])(
    "is absent with %s",
    (rules) => {
      expect(hasPermission(SYNC_PERMISSION, userWith(rules))).toBe(false);
      const revoked = withoutPermission(SYNC_PERMISSION, userWith(rules));
      expect(withoutPermission(SYNC_PERMISSION, revoked)).toEqual(revoked);
    },
  );
});
