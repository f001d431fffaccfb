import * as fc from "fast-check";
import { describe, expect, test } from "vitest";

import { ReplyReader } from "#shared/databases/proxy/redis-reply-parser.ts";
import { CommandReader } from "#shared/databases/proxy/redis-command-parser.ts";
import {
  ReplyBuffer,
  UNKNOWN,
  type ConfirmationGate,
} from "#shared/databases/proxy/hold-replies-until-replicated.ts";

const bytes = (text: string): Uint8Array => Buffer.from(text);
const command = (...words: readonly string[]): string =>
  `*${words.length}\r\n${words.map((word) => `$${Buffer.byteLength(word)}\r\n${word}\r\n`).join("")}`;

/** Splits the text into byte chunks at the given offsets. */
function splitAt(text: string, offsets: readonly number[]): readonly Uint8Array[] {
  const all = bytes(text);
  const at = [0, ...offsets.map((place) => place % (all.length + 1)), all.length].toSorted((a, b) => a - b);
  return at.slice(1).map((to, i) => all.subarray(at[i], to));
}
const offsets = fc.array(fc.nat(100_000), { maxLength: 12 });

/** Samples of every Redis reply type in RESP2 and RESP3. */
const RESPONSES = [
  "+OK\r\n",
  "+QUEUED\r\n",
  "-ERR no such 12 thing\r\n",
  ":-12\r\n",
  "$-1\r\n",
  "$0\r\n\r\n",
  "$11\r\n+OK\r\n:1\r\n*2\r\n",
  "*-1\r\n",
  "*0\r\n",
  "*3\r\n:1\r\n*2\r\n+a\r\n$1\r\nb\r\n-x\r\n",
  "_\r\n",
  "#t\r\n",
  ",1.5\r\n",
  "(3492890328409238509324850943850943825024385\r\n",
  "!5\r\nERR a\r\n",
  "=7\r\ntxt:abc\r\n",
  "%2\r\n+a\r\n:1\r\n+b\r\n*1\r\n:2\r\n",
  "~2\r\n:1\r\n:2\r\n",
  "|1\r\n+ttl\r\n:3600\r\n*1\r\n:2\r\n",
  ">3\r\n$7\r\nmessage\r\n$1\r\na\r\n$1\r\nb\r\n",
] as const;

describe("with arbitrary chunk boundaries", () => {
  test("parses each command", () => {
    const word = fc.string({ maxLength: 20, unit: "grapheme" });
    const sent = fc.array(
      fc.oneof(
        fc.array(word, { minLength: 1, maxLength: 5 }).map((words) => ({ text: command(...words), words })),
        fc.constant({ text: "set a  b\r\n", words: ["set", "a"] }),
        fc.constant({ text: '""\r\n', words: [""] }),
        fc.constantFrom("*0\r\n", "\r\n", "*-1\r\n").map((text) => ({ text, words: [] })),
      ),
    );
    // Like Redis, the parser ignores only the case of ASCII letters.
    const plain = (text = ""): string =>
      Buffer.from(text.replaceAll(/[A-Z]/g, (letter) => letter.toLowerCase())).toString("latin1", 0, 32);
    fc.assert(
      fc.property(sent, offsets, (all, at) => {
        const reader = new CommandReader();
        const pieces = splitAt(all.map(({ text }) => text).join(""), at);
        const found = pieces.flatMap(
          (piece) => reader.push(piece)?.map(({ name }) => name) ?? ["unreadable"],
        );
        const expected = all.filter(({ words }) => words.length > 0);
        expect(found).toEqual(expected.map(({ words }) => plain(words[0])));
      }),
    );
  });

  test("parses each reply", () => {
    fc.assert(
      fc.property(fc.array(fc.constantFrom(...RESPONSES)), offsets, (all, at) => {
        const reader = new ReplyReader();
        const found: string[] = [];
        let present = "";
        for (const piece of splitAt(all.join(""), at)) {
          for (let from = 0; from < piece.length;) {
            const to = reader.read(piece, from) ?? 0;
            expect(to).toBeGreaterThan(from);
            present += Buffer.from(piece.subarray(from, to)).toString();
            from = to;
            if (!reader.isComplete) continue;
            expect(reader.isQueued).toBe(present === "+QUEUED\r\n");
            found.push(present);
            present = "";
          }
        }
        expect(found).toEqual(all);
      }),
    );
  });
});

