import { describe, expect, test } from "vitest";

import { encode, type Reply } from "#shared/databases/discovery/resp-encoder.ts";
import {
  handleCommand,
  messagesFor,
  newSession,
  type SentinelContext,
  type Session,
} from "#shared/databases/discovery/sentinel-session.ts";
import type { AdvertisedNode, AdvertisedSet } from "#shared/databases/discovery/advertised-sets.ts";

const node = (n: number, isUp = true): AdvertisedNode => ({
  uuid: `r${n}`,
  host: `10.0.0.${n}`,
  port: "6379",
  isUp,
  priority: 10 * n,
});
const SHOP: AdvertisedSet = {
  uuid: "set-1",
  name: "shop",
  master: node(1),
  takesWrites: true,
  replicas: [node(2), node(3, false)],
  epoch: 7,
};
const CLUSTER_VIEW: SentinelContext = {
  sets: [SHOP],
  self: { id: "host-1", host: "10.0.0.1", port: "26379" },
  others: [{ id: "host-2", host: "10.0.0.2", port: "26379" }],
  conditionOf: (uuid) => (uuid === "r2" ? { isLinked: false, offset: 42 } : null),
  quorum: 2,
  version: "0.3.0",
  checkPassword: null,
};

/** Runs commands on one Sentinel session and returns the encoded replies and the final session. */
function runCommands(
  lines: readonly string[],
  clusterView = CLUSTER_VIEW,
  from = newSession(5),
): { outputs: string[]; now: Session } {
  let now = from;
  const outputs = lines.map((line) => {
    const { session, replies, ends } = handleCommand(now, line.split(" "), clusterView);
    now = session;
    return replies.map((reply) => encode(reply, now.protocol)).join("") + (ends === true ? "end" : "");
  });
  return { outputs, now };
}
const replyTo = (line: string, clusterView = CLUSTER_VIEW) =>
  runCommands([line], clusterView).outputs[0] ?? "";
/** Flattens a RESP reply into its strings. */
const respStrings = (text: string) => text.split("\r\n").filter((part) => !/^[*$%]\d+$|^$/.test(part));

