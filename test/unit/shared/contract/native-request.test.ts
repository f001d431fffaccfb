import { expect, expectTypeOf, test } from "vitest";

import type { Job } from "#shared/contract/jobs.ts";
import { forcedIf, nativeRequest, type ResponseOf } from "#shared/contract/native-request.ts";

test("a request has its route's method, with the parameters escaped and undefined ones omitted", () => {
  const query = { host: "a&b", kind: undefined, lines: 0 };
  expect(nativeRequest("GET /logs/:name", { name: "x/y?z", query })).toMatchObject({
    method: "GET",
    path: "/muster/v1/logs/x%2Fy%3Fz?host=a%26b&lines=0",
  });
  expect(nativeRequest("POST /leave", { query: { force: undefined } }).path).toBe("/muster/v1/leave");
});

test("accepted losses add `force` to the query", () => {
  const plain = nativeRequest("DELETE /databases/sets/:set", { set: "db" });
  const withQuery = nativeRequest("DELETE /databases/sets/:set", { set: "db", query: { backup: false } });
  expect(forcedIf(false, plain)).toEqual(plain);
  expect(forcedIf(true, plain).path).toBe("/muster/v1/databases/sets/db?force=true");
  expect(forcedIf(true, withQuery).path).toBe("/muster/v1/databases/sets/db?backup=false&force=true");
});

// `npm run types` checks this test.
test("a request that does not match its route fails compilation", () => {
  // @ts-expect-error There is no such route.
  nativeRequest("PUT /jobs");
  // @ts-expect-error The path's parameter is missing.
  nativeRequest("GET /jobs/:id");
  // @ts-expect-error The body is required.
  nativeRequest("POST /groups", {});
  // @ts-expect-error The route takes no body.
  nativeRequest("POST /cluster/yield", { body: {} });
  // @ts-expect-error The field is misspelled.
  nativeRequest("POST /groups", { body: { name: "a", tag: [] } });
  // @ts-expect-error The value is not a role.
  nativeRequest("PATCH /users/:name", { name: "a", body: { role: "root" } });
  // @ts-expect-error The route has no such query parameter.
  nativeRequest("POST /leave", { query: { unused: true } });
  expectTypeOf<ResponseOf<"GET /jobs/:id">>().toEqualTypeOf<Job>();
});