test("a TLS handshake is not parsed as a command", () => {
  expect(new CommandReader().push(new Uint8Array([0x16, 3, 1, 2, 0]))).toBeNull();
});

const WRITES = ["set", "incr", "exec", "eval", "function|load"];

/** Simulates one proxied Redis connection and the replies its client receives. */
class Connection {
  readonly #responses: ReplyBuffer;
  ends = false;

  constructor({ hasImplicitLogin = false } = {}) {
    this.#responses = new ReplyBuffer((name) => WRITES.includes(name), hasImplicitLogin);
  }

  /** Receives the text in chunks and confirms each at once. Returns what the client gets. */
  confirmed(text: string, at: readonly number[]): string {
    return splitAt(text, at)
      .map((piece) => {
        const gate = this.#responses.onReplyData(piece);
        if (gate !== null) gate.state = "open";
        return this.take();
      })
      .join("");
  }

  sent(...commands: readonly (readonly string[])[]): void {
    for (const words of commands) this.#responses.onRequestData(bytes(command(...words)));
  }

  got(text: string): ConfirmationGate | null {
    return this.#responses.onReplyData(bytes(text));
  }

  take(): string {
    const { pieces, ends } = this.#responses.take();
    this.ends ||= ends;
    return pieces.map((piece) => Buffer.from(piece).toString()).join("");
  }

  get heldBytes(): number {
    return this.#responses.bytes;
  }
}

test("holds a write's reply and later replies, but not earlier ones", () => {
  const one = new Connection();
  one.sent(["GET", "a"], ["SET", "a", "1"], ["GET", "a"]);
  const gate = one.got("$1\r\n0\r\n+OK\r\n$1\r\n1\r\n");
  expect(one.take()).toBe("$1\r\n0\r\n");
  expect(gate).not.toBeNull();
  (gate as ConfirmationGate).state = "open";
  expect(one.take()).toBe("+OK\r\n$1\r\n1\r\n");
  expect(one.heldBytes).toBe(0);
});

test("does not hold replies to reads", () => {
  const one = new Connection();
  one.sent(["GET", "a"]);
  expect(one.got("$1\r\n0\r\n")).toBeNull();
  expect(one.take()).toBe("$1\r\n0\r\n");
});

test("replaces only the replies of unconfirmed writes with an error", () => {
  const one = new Connection();
  one.sent(["SET", "a", "1"], ["GET", "a"], ["INCR", "b"], ["GET", "a"]);
  const first = one.got("+OK\r\n$1\r\n1\r\n:1") as ConfirmationGate;
  const second = one.got("2\r\n$1\r\n1\r\n");
  expect(second).toBeNull();
  first.state = "lost";
  expect(one.take()).toBe(`${UNKNOWN}$1\r\n1\r\n${UNKNOWN}$1\r\n1\r\n`);
  expect(one.ends).toBe(false);
});

test("holds a transaction only at EXEC", () => {
  const one = new Connection();
  one.sent(["MULTI"], ["SET", "a", "1"]);
  expect(one.got("+OK\r\n+QUE")).toBeNull();
  expect(one.take()).toBe("+OK\r\n");
  expect(one.got("UED\r\n")).toBeNull();
  expect(one.take()).toBe("+QUEUED\r\n");
  one.sent(["EXEC"]);
  const gate = one.got("*1\r\n+OK\r\n");
  expect(one.take()).toBe("");
  (gate as ConfirmationGate).state = "open";
  expect(one.take()).toBe("*1\r\n+OK\r\n");
});

