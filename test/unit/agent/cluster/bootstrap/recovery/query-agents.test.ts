import { beforeEach, describe, expect, test } from "vitest";

import { CopyServerFixture, HOLDER } from "./copy-server-fixture.ts";
import {
  queryAgents,
  type QueryResults,
  type QueryTarget,
} from "#agent/cluster/bootstrap/recovery/query-agents.ts";
import { scram } from "#test/unit/agent/cluster/bootstrap/fake-host.ts";
import { addressesOf } from "#test/unit/agent/cluster/bootstrap/fake-join-network.ts";
import { PASSWORD } from "#test/unit/agent/cluster/bootstrap/recovery-fixture.ts";

const CLIENT = "12D3KooWAsker";
const ADMIN = { username: "admin", password: PASSWORD };
const NEVER = new AbortController().signal;

let holder: CopyServerFixture;

beforeEach(async () => {
  holder = await CopyServerFixture.start();
});

const target = (where: string, find = () => Promise.resolve(addressesOf(HOLDER))): QueryTarget => ({
  where,
  peer: null,
  find,
});
const runSurvey = (
  targets: readonly QueryTarget[],
  signal = NEVER,
  clusterId: string | null = null,
): Promise<QueryResults> => {
  const { joinNetwork, clock, log } = holder;
  const transport = joinNetwork.transportOf(CLIENT, []);
  const options = { credentials: ADMIN, clusterId, queried: new Set([CLIENT]) };
  return queryAgents({ transport, scram, clock, log, self: CLIENT }, targets, options, signal);
};
const hang = (): Promise<never> => new Promise(() => undefined);

describe("a recovery survey", () => {
  test("queries each agent once, even if it has several addresses", async () => {
    const { responses, unseen } = await runSurvey([target("a"), target("b"), target("c")]);
    expect(responses.map(({ where }) => where)).toEqual(["a"]);
    expect(unseen).toEqual([]);
  });

  test("skips this host", async () => {
    const { responses } = await runSurvey([target("self", () => Promise.resolve(addressesOf(CLIENT)))]);
    expect(responses).toEqual([]);
  });

  test("sends no password proof to a member of another cluster", async () => {
    const sent: string[] = [];
    holder.joinNetwork.intercept = ({ from, body }) => {
      if (from === CLIENT) sent.push(JSON.stringify(body));
      return body;
    };
    const { responses, unseen } = await runSurvey([target("a")], NEVER, "another");
    expect(responses).toMatchObject([{ head: null, reply: { cluster_id: "c1" } }]);
    expect(unseen).toEqual([]);
    expect(sent).toHaveLength(1);
  });

  test("times out unresponsive agents and reports each cause", async () => {
    const targets = [
      target("silent", hang),
      target("closed", () => Promise.reject(new Error("refused"))),
      target("a"),
    ];
    const pending = runSurvey(targets);
    await expect.poll(() => holder.joinNetwork.runningHandlers.size).toBe(0);
    await holder.clock.advance(5000);
    const { responses, unseen } = await pending;
    expect(responses.map(({ where }) => where)).toEqual(["a"]);
    expect(unseen).toEqual([
      { address: "closed", cause: "refused", denied: false },
      { address: "silent", cause: "no response within 5 s", denied: false },
    ]);
    expect(holder.clock.timers).toBe(0);
  });

  test("meets its deadline with many unresponsive agents", async () => {
    const pending = runSurvey(Array.from({ length: 100 }, (_, i) => target(`silent-${i}`, hang)));
    await holder.clock.advance(20_000);
    const { unseen } = await pending;
    expect(unseen).toHaveLength(100);
    expect(unseen.filter(({ cause }) => cause.includes("the search timed out")).length).toBeGreaterThan(50);
    expect(holder.clock.timers).toBe(0);
  });

  test("stops when aborted", async () => {
    const stop = new AbortController();
    const pending = runSurvey([target("silent", hang)], stop.signal);
    stop.abort(new Error("stopped"));
    await expect(pending).rejects.toThrow("stopped");
    expect(holder.clock.timers).toBe(0);
  });

  test("queries an agent that recently had a leader again after the election wait", async () => {
    const status = holder.registry.status.bind(holder.registry);
    holder.registry.status = () => ({ ...status(), ageMs: 1500 });
    let heads = 0;
    holder.joinNetwork.intercept = ({ body }) => {
      if (JSON.stringify(body).includes("server_signature")) heads += 1;
      return body;
    };
    const pending = runSurvey([target("a")]);
    await expect.poll(() => heads).toBe(1);
    await expect.poll(() => holder.clock.timers).toBe(2); // The survey deadline and the retry delay.
    holder.registry.quorum = true;
    await holder.clock.advance(3500);
    const { responses } = await pending;
    expect(responses).toMatchObject([{ where: "a", reply: { leader: true }, head: null }]);
  });
});