describe("a client in RESP 2", () => {
  test.each([
    ["PING", "+PONG\r\n"],
    ["ping hey", "$3\r\nhey\r\n"],
    ["AUTH whatever", "+OK\r\n"],
    ["AUTH user whatever", "+OK\r\n"],
    ["CLIENT SETNAME app", "+OK\r\n"],
    ["client setinfo LIB-NAME x", "+OK\r\n"],
    ["CLIENT ID", ":5\r\n"],
    ["ROLE", "*2\r\n$8\r\nsentinel\r\n*1\r\n$4\r\nshop\r\n"],
    ["QUIT", "+OK\r\nend"],
    ["SENTINEL get-master-addr-by-name shop", "*2\r\n$8\r\n10.0.0.1\r\n$4\r\n6379\r\n"],
    ["sentinel GET-MASTER-ADDR-BY-NAME shop@internal", "*2\r\n$8\r\n10.0.0.1\r\n$4\r\n6379\r\n"],
    ["SENTINEL get-master-addr-by-name set-1", "*2\r\n$8\r\n10.0.0.1\r\n$4\r\n6379\r\n"],
    ["SENTINEL get-master-addr-by-name nobody", "*-1\r\n"],
    ["SENTINEL master nobody", "-ERR No such master with that name\r\n"],
    ["SENTINEL replicas nobody", "-ERR No such master with that name\r\n"],
    ["SENTINEL master", "-ERR wrong number of arguments for 'sentinel|master' command\r\n"],
    [
      "SENTINEL constructor shop",
      "-ERR unknown subcommand 'constructor': change replica sets with `muster replicasets`\r\n",
    ],
    ["toString", "-ERR unknown command 'toString'\r\n"],
    ["POST /", "end"],
  ])("%s", (line, reply) => expect(replyTo(line)).toBe(reply));

  test("instances are flat lists whose leading fields are in the order Predis expects", () => {
    expect(respStrings(replyTo("SENTINEL sentinels shop"))).toEqual([
      "name",
      "host-2",
      "ip",
      "10.0.0.2",
      "port",
      "26379",
      "runid",
      "host-2",
      "flags",
      "sentinel",
    ]);
    expect(respStrings(replyTo("SENTINEL masters")).slice(0, 10)).toEqual([
      "name",
      "shop",
      "ip",
      "10.0.0.1",
      "port",
      "6379",
      "runid",
      "r1",
      "flags",
      "master",
    ]);
    const replicas = respStrings(replyTo("SENTINEL slaves shop")).join(" ");
    expect(replicas).toContain("flags slave role-reported slave master-link-status err");
    expect(replicas).toContain("slave-priority 20 slave-repl-offset 42");
    const others = { ...CLUSTER_VIEW, conditionOf: () => null };
    expect(respStrings(replyTo("SENTINEL replicas shop", others)).join(" ")).toContain(
      "master-link-status ok",
    );
    expect(replicas).toContain("flags s_down,slave,disconnected role-reported slave master-link-status err");
  });

  test("without a writable primary, reports the last primary as down", () => {
    const clusterView = { ...CLUSTER_VIEW, sets: [{ ...SHOP, takesWrites: false }] };
    expect(replyTo("SENTINEL get-master-addr-by-name shop", clusterView)).toContain("10.0.0.1");
    expect(respStrings(replyTo("SENTINEL master shop", clusterView))).toContain("s_down,o_down,master");
    expect(replyTo("INFO sentinel", clusterView)).toContain(
      "master0:name=shop,status=odown,address=10.0.0.1:6379,slaves=2,sentinels=2",
    );
  });

  test("INFO returns the requested sections, or all", () => {
    expect(replyTo("INFO server")).toContain("redis_mode:sentinel");
    expect(replyTo("INFO server")).not.toContain("# Sentinel");
    expect(replyTo("INFO ALL")).toMatch(/# Server[^]*# Sentinel[^]*master0:name=shop,status=ok/);
  });
});

test("HELLO 3 changes to RESP 3, in which instances are maps", () => {
  const { outputs } = runCommands([
    "HELLO 3 AUTH default x SETNAME app",
    "SENTINEL sentinels shop",
    "SENTINEL get-master-addr-by-name x",
  ]);
  expect(outputs[0]).toMatch(/^%6\r\n[^]*\$5\r\nproto\r\n:3\r\n[^]*\$4\r\nmode\r\n\$8\r\nsentinel\r\n/);
  expect(outputs[1]).toMatch(/^\*1\r\n%5\r\n/);
  expect(outputs[2]).toBe("_\r\n");
  expect(replyTo("HELLO 4")).toMatch(/^-NOPROTO/);
  expect(replyTo("HELLO 3 NONSENSE")).toMatch(/^-ERR Syntax/);
});

test("with a password set, commands require authentication", () => {
  const clusterView: SentinelContext = {
    ...CLUSTER_VIEW,
    checkPassword: (text) => (text === "secret" ? "right" : "wrong"),
  };
  const { outputs } = runCommands(
    [
      "SENTINEL masters",
      "HELLO 3",
      "SUBSCRIBE +switch-master",
      "AUTH wrong",
      "HELLO 2 AUTH default wrong",
      "PING",
      "AUTH secret",
      "PING",
    ],
    clusterView,
  );
  expect(outputs.map((text) => text.split(/[ \r]/)[0])).toEqual([
    "-NOAUTH",
    "-NOAUTH",
    "-NOAUTH",
    "-WRONGPASS",
    "-WRONGPASS",
    "-NOAUTH",
    "+OK",
    "+PONG",
  ]);
  expect(runCommands(["HELLO 3 AUTH default secret", "PING"], clusterView).outputs[1]).toBe("+PONG\r\n");
});

describe("a subscriber", () => {
  const event = { channel: "+switch-master", message: "shop a 1 b 2" };
  const delivered = ({ now }: { now: Session }) =>
    messagesFor(now, event).map((reply: Reply) => encode(reply, now.protocol));

  test("receives events by channel or pattern, and may PING", () => {
    const both = runCommands([
      "SUBSCRIBE +switch-master +slave",
      "PSUBSCRIBE * [-+]sdown",
      "PING",
      "SENTINEL masters",
      "PUNSUBSCRIBE",
      "UNSUBSCRIBE +slave",
    ]);
    expect(both.outputs[0]).toBe(
      "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n*3\r\n$9\r\nsubscribe\r\n$6\r\n+slave\r\n:2\r\n",
    );
    expect(both.outputs[2]).toBe("*2\r\n$4\r\npong\r\n$0\r\n\r\n");
    expect(both.outputs[3]).toMatch(/^-ERR Can't execute/);
    expect(delivered(both)).toEqual([
      "*3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n$12\r\nshop a 1 b 2\r\n",
    ]);
    expect(delivered(runCommands(["PSUBSCRIBE +*"]))[0]).toMatch(/^\*4\r\n\$8\r\npmessage\r\n\$2\r\n\+\*/);
  });

  test("may run commands in RESP 3, where pushes are distinct from replies", () => {
    const { outputs, now } = runCommands([
      "HELLO 3",
      "SUBSCRIBE +switch-master",
      "PING",
      "UNSUBSCRIBE",
      "UNSUBSCRIBE",
    ]);
    expect(outputs.slice(1)).toEqual([
      ">3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n",
      "+PONG\r\n",
      ">3\r\n$11\r\nunsubscribe\r\n$14\r\n+switch-master\r\n:0\r\n",
      ">3\r\n$11\r\nunsubscribe\r\n_\r\n:0\r\n",
    ]);
    expect(delivered({ now })).toEqual([]);
  });

  test("has a limited number of subscriptions", () => {
    const many = Array.from({ length: 65 }, (_, n) => `c${n}`).join(" ");
    expect(replyTo(`SUBSCRIBE ${many}`)).toBe("-ERR too many subscriptions\r\n");
  });
});

test("the total length of a connection's patterns is limited", () => {
  const { outputs, now } = runCommands(["a", "b"].map((letter) => `PSUBSCRIBE ${letter.repeat(1500)}`));
  expect(outputs[1]).toMatch(/^-ERR patterns may have 2048 characters/);
  expect(now.patterns).toHaveLength(1);
});