test.each([
  ["at the start", [], ""],
  ["after a transaction", ["MULTI", "EXEC"], "+OK\r\n*0\r\n"],
  ["after a discarded transaction", ["MULTI", "DISCARD"], "+OK\r\n+OK\r\n"],
  ["after a refused MULTI", ["MULTI"], "-NOAUTH\r\n"],
])("holds a script's reply regardless of its content: %s", (_, before, replies) => {
  const one = new Connection();
  one.sent(...before.map((name) => [name]), ["EVAL"], ["EVAL"]);
  one.got(replies);
  expect(one.got("+QUEUED\r\n")).not.toBeNull();
  expect(one.got("-LIMIT reached\r\n")).not.toBeNull();
});

test("forwards the error of a rejected write immediately", () => {
  const one = new Connection();
  one.sent(["SET", "a"]);
  expect(one.got("-ERR wrong number of arguments\r\n")).toBeNull();
  expect(one.take()).toBe("-ERR wrong number of arguments\r\n");
});

test("does not treat a push message as a reply", () => {
  const one = new Connection();
  one.sent(["SET", "a", "1"]);
  expect(one.got(">2\r\n+invalidate\r\n_\r\n")).toBeNull();
  expect(one.take()).toBe(">2\r\n+invalidate\r\n_\r\n");
  expect(one.got("+OK\r\n")).not.toBeNull();
});

test("holds a subscriber's replies only after a write", () => {
  const one = new Connection();
  one.sent(["SUBSCRIBE", "a", "b"]);
  expect(one.got("*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n*3\r\n$9\r\nsub")).toBeNull();
  expect(one.take()).toMatch(/sub$/);
  one.sent(["SET", "a", "1"]);
  const gate = one.got("+OK\r\n");
  expect(one.take()).toBe("");
  (gate as ConfirmationGate).state = "lost";
  expect(one.take()).toBe("");
  expect(one.ends).toBe(true);
});

test("holds all replies over TLS", () => {
  const responses = new ReplyBuffer(() => false);
  responses.onRequestData(new Uint8Array([0x16, 3, 1]));
  expect(responses.onReplyData(new Uint8Array([0x16, 3, 3]))).not.toBeNull();
  expect(responses.take().pieces).toEqual([]);
});

test("for any chunking, replies arrive intact and write replies only after confirmation", () => {
  const exchanges = fc.array(
    fc.constantFrom(
      { words: ["SET", "a", "1"], response: "+OK\r\n" },
      { words: ["INCR", "a"], response: ":12\r\n" },
      { words: ["EVAL", "x", "0"], response: "*2\r\n$3\r\nabc\r\n:1\r\n" },
      { words: ["GET", "a"], response: "$5\r\n12345\r\n" },
      { words: ["PING"], response: "+PONG\r\n" },
    ),
    { minLength: 1 },
  );
  fc.assert(
    fc.property(
      exchanges,
      offsets,
      fc.array(fc.boolean(), { minLength: 12, maxLength: 12 }),
      (all, at, opens) => {
        const one = new Connection();
        one.sent(...all.map(({ words }) => words));
        const gates: ConfirmationGate[] = [];
        let got = "";
        const whole = all.map(({ response }) => response).join("");
        for (const [i, piece] of splitAt(whole, at).entries()) {
          const gate = one.got(Buffer.from(piece).toString());
          if (gate !== null) gates.push(gate);
          if (opens[i] === true) for (const each of gates.splice(0)) each.state = "open";
          got += one.take();
          if (gates.length > 0) expect(got.length).toBeLessThan(whole.length);
        }
        for (const gate of gates) gate.state = "open";
        expect(got + one.take()).toBe(whole);
        expect(one.heldBytes).toBe(0);
      },
    ),
  );
});

test("holds only the FUNCTION subcommands that write", () => {
  const one = new Connection();
  one.sent(["FUNCTION", "STATS"], ["FUNCTION", "LOAD"]);
  expect(one.got("*0\r\n")).toBeNull();
  expect(one.got("$1\r\na\r\n")).not.toBeNull();
});

