import * as fc from "fast-check";
import { expect, test } from "vitest";

import { defineIndex } from "#shared/lib/indexed-map.ts";
import { emptyState } from "#shared/registry/empty-state.ts";
import { beginTransaction, type StateTransaction } from "#shared/registry/state-transaction.ts";

type Zone = { readonly id: number; readonly name: string };

const byLetter = defineIndex(
  ({ name }: Zone) => name.split(""),
  ({ name }) => 1 + name.length,
);
const idsOf = (zones: Iterable<Zone>) => [...zones].map(({ id }) => id).sort((a, b) => a - b);

test("an index, its summaries and its weight equal a scan, through nested transactions", () => {
  const action = fc.constantFrom("set", "set", "delete", "begin", "commit", "rollback", "read", "read");
  const steps = fc.array(fc.tuple(action, fc.nat(4), fc.constantFrom("", "a", "ab", "bb")), {
    minLength: 30,
    maxLength: 60,
  });
  fc.assert(
    fc.property(steps, (all) => {
      const root = emptyState();
      const open: StateTransaction[] = [];
      for (const [what, id, name] of all) {
        const state = open.at(-1)?.state ?? root;
        if (what === "set") state.zones.set(id, { id, name });
        if (what === "delete") state.zones.delete(id);
        if (what === "begin") open.push(beginTransaction(state));
        if (what === "commit" || what === "rollback") open.pop()?.[what]();
        for (const letter of what === "read" ? "ab" : "") {
          const scanned = idsOf(state.zones.values().filter((zone) => zone.name.includes(letter)));
          const index = byLetter(state.zones);
          expect([index.summary(letter, idsOf), index.has(letter)]).toEqual([scanned, scanned.length > 0]);
          expect(index.totalWeight).toBe(
            state.zones.values().reduce((sum, zone) => sum + 1 + zone.name.length, 0),
          );
        }
      }
    }),
  );
});
