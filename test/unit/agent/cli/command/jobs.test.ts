import { Command } from "commander";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";

import { afterEach, beforeEach, expect, test, vi } from "vitest";

import { jobCommands, progressOf } from "#agent/cli/command/jobs.ts";

const HEAD = {
  id: 7,
  status: "running",
  summary: ["GROUP_ADD"],
  title: "add host group a",
  by: "admin",
  received_at_ms: 1_800_000_000_000,
  started_at_ms: 1_800_000_000_000,
  ended_at_ms: null as number | null,
};
const JOB = {
  ...HEAD,
  index: 12,
  operations: [
    {
      name: "GROUP_ADD",
      title: "add it",
      params: {},
      status: "running",
      result: null,
      error: null as object | null,
    },
    { name: "GROUP_SET", title: "change it", params: {}, status: "success", result: [null], error: null },
  ],
  priority: 0,
  dry_run: false,
  depends: [],
  locks: [],
  reason: [],
  log: [{ serial: 1, operation: 0, at_ms: 1_800_000_000_000, text: "at it\u001b[2J" }],
};
const error = {
  code: "group_exists",
  class: "exists",
  message: "the node group a already exists",
  facts: {},
};
const ENDED = { ...JOB, status: "error", index: 15, ended_at_ms: 1_800_000_001_000 };

let server: Server;
let requests: string[];
let printed: string;
/** Step timings in the job response. */
let times: readonly object[] | undefined;
beforeEach(async () => {
  times = undefined;
  requests = [];
  printed = "";
  vi.spyOn(process.stdout, "write").mockImplementation((text) => {
    printed += String(text);
    return true;
  });
  server = createServer((request, response) => {
    const { method = "", url = "" } = request;
    requests.push(`${method} ${url}`);
    const isOver = url.includes("index=13");
    const next = { ...JOB, ...(url.includes("index=12") ? { index: 13 } : {}), times };
    const ended = { ...ENDED, operations: [{ ...JOB.operations[0], status: "error", error }] };
    response.end(JSON.stringify(url.endsWith("/jobs") ? { jobs: [HEAD] } : isOver ? ended : next));
  });
  await new Promise<void>((resolve) => {
    server.listen(0, "127.0.0.1", resolve);
  });
});
afterEach(() => {
  process.exitCode = undefined;
  vi.restoreAllMocks();
  server.close();
});

async function muster(...args: readonly string[]): Promise<string[]> {
  const program = new Command("muster").exitOverride();
  jobCommands(program);
  const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
  await program.parseAsync(["jobs", ...args, "--url", url], { from: "user" });
  return printed.trimEnd().split("\n");
}

test("`jobs` lists the jobs", async () => {
  const [head, row] = await muster();
  expect(head).toMatch(/^ID +STATUS +OPERATIONS +BY +RECEIVED +ENDED +TOOK$/);
  expect(row).toMatch(/^7 +running +add host group a +admin +2027-01-15T08:00:00Z +- +-$/);
});

test("`jobs show` escapes terminal control characters in the log", async () => {
  const text = (await muster("show", "7")).join("\n");
  expect(text).toMatch(/^status +running$/m);
  expect(text).toMatch(/^add it +running +-$/m);
  expect(text).toMatch(/^change it +success +-$/m);
  expect(text).toContain("at it\\u001b[2J");
});

test("`jobs show` prints step timings, including the current wait", async () => {
  const at = JOB.received_at_ms;
  const time = {
    kind: "hosts",
    operation: 0,
    text: "make it",
    began_at_ms: at + 40,
    ended_at_ms: (at + 3240) as number | null,
    waited_ms: 200,
    ran_ms: 3000,
    host: "h2" as string | null,
    error: null as object | null,
  };
  const open = { ...time, began_at_ms: at + 3240, ended_at_ms: null, waited_ms: 0, ran_ms: 0, host: null };
  times = [time, { ...time, kind: "node", text: "node a", ran_ms: 0, error }, open];
  vi.spyOn(Date, "now").mockReturnValue(at + 5240);
  const text = (await muster("show", "7")).join("\n");
  expect(text).toMatch(/^AFTER +WAITED +RAN +HOST +STEP$/m);
  expect(text).toMatch(/^0\.04 s +0\.20 s +3\.00 s +h2 +make it$/m);
  expect(text).toMatch(/^0\.04 s +0\.20 s +- +h2 {6}node a: the node group a already exists$/m);
  expect(text).toMatch(/^3\.24 s +2\.00 s +- +- +make it \(now\)$/m);
});

test("`jobs wait` long-polls until the job ends and exits with 1 on failure", async () => {
  const text = (await muster("wait", "7")).join("\n");
  expect(text).toMatch(/^add it +error +the node group a already exists$/m);
  const path = "/muster/v1/jobs/7";
  expect(requests).toEqual([`GET ${path}`, `GET ${path}?index=12&wait=20s`, `GET ${path}?index=13&wait=20s`]);
  expect(process.exitCode).toBe(1);
});

test("`jobs cancel` cancels the job", async () => {
  expect(await muster("cancel", "7")).toEqual(["job 7: running"]);
  expect(requests).toEqual(["DELETE /muster/v1/jobs/7"]);
});

test("progress names the current step and its host, or the line that the step logged last", () => {
  const common = { kind: "hosts", operation: 0, waited_ms: 0, ran_ms: 0, error: null };
  const steps = [
    { ...common, text: "choose hosts", began_at_ms: 0, ended_at_ms: 10, host: null },
    { ...common, text: "copy disks", began_at_ms: 10, ended_at_ms: null, host: "h2" },
  ];
  const line = { serial: 1, operation: 0, at_ms: 5, text: "40 % copied" };
  const job = { id: 7, status: "running" } as const;
  expect(progressOf({ ...job, log: [] })).toBe("job 7: running");
  expect(progressOf({ ...job, times: steps, log: [line] })).toBe("job 7: copy disks (h2)");
  expect(progressOf({ ...job, times: steps, log: [{ ...line, at_ms: 15 }] })).toBe("job 7: 40 % copied (h2)");
});
