import * as fc from "fast-check";
import { expect, test } from "vitest";

import { canElect, quorumReached, tally } from "#shared/cluster/consensus/quorum.ts";

// Checks the quorum functions against naive definitions, on random configurations of up to seven voters.

const member = fc.constantFrom("a", "b", "c", "d", "e", "f", "g");
const members = fc.uniqueArray(member, { minLength: 1 });
const config = fc.record({
  voters: members,
  outgoing: fc.oneof(fc.constant<string[]>([]), members),
  learners: fc.constant<string[]>([]),
});
const isMajority = (set: readonly string[], of: (id: string) => boolean): boolean =>
  2 * set.filter(of).length > set.length;

test("quorumReached returns the highest index reached by a majority of each voter set", () => {
  fc.assert(
    fc.property(config, fc.dictionary(member, fc.nat(9)), (voting, at) => {
      const sets = [voting.voters, ...(voting.outgoing.length > 0 ? [voting.outgoing] : [])];
      const holds = (index: number): boolean =>
        sets.every((set) => isMajority(set, (id) => (at[id] ?? 0) >= index));
      const reached = quorumReached(voting, (id) => at[id] ?? 0);
      expect(holds(reached)).toBe(true);
      expect(holds(reached + 1)).toBe(false);
    }),
  );
});

test("an election is won with a majority of each set, lost when that is impossible, and otherwise open", () => {
  fc.assert(
    fc.property(config, fc.dictionary(member, fc.boolean()), (voting, votes) => {
      const sets = [voting.voters, ...(voting.outgoing.length > 0 ? [voting.outgoing] : [])];
      const won = sets.every((set) => isMajority(set, (id) => votes[id] === true));
      const winnable = sets.every((set) => isMajority(set, (id) => votes[id] !== false));
      const expected = won ? "won" : winnable ? "open" : "lost";
      expect(tally(voting, new Map(Object.entries(votes)))).toBe(expected);
    }),
  );
});

test("canElect is true when the remaining voters are a majority of each set", () => {
  fc.assert(
    fc.property(config, members, (voting, missing) => {
      const sets = [voting.voters, ...(voting.outgoing.length > 0 ? [voting.outgoing] : [])];
      const enough = sets.every((set) => isMajority(set, (id) => !missing.some((one) => one === id)));
      expect(canElect(voting, missing)).toBe(enough);
    }),
  );
  expect(canElect({ voters: [], outgoing: [], learners: [] }, [])).toBe(false);
});
