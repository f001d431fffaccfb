import { hash } from "node:crypto";

import { createConfig, lintFromString } from "@redocly/openapi-core";
import { Type } from "typebox";
import { afterAll, beforeAll, describe, expect, test } from "vitest";

import type { ServerName } from "#agent/api/dialect-servers.ts";
import { READ_CLUSTER, WRITE } from "#agent/api/native/route-access.ts";
import type { Document } from "#agent/api/openapi/document-builder.ts";
import { DESCRIPTIONS } from "#agent/api/openapi/render-api-docs.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

// All API tests validate responses against the OpenAPI documents; see test/support/openapi-validator.ts.

const OPENAPI_PATH = "/muster/v1/openapi";

/** Lints an OpenAPI document with Redocly's strictest ruleset and a few extra rules. */
async function problemsIn(source: string): Promise<string[]> {
  const config = await createConfig({
    extends: ["recommended-strict"],
    rules: {
      "operation-tag-defined": "error",
      "path-params-defined": "error",
      // Ambiguous paths are dictated by the emulated products.
      "no-ambiguous-paths": "off",
    },
  });
  const problems = await lintFromString({ source, config });
  return problems.map(({ ruleId, location }) => `${ruleId} ${location[0]?.pointer}`);
}

/** OpenStack's version lists return 300, so those operations have no 2xx response. */
const EXPECTED_PROBLEMS: Partial<Record<ServerName, string[]>> = {
  senlin: ["operation-2xx-response #/paths/~1clustering/get/responses"],
  cinder: ["operation-2xx-response #/paths/~1volume/get/responses"],
};

describe.each(Object.keys(DESCRIPTIONS) as ServerName[])("the API %s", (name) => {
  let api: FakeApi;
  let text: string;
  let document: Document;
  beforeAll(async () => {
    // These stubs only make their routes register; the tests never call them.
    api = new FakeApi(
      { identity: true },
      { consoles: {} as never, usages: {} as never, metricHistory: {} as never },
    );
    await api.createCluster();
    text = (await api.app.inject(`${OPENAPI_PATH}/${name}.json`)).body;
    document = JSON.parse(text) as Document;
  });
  afterAll(() => api[Symbol.asyncDispose]());

  test("has a public OpenAPI document that passes the linter", async () => {
    expect(document.openapi).toBe("3.1.0");
    expect(await problemsIn(text)).toEqual(EXPECTED_PROBLEMS[name] ?? []);
  });

  test("describes every route in a known chapter, and has no empty chapter", () => {
    expect(document.tags.map((tag) => tag.name)).toEqual(Object.keys(DESCRIPTIONS[name].chapters));
  });

  test.skipIf(name === "native")("describes every route with its response", () => {
    expect(text).not.toContain('"2XX"');
  });

  test("has an HTML page with every operation and no scripts or external resources", async () => {
    const { body, headers } = await api.app.inject(`${OPENAPI_PATH}/${name}`);
    expect(headers["content-type"]).toBe("text/html; charset=utf-8");
    const style = /<style>(.*)<\/style>/s.exec(body)?.[1] ?? "";
    expect(headers["content-security-policy"]).toBe(
      `default-src 'none'; style-src 'sha256-${hash("sha256", style, "base64")}'; base-uri 'none'; form-action 'none'; frame-ancestors 'none'`,
    );
    expect(body).not.toMatch(/<script|\s(?:src|style)=|href="(?!#|\/muster\/)/);
    const ids = [...body.matchAll(/ id="([^"]+)"/g)].map(([, id]) => id);
    expect(new Set(ids).size).toBe(ids.length);
    const operations = Object.values(document.paths).flatMap((methods) => Object.values(methods));
    const linked = [...body.matchAll(/href="#([^"]+)"/g)].map(([, id]) => id);
    expect(ids).toEqual(expect.arrayContaining([...operations.map((one) => one["operationId"]), ...linked]));
  });
});

test("an undescribed route is documented from its schemas and gate", async () => {
  await using api = new FakeApi();
  api.app.onServer((app) => {
    const body = Type.Object({ size: Type.Integer({ description: "<b>Large</b>" }) });
    const schema = { body, querystring: Type.Object({ fast: Type.Boolean() }), response: { 201: body } };
    app.post("/muster/v1/things/:thing/parts", { schema, config: WRITE }, async () => ({ size: 1 }));
    app.get("/muster/v1/things", { config: READ_CLUSTER }, async () => []);
  });
  const { body: text } = await api.app.inject(`${OPENAPI_PATH}/native.json`);
  const size = { content: { "application/json": { schema: { properties: { size: { type: "integer" } } } } } };
  expect((JSON.parse(text) as Document).paths["/muster/v1/things/{thing}/parts"]?.["post"]).toMatchObject({
    operationId: "postThingsByThingParts",
    description: "Available to administrators. Requires quorum.",
    security: expect.arrayContaining([{ basic: [] }]),
    parameters: [{ name: "thing", in: "path" }, { name: "fast", in: "query", required: true }, {}, {}],
    requestBody: { required: true, ...size },
    responses: { 201: size, 401: {}, 503: {}, 504: {} },
  });
  expect(await problemsIn(text)).toEqual([]);
  expect((await api.app.inject(OPENAPI_PATH)).body).toContain("&#60;b&#62;Large");
});

test("a document starts only its own API's server; an unknown name lists the valid ones", async () => {
  await using api = new FakeApi();
  let servers = 0;
  api.app.onServer(() => (servers += 1));
  const missing = await api.app.inject(`${OPENAPI_PATH}/constructor.json`);
  expect([missing.statusCode, servers]).toEqual([404, 1]);
  expect(missing.json().error.message).toContain("native, redis");
  await api.app.inject(`${OPENAPI_PATH}/ganeti.json`);
  expect(servers).toBe(2);
});