test("holds a write's reply that follows an incomplete reply to EXEC", () => {
  const one = new Connection();
  one.sent(["MULTI"], ["CLIENT", "REPLY", "OFF"], ["CLIENT", "REPLY", "ON"], ["EXEC"], ["SET"]);
  one.confirmed("+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n+OK\r\n", []);
  expect(one.got("+OK\r\n")).not.toBeNull();
  expect(one.take()).toBe("");
});

test.each(["+", "-"])("streams a long %s line, which could otherwise fill the buffer for good", (type) => {
  const one = new Connection();
  one.sent(["EVAL"]);
  expect(one.confirmed(type.padEnd(1000, "x"), [10])).toHaveLength(1000);
});

describe.each([
  ["are matched to commands", ["PING"]],
  ["cannot be matched to commands", ["CLIENT", "REPLY", "ON"]],
])("when replies %s", (_, first) => {
  const FENCED = "NOREPLICAS Not enough good replicas to write.";
  const connectionAfter = (...names: readonly string[]): Connection => {
    const one = new Connection({ hasImplicitLogin: true });
    one.sent(first, ...names.map((name) => [name]));
    one.confirmed("+OK\r\n", []);
    return one;
  };

  test("forwards Redis's BUSY error at once, but holds a script's own", () => {
    const one = connectionAfter("EVAL", "EVAL");
    expect(one.got("-BUSY Redis is busy running a script. You can only call SCRIPT KILL\r\n")).toBeNull();
    expect(one.got("-BUSY lock taken\r\n")).not.toBeNull();
  });

  test.each([
    ["SET", `-${FENCED}\r\n`],
    ["EVAL", `-${FENCED} script: ${"0".repeat(40)}, on @user_script:1.\r\n`],
    ["EXEC", `-EXECABORT Transaction discarded because of: ${FENCED}\r\n`],
    ["EXEC", `*2\r\n:1\r\n-${FENCED}\r\n`],
  ])("closes instead of delivering the refusal of %s: %j", (name, reply) => {
    fc.assert(
      fc.property(offsets, (at) => {
        const one = connectionAfter("SET", name, "PING");
        const got = one.confirmed(`+OK\r\n${reply}+PONG\r\n`, at);
        expect(got).toMatch(/^\+OK\r\n/);
        expect(got).not.toMatch(/NOREPLICAS.*\r\n|PONG/);
        expect(one.ends).toBe(true);
      }),
    );
  });

  test("a write that precedes NOREPLICAS still waits for its confirmation", () => {
    const one = connectionAfter("SET", "SET");
    const gate = one.got(`+OK\r\n-${FENCED}\r\n`) as ConfirmationGate;
    expect([one.take(), one.ends]).toEqual(["", false]);
    gate.state = "open";
    expect([one.take(), one.ends]).toEqual(["+OK\r\n", true]);
  });

  test("delivers a value that looks like NOREPLICAS", () => {
    const reply = `$${FENCED.length + 1}\r\n-${FENCED}\r\n`;
    expect(connectionAfter("GET").confirmed(reply, [])).toBe(reply);
  });

  test.each(["+RESET\r\n", "-ERR unknown command `RESET`\r\n"])(
    "hides the proxy's login after %j",
    (reply) => {
      fc.assert(
        fc.property(offsets, (at) => {
          const one = connectionAfter("RESET", "INCR", "GET");
          expect(one.confirmed(`${reply}+OK\r\n`, at)).toBe(reply);
          expect(one.got(":1\r\n")).not.toBeNull();
        }),
      );
    },
  );
});

test("commands that a request filter has parsed decide which replies wait", () => {
  const buffer = new ReplyBuffer((name) => name === "set");
  const commands = new CommandReader().push(Buffer.from("GET a\r\nSET a 1\r\n"));
  buffer.onRequestData(Buffer.from("not parsed again"), commands);
  expect(buffer.onReplyData(Buffer.from("$-1\r\n"))).toBeNull();
  expect(buffer.onReplyData(Buffer.from("+OK\r\n"))).toEqual({ state: "waits" });
});
