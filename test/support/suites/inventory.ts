import { Value } from "typebox/value";
import { afterEach, beforeEach, describe, expect, test } from "vitest";

import type { Inventory } from "#agent/ports/inventory.ts";
import { HostFacts } from "#shared/model/host-facts.ts";

export interface InventoryHarness extends AsyncDisposable {
  /** A started inventory that has collected all facts, on a host that changes only when the test changes it. */
  readonly inventory: Inventory;
  /** Sets the free memory that the next collection reports. `bytes` must be a multiple of 1024. */
  setMemoryFree(bytes: number): Promise<void>;
  /** Advances the clock until the condition holds. */
  until(condition: () => boolean): Promise<void>;
}

const CUSTOM_PATHS = { persistent: "/mine/persist", ephemeral: "/mine/tmp", bigstore: "/mine/big" } as const;

/** Contract tests for implementations of agent/ports/inventory.ts. */
export function inventorySuite(name: string, make: () => Promise<InventoryHarness>): void {
  describe(name, () => {
    let harness: InventoryHarness;
    let inventory: Inventory;

    beforeEach(async () => {
      harness = await make();
      ({ inventory } = harness);
    });
    afterEach(() => harness[Symbol.asyncDispose]());

    const directories = (): object =>
      Object.fromEntries(inventory.current().live.storage.map(({ kind, path }) => [kind, path]));

    test("the facts match the schema", () => {
      expect([...Value.Errors(HostFacts, inventory.current())]).toEqual([]);
    });

    test("the storage facts list the configured paths", () => {
      const { persistent, ephemeral } = inventory.paths();
      expect(directories()).toEqual({ persistent, ephemeral });
    });

    test("a refresh returns changed facts and notifies listeners", async () => {
      const notified: HostFacts[] = [];
      inventory.onChange((facts) => notified.push(facts));
      await harness.setMemoryFree(4096);
      const facts = await inventory.refresh();
      expect(facts.live.memory_free).toBe(4096);
      expect(inventory.current()).toEqual(facts);
      expect(notified.at(-1)).toEqual(facts);
    });

    test("a refresh without changes notifies no listener", async () => {
      const before = inventory.current();
      let notified = 0;
      inventory.onChange(() => (notified += 1));
      const { collected_at_ms: _, ...after } = await inventory.refresh();
      expect(before).toMatchObject(after);
      expect(notified).toBe(0);
    });

    test("a disposed listener is not called", async () => {
      let notified = 0;
      inventory.onChange(() => (notified += 1))[Symbol.dispose]();
      await harness.setMemoryFree(4096);
      await inventory.refresh();
      expect(notified).toBe(0);
    });

    test("a refresh does not mutate facts returned earlier", async () => {
      const given = inventory.current();
      const text = JSON.stringify(given);
      await harness.setMemoryFree(4096);
      await inventory.refresh();
      expect(JSON.stringify(given)).toBe(text);
    });

    test("new storage paths apply immediately, then reach the facts and listeners", async () => {
      let notified: HostFacts | null = null;
      inventory.onChange((facts) => (notified = facts));
      inventory.setPaths(CUSTOM_PATHS);
      expect(inventory.paths()).toEqual(CUSTOM_PATHS);
      await harness.until(() => notified !== null);
      expect(notified).toEqual(inventory.current());
      expect(directories()).toEqual(CUSTOM_PATHS);
      expect((await inventory.refresh()).live.storage).toEqual(inventory.current().live.storage);
    });
  });
}
