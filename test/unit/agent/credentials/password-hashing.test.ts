import { describe, expect, test, vi } from "vitest";

import { ScryptQueue } from "#agent/credentials/scrypt-queue.ts";
import { ScryptPasswords } from "#agent/credentials/password-hashing.ts";
import { passwordsSuite } from "#test/support/suites/passwords.ts";
import { FakePasswords } from "#test/support/fakes/fake-passwords.ts";

const scrypt = (n = 1024): ScryptPasswords => new ScryptPasswords({ kdf: new ScryptQueue() }, { n });
/** Derives verifiers on a separate instance, so that the instance under test has nothing cached. */
const otherAgent = scrypt();

passwordsSuite("ScryptPasswords", scrypt);
passwordsSuite("ScryptPasswords with another agent's verifiers", () => {
  const here = scrypt();
  return {
    derive: (password) => otherAgent.derive(password),
    verify: (...args) => here.verify(...args),
  };
});
passwordsSuite("FakePasswords", () => new FakePasswords());

test("checks a verifier at the cost stored in it", async () => {
  const costlier = await scrypt(2048).derive("correct horse");
  expect(costlier).toMatchObject({ kdf: "scrypt", n: 2048, r: 8, p: 1 });
  expect(await scrypt().verify("correct horse", costlier)).toBe(true);
});

describe("a recently derived password", () => {
  async function derivePassword() {
    const kdf = new ScryptQueue();
    const here = new ScryptPasswords({ kdf }, { n: 1024 });
    const verifier = await here.derive("caf\u00e9 au lait");
    return { here, verifier, hashes: vi.spyOn(kdf, "derive") };
  }

  test("is not rehashed for the first login, in either Unicode normal form", async () => {
    const { here, verifier, hashes } = await derivePassword();
    expect(await here.verify("cafe\u0301 au lait", verifier)).toBe(true);
    expect(hashes).not.toHaveBeenCalled();
    expect(await here.verify("caf\u00e9 au lait", verifier)).toBe(true);
    expect(hashes).toHaveBeenCalledTimes(1);
  });

  test("another password is hashed, and refused", async () => {
    const { here, verifier, hashes } = await derivePassword();
    expect(await here.verify("cafe au lait", verifier)).toBe(false);
    expect(hashes).toHaveBeenCalledTimes(1);
  });

  test("the same password of another user, or at another cost, is hashed", async () => {
    const { here, verifier, hashes } = await derivePassword();
    const costlier = new ScryptPasswords({ kdf: new ScryptQueue() }, { n: 2048 });
    expect(await here.verify("caf\u00e9 au lait", await otherAgent.derive("something else"))).toBe(false);
    expect(await here.verify("caf\u00e9 au lait", { ...verifier, n: 2048 })).toBe(false);
    expect(await here.verify("caf\u00e9 au lait", await costlier.derive("caf\u00e9 au lait"))).toBe(true);
    expect(hashes).toHaveBeenCalledTimes(3);
  });

  test("is rejected if the stored key has changed", async () => {
    const { here, verifier } = await derivePassword();
    const { stored_key } = await otherAgent.derive("another one");
    expect(await here.verify("caf\u00e9 au lait", { ...verifier, stored_key })).toBe(false);
  });

  test("is evicted from the cache by newer ones", async () => {
    const { here, verifier, hashes } = await derivePassword();
    for (let i = 0; i < 8; i += 1) await here.derive(`another ${i}`);
    hashes.mockClear();
    expect(await here.verify("caf\u00e9 au lait", verifier)).toBe(true);
    expect(hashes).toHaveBeenCalledTimes(1);
  });
});
