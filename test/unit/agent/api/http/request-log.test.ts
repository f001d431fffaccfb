import { describe, expect, test } from "vitest";

import { requestLevel, RequestLog } from "#agent/api/http/request-log.ts";
import type { Log } from "#agent/ports/log.ts";
import { RecordingLog } from "#test/support/fakes/recording-log.ts";

describe("request log level", () => {
  test.each([
    ["GET", 200, 3, undefined, "debug"],
    ["HEAD", 200, 1000, undefined, "debug"],
    ["GET", 200, 1000.5, undefined, "info"],
    ["GET", 200, 3_600_000, "stream", "debug"],
    ["GET", 401, 3, undefined, "info"],
    ["GET", 401, 3, "stream", "info"],
    ["PUT", 200, 3, undefined, "info"],
    ["DELETE", 404, 3, undefined, "info"],
    ["GET", 503, 3, undefined, "warn"],
    ["POST", 500, 3, undefined, "warn"],
    ["GET", 200, 3, "probe", "debug"],
    ["GET", 503, 5000, "probe", "debug"],
  ] as const)("%s %i after %d ms (%s): %s", (method, status, ms, routine, level) => {
    expect(requestLevel({ method, status, ms, routine })).toBe(level);
  });
});

describe("Fastify logger adapter", () => {
  test("creates a child logger only on first use", () => {
    const created: object[] = [];
    const child = new RecordingLog();
    const log: Log = Object.assign(new RecordingLog(), {
      child: (fields: object) => {
        created.push(fields);
        return child;
      },
    });
    const perRequest = new RequestLog(() => log).child({ request: "r-1" });
    expect(created).toEqual([]);
    perRequest.warn({ a: 1 }, "first");
    perRequest.fatal("second");
    expect(created).toEqual([{ request: "r-1" }]);
    expect(child.lines).toEqual([
      { level: "warn", fields: { a: 1 }, text: "first" },
      { level: "error", fields: {}, text: "second" },
    ]);
  });
});
