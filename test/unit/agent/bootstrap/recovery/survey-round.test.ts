import { beforeEach, describe, expect, test } from "vitest";

import { CopyHolder, HOLDER } from "./copy-holder.ts";
import { askAgents, type Round, type Target } from "#agent/bootstrap/recovery/survey-round.ts";
import { scram } from "#test/unit/agent/bootstrap/fake-host.ts";
import { addressesOf } from "#test/unit/agent/bootstrap/fake-strangers.ts";
import { PASSWORD } from "#test/unit/agent/bootstrap/lost-cluster.ts";

const ASKER = "12D3KooWAsker";
const ADMIN = { username: "admin", password: PASSWORD };
const NEVER = new AbortController().signal;

let holder: CopyHolder;

beforeEach(async () => {
  holder = await CopyHolder.start();
});

const target = (where: string, find = () => Promise.resolve(addressesOf(HOLDER))): Target => ({
  where,
  peer: null,
  find,
});
const round = (
  targets: readonly Target[],
  signal = NEVER,
  clusterId: string | null = null,
): Promise<Round> => {
  const { strangers, clock, log } = holder;
  const transport = strangers.transportOf(ASKER, []);
  const options = { credentials: ADMIN, clusterId, asked: new Set([ASKER]) };
  return askAgents({ transport, scram, clock, log, self: ASKER }, targets, options, signal);
};
const hang = (): Promise<never> => new Promise(() => undefined);

describe("a recovery survey", () => {
  test("queries each agent once, even if it has several addresses", async () => {
    const { answers, unseen } = await round([target("a"), target("b"), target("c")]);
    expect(answers.map(({ where }) => where)).toEqual(["a"]);
    expect(unseen).toEqual([]);
  });

  test("skips this host", async () => {
    const { answers } = await round([target("self", () => Promise.resolve(addressesOf(ASKER)))]);
    expect(answers).toEqual([]);
  });

  test("sends no password proof to a member of another cluster", async () => {
    const said: string[] = [];
    holder.strangers.meddle = ({ from, body }) => {
      if (from === ASKER) said.push(JSON.stringify(body));
      return body;
    };
    const { answers, unseen } = await round([target("a")], NEVER, "another");
    expect(answers).toMatchObject([{ head: null, reply: { cluster_id: "c1" } }]);
    expect(unseen).toEqual([]);
    expect(said).toHaveLength(1);
  });

  test("times out unresponsive agents and reports each cause", async () => {
    const targets = [
      target("silent", hang),
      target("closed", () => Promise.reject(new Error("refused"))),
      target("a"),
    ];
    const over = round(targets);
    await expect.poll(() => holder.strangers.busy.size).toBe(0);
    await holder.clock.advance(5000);
    const { answers, unseen } = await over;
    expect(answers.map(({ where }) => where)).toEqual(["a"]);
    expect(unseen).toEqual([
      { address: "closed", cause: "refused", denied: false },
      { address: "silent", cause: "it did not answer within 5 s", denied: false },
    ]);
    expect(holder.clock.timers).toBe(0);
  });

  test("meets its deadline with many unresponsive agents", async () => {
    const over = round(Array.from({ length: 100 }, (_, i) => target(`silent-${i}`, hang)));
    await holder.clock.advance(20_000);
    const { unseen } = await over;
    expect(unseen).toHaveLength(100);
    expect(unseen.filter(({ cause }) => cause.includes("no time left")).length).toBeGreaterThan(50);
    expect(holder.clock.timers).toBe(0);
  });

  test("stops when aborted", async () => {
    const stop = new AbortController();
    const over = round([target("silent", hang)], stop.signal);
    stop.abort(new Error("stopped"));
    await expect(over).rejects.toThrow("stopped");
    expect(holder.clock.timers).toBe(0);
  });

  test("queries an agent that recently had a leader again after the election wait", async () => {
    const status = holder.registry.status.bind(holder.registry);
    holder.registry.status = () => ({ ...status(), ageMs: 1500 });
    let heads = 0;
    holder.strangers.meddle = ({ body }) => {
      if (JSON.stringify(body).includes("server_signature")) heads += 1;
      return body;
    };
    const over = round([target("a")]);
    await expect.poll(() => heads).toBe(1);
    await expect.poll(() => holder.clock.timers).toBe(2); // The survey deadline and the retry delay.
    holder.registry.quorum = true;
    await holder.clock.advance(3500);
    const { answers } = await over;
    expect(answers).toMatchObject([{ where: "a", reply: { leader: true }, head: null }]);
  });
});
