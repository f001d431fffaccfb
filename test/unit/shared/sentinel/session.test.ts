import { describe, expect, test } from "vitest";

import { encode, type Reply } from "#shared/sentinel/reply.ts";
import { answer, heard, newSession, type Scene, type Session } from "#shared/sentinel/session.ts";
import type { WatchedNode, WatchedSet } from "#shared/sentinel/watched-sets.ts";

const node = (n: number, isUp = true): WatchedNode => ({
  uuid: `r${n}`,
  host: `10.0.0.${n}`,
  port: "6379",
  isUp,
  priority: 10 * n,
});
const SHOP: WatchedSet = {
  uuid: "set-1",
  name: "shop",
  master: node(1),
  takesWrites: true,
  replicas: [node(2), node(3, false)],
  epoch: 7,
};
const SCENE: Scene = {
  sets: [SHOP],
  self: { id: "host-1", host: "10.0.0.1", port: "26379" },
  others: [{ id: "host-2", host: "10.0.0.2", port: "26379" }],
  conditionOf: (uuid) => (uuid === "r2" ? { isLinked: false, offset: 42 } : null),
  quorum: 2,
  version: "0.3.0",
  checkPassword: null,
};

/** Runs commands on one Sentinel session and returns the encoded replies and the final session. */
function talk(
  lines: readonly string[],
  scene = SCENE,
  from = newSession(5),
): { said: string[]; now: Session } {
  let now = from;
  const said = lines.map((line) => {
    const { session, replies, ends } = answer(now, line.split(" "), scene);
    now = session;
    return replies.map((reply) => encode(reply, now.protocol)).join("") + (ends === true ? "end" : "");
  });
  return { said, now };
}
const first = (line: string, scene = SCENE) => talk([line], scene).said[0] ?? "";
/** Flattens a RESP reply into its strings. */
const listed = (text: string) => text.split("\r\n").filter((part) => !/^[*$%]\d+$|^$/.test(part));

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
      "-ERR unknown subcommand 'constructor': replica sets are changed with muster replicasets\r\n",
    ],
    ["toString", "-ERR unknown command 'toString'\r\n"],
    ["POST /", "end"],
  ])("%s", (line, reply) => expect(first(line)).toBe(reply));

  test("instances are flat lists whose leading fields are in the order Predis expects", () => {
    expect(listed(first("SENTINEL sentinels shop"))).toEqual([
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
    expect(listed(first("SENTINEL masters")).slice(0, 10)).toEqual([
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
    const replicas = listed(first("SENTINEL slaves shop")).join(" ");
    expect(replicas).toContain("flags slave role-reported slave master-link-status err");
    expect(replicas).toContain("slave-priority 20 slave-repl-offset 42");
    const others = { ...SCENE, conditionOf: () => null };
    expect(listed(first("SENTINEL replicas shop", others)).join(" ")).toContain("master-link-status ok");
    expect(replicas).toContain("flags s_down,slave,disconnected role-reported slave master-link-status err");
  });

  test("without a writable primary, reports the last primary as down", () => {
    const scene = { ...SCENE, sets: [{ ...SHOP, takesWrites: false }] };
    expect(first("SENTINEL get-master-addr-by-name shop", scene)).toContain("10.0.0.1");
    expect(listed(first("SENTINEL master shop", scene))).toContain("s_down,o_down,master");
    expect(first("INFO sentinel", scene)).toContain(
      "master0:name=shop,status=odown,address=10.0.0.1:6379,slaves=2,sentinels=2",
    );
  });

  test("INFO returns the requested sections, or all", () => {
    expect(first("INFO server")).toContain("redis_mode:sentinel");
    expect(first("INFO server")).not.toContain("# Sentinel");
    expect(first("INFO ALL")).toMatch(/# Server[^]*# Sentinel[^]*master0:name=shop,status=ok/);
  });
});

test("HELLO 3 changes to RESP 3, in which instances are maps", () => {
  const { said } = talk([
    "HELLO 3 AUTH default x SETNAME app",
    "SENTINEL sentinels shop",
    "SENTINEL get-master-addr-by-name x",
  ]);
  expect(said[0]).toMatch(/^%6\r\n[^]*\$5\r\nproto\r\n:3\r\n[^]*\$4\r\nmode\r\n\$8\r\nsentinel\r\n/);
  expect(said[1]).toMatch(/^\*1\r\n%5\r\n/);
  expect(said[2]).toBe("_\r\n");
  expect(first("HELLO 4")).toMatch(/^-NOPROTO/);
  expect(first("HELLO 3 NONSENSE")).toMatch(/^-ERR Syntax/);
});

test("with a password set, commands require authentication", () => {
  const scene: Scene = { ...SCENE, checkPassword: (text) => (text === "secret" ? "right" : "wrong") };
  const { said } = talk(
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
    scene,
  );
  expect(said.map((text) => text.split(/[ \r]/)[0])).toEqual([
    "-NOAUTH",
    "-NOAUTH",
    "-NOAUTH",
    "-WRONGPASS",
    "-WRONGPASS",
    "-NOAUTH",
    "+OK",
    "+PONG",
  ]);
  expect(talk(["HELLO 3 AUTH default secret", "PING"], scene).said[1]).toBe("+PONG\r\n");
});

describe("a subscriber", () => {
  const news = { channel: "+switch-master", message: "shop a 1 b 2" };
  const told = ({ now }: { now: Session }) =>
    heard(now, news).map((reply: Reply) => encode(reply, now.protocol));

  test("receives events by channel or pattern, and may PING", () => {
    const both = talk([
      "SUBSCRIBE +switch-master +slave",
      "PSUBSCRIBE * [-+]sdown",
      "PING",
      "SENTINEL masters",
      "PUNSUBSCRIBE",
      "UNSUBSCRIBE +slave",
    ]);
    expect(both.said[0]).toBe(
      "*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n*3\r\n$9\r\nsubscribe\r\n$6\r\n+slave\r\n:2\r\n",
    );
    expect(both.said[2]).toBe("*2\r\n$4\r\npong\r\n$0\r\n\r\n");
    expect(both.said[3]).toMatch(/^-ERR Can't execute/);
    expect(told(both)).toEqual(["*3\r\n$7\r\nmessage\r\n$14\r\n+switch-master\r\n$12\r\nshop a 1 b 2\r\n"]);
    expect(told(talk(["PSUBSCRIBE +*"]))[0]).toMatch(/^\*4\r\n\$8\r\npmessage\r\n\$2\r\n\+\*/);
  });

  test("may run commands in RESP 3, where pushes are distinct from replies", () => {
    const { said, now } = talk(["HELLO 3", "SUBSCRIBE +switch-master", "PING", "UNSUBSCRIBE", "UNSUBSCRIBE"]);
    expect(said.slice(1)).toEqual([
      ">3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n",
      "+PONG\r\n",
      ">3\r\n$11\r\nunsubscribe\r\n$14\r\n+switch-master\r\n:0\r\n",
      ">3\r\n$11\r\nunsubscribe\r\n_\r\n:0\r\n",
    ]);
    expect(told({ now })).toEqual([]);
  });

  test("has a limited number of subscriptions", () => {
    const many = Array.from({ length: 65 }, (_, n) => `c${n}`).join(" ");
    expect(first(`SUBSCRIBE ${many}`)).toBe("-ERR too many subscriptions\r\n");
  });
});

test("the total length of a connection's patterns is limited", () => {
  const { said, now } = talk(["a", "b"].map((letter) => `PSUBSCRIBE ${letter.repeat(1500)}`));
  expect(said[1]).toMatch(/^-ERR patterns may have 2048 characters/);
  expect(now.patterns).toHaveLength(1);
});
