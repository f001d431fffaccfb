import { Value } from "typebox/value";
import { beforeEach, describe, expect, test } from "vitest";

import type { Passwords } from "#agent/ports/credentials.ts";
import { isKind } from "#shared/errors/app-error.ts";
import { PASSWORD_HASHES_WAITING_MAX } from "#shared/lib/limits.ts";
import { PasswordVerifier } from "#shared/registry/records/user.ts";

/**
 * Contract tests for implementations of `Passwords` (agent/ports/credentials.ts). Constant-time comparison is not
 * covered, because a black-box test of it would be unreliable.
 */
export function passwordsSuite(name: string, make: () => Passwords): void {
  describe(name, () => {
    let passwords: Passwords;
    let verifier: PasswordVerifier;

    beforeEach(async () => {
      passwords = make();
      verifier = await passwords.derive("correct horse");
    });

    test("a password matches its own verifier and no other one", async () => {
      expect(await passwords.verify("correct horse", verifier)).toBe(true);
      expect(await passwords.verify("correct horse", await passwords.derive("another"))).toBe(false);
      for (const wrong of ["correct horse ", "Correct horse", "correct hors", ""]) {
        expect(await passwords.verify(wrong, verifier)).toBe(false);
      }
    });

    test("an unknown user never matches, whatever the password", async () => {
      for (const password of ["correct horse", ""]) {
        expect(await passwords.verify(password, null)).toBe(false);
      }
    });

    test("a verifier matches the schema, omits the password and has a unique salt", async () => {
      expect(Value.Check(PasswordVerifier, verifier)).toBe(true);
      expect(JSON.stringify(verifier)).not.toContain("correct");
      const other = await passwords.derive("correct horse");
      expect(other.salt).not.toBe(verifier.salt);
      expect(other.stored_key).not.toBe(verifier.stored_key);
    });

    test("a verifier survives a JSON round trip", async () => {
      const back = JSON.parse(JSON.stringify(verifier)) as PasswordVerifier;
      expect(await passwords.verify("correct horse", back)).toBe(true);
    });

    test("normalizes passwords to Unicode NFC", async () => {
      const composed = await passwords.derive("caf\u00E9");
      expect(await passwords.verify("cafe\u0301", composed)).toBe(true);
      expect(await passwords.verify("cafe", composed)).toBe(false);
    });

    test.each(["stored_key", "salt"] as const)("a damaged %s matches nothing", async (field) => {
      for (const damaged of ["AAAA", ""]) {
        expect(await passwords.verify("correct horse", { ...verifier, [field]: damaged })).toBe(false);
      }
    });

    test("a caller with a full queue is rejected until it drains, while others are served", async () => {
      await passwords.verify("correct horse", verifier); // Bypasses any brief cache from `derive`.
      const many = Array.from({ length: PASSWORD_HASHES_WAITING_MAX / 2 + 1 }, () =>
        passwords.verify("correct horse", verifier),
      );
      const known = passwords.verify("correct horse", verifier);
      const unknown = passwords.verify("correct horse", null);
      const others = passwords.verify("correct horse", verifier, "somebody else");
      const [rejectedKnown, rejectedUnknown, ...served] = await Promise.allSettled([
        known,
        unknown,
        others,
        ...many,
      ]);
      for (const each of [rejectedKnown, rejectedUnknown]) {
        expect(each.status === "rejected" && isKind(each.reason, "overloaded")).toBe(true);
      }
      for (const each of served) expect(each).toEqual({ status: "fulfilled", value: true });
      expect(await passwords.verify("correct horse", verifier)).toBe(true);
    });
  });
}
