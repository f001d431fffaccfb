import { Command, InvalidArgumentError } from "commander";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";

import { afterEach, beforeEach, describe, expect, test, vi } from "vitest";

import { parseTtlSeconds, tokenCommands } from "#agent/cli/setup/join-tokens.ts";

const TOKEN = { id: "t1", token: "muster1.abc", expires_at_ms: 1_800_000_000_000 };
const LISTED = {
  id: "t1",
  created_by: "admin",
  created_at_ms: 1_700_000_000_000,
  expires_at_ms: 1_800_000_000_000,
  used_by: { peer: "12D3KooWX", name: "host-2" },
  used_at_ms: 1_700_000_000_001,
  state: "used",
};

let server: Server;
let requests: string[];
let printed: string;
let note: string;
beforeEach(async () => {
  requests = [];
  printed = "";
  note = "rack 7";
  vi.spyOn(process.stdout, "write").mockImplementation((text) => {
    printed += String(text);
    return true;
  });
  server = createServer((request, response) => {
    const chunks: Buffer[] = [];
    request.on("data", (chunk: Buffer) => chunks.push(chunk));
    request.on("end", () => {
      requests.push(`${request.method} ${request.url} ${Buffer.concat(chunks).toString()}`.trimEnd());
      if (request.method === "DELETE") response.writeHead(204).end();
      else
        response.end(JSON.stringify(request.method === "POST" ? TOKEN : { tokens: [{ ...LISTED, note }] }));
    });
  });
  await new Promise<void>((resolve) => {
    server.listen(0, "127.0.0.1", resolve);
  });
});
afterEach(() => {
  vi.restoreAllMocks();
  server.close();
});

async function muster(...args: readonly string[]): Promise<string> {
  const program = new Command("muster").exitOverride();
  tokenCommands(program);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  await program.parseAsync(["token", ...args, "--url", url], { from: "user" });
  return printed.trimEnd();
}

test("create prints the token and nothing else", async () => {
  expect(await muster("create")).toBe(TOKEN.token);
  expect(requests).toEqual(["POST /muster/v1/tokens {}"]);
});

test("create sends `--ttl` and `--note`", async () => {
  expect(JSON.parse(await muster("create", "--ttl", "12h", "--note", "rack 7", "--json"))).toEqual(TOKEN);
  expect(requests).toEqual(['POST /muster/v1/tokens {"ttl_s":43200,"note":"rack 7"}']);
});

test("list shows each token's state", async () => {
  const [head, row] = (await muster("list")).split("\n");
  expect(head).toMatch(/^ID +STATE +EXPIRES +CREATED BY +USED BY +NOTE$/);
  expect(row).toMatch(/^t1 +used +2027-01-15T08:00:00Z +admin +host-2 +rack 7$/);
});

test("list escapes terminal control characters", async () => {
  note = "\u001b[2J\nt2 unused";
  const lines = (await muster("list")).split("\n");
  expect(lines).toHaveLength(2);
  expect(lines[1]).toMatch(/ \\u001b\[2J\\u000at2 unused$/);
});

test("revoke deletes the token", async () => {
  expect(await muster("revoke", "t/1")).toBe("revoked token t/1");
  expect(requests).toEqual(["DELETE /muster/v1/tokens/t%2F1"]);
});

describe("TTL parsing", () => {
  test.each([
    ["90s", 90],
    ["30m", 1800],
    ["12h", 43_200],
    ["30d", 2_592_000],
  ])("accepts %s", (text, value) => expect(parseTtlSeconds(text)).toBe(value));

  test.each(["", "0s", "5", "1w", "-1h", "1.5h", "500ms", "1500ms", "31d", "99999999999s", "h"])(
    "rejects %j",
    (text) => {
      expect(() => parseTtlSeconds(text)).toThrow(InvalidArgumentError);
    },
  );
});
