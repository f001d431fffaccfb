import { expect, test } from "vitest";

import type { DumpRequest } from "#agent/databases/engines/postgres/guard/dump-messages.ts";
import type { GuardRequest } from "#agent/databases/engines/postgres/guard/messages.ts";
import { parseRequest } from "#agent/databases/engines/postgres/guard/parse-request.ts";

type Request = GuardRequest | DumpRequest;

const lease = { term: 2, untilMs: 1234.5 };
const history = { timeline: 3, ancestors: [{ timeline: 1, endLsn: 2 ** 40 }] };
const settings = { port: "5432", "auto_explain.log_min_duration": "" };

/** The compiler asks for a row for each new type of request. */
const VALID: { readonly [Type in Request["type"]]: readonly Extract<Request, { type: Type }>[] } = {
  state: [{ type: "state" }],
  start: [{ type: "start" }],
  inspectClosed: [{ type: "inspectClosed" }],
  demote: [{ type: "demote" }],
  restartStandby: [{ type: "restartStandby" }],
  restartPrimary: [{ type: "restartPrimary", overrides: settings }],
  renew: [{ type: "renew", lease }],
  promote: [
    { type: "promote", lease, timeline: 4 },
    { type: "promote", lease: null, timeline: null },
  ],
  validate: [{ type: "validate", major: null, settings }],
  tryStart: [{ type: "tryStart", major: 17, settings, memoryBytes: 2 ** 30 }],
  configure: [{ type: "configure", settings, files: { "pg_hba.conf": "", "tls-ca.pem": "a\nb" } }],
  begin: [
    { type: "begin", task: { type: "initialize", major: null } },
    { type: "begin", task: { type: "clone", major: 17, source: "host=a" } },
    { type: "begin", task: { type: "rewind", source: "host=a", history, forkLsn: 0 } },
  ],
  archive: [
    { type: "archive", work: { type: "pack", port: 5432, names: ["00000003.history"] } },
    { type: "archive", work: { type: "backUp", port: 5432, history, fromLsn: 2 ** 40 } },
    { type: "archive", work: { type: "recover", major: 17, history, stop: { atMs: 1.5 } } },
    { type: "archive", work: { type: "recover", major: 17, history, stop: { reachedLsn: 0 } } },
    { type: "archive", work: { type: "discard", kind: "backUp" } },
  ],
  dump: [{ type: "dump", database: "shop" }],
};

test.each(Object.values(VALID).flat())("accepts %j, also with a newer agent's field", (request) => {
  for (const sent of [request, { ...request, further: true }])
    expect(parseRequest(JSON.stringify(sent))).toEqual(sent);
});

test.each([
  "",
  "null",
  '{"type":"unknown"}',
  '{"type":"renew"}',
  '{"type":"renew","lease":{"term":2,"untilMs":"never"}}',
  '{"type":"promote","timeline":4}',
  '{"type":"promote","lease":{"term":2},"timeline":4}',
  '{"type":"validate","major":17,"settings":{"port":5432}}',
  '{"type":"configure","settings":{},"files":{"../data/PG_VERSION":""}}',
  '{"type":"archive","work":{"type":"discard","kind":"data"}}',
  '{"type":"begin","task":{"type":"clone","major":17}}',
])("refuses %j", (line) => {
  expect(parseRequest(line)).toBeNull();
});
