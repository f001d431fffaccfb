import { readFileSync } from "node:fs";

import { expect, test } from "vitest";

import { FakeApi } from "#test/support/fakes/fake-api.ts";

const PAGE = readFileSync(new URL("../../../docs/reference/api/cinder.md", import.meta.url), "utf8");

test("docs/reference/api/cinder.md lists exactly the dialect's routes", async () => {
  const api = new FakeApi();
  await using _ = api;
  const routes: string[] = [];
  api.app.addHook("onRoute", ({ method, url, config }) => {
    // The docs cover the `/volume` and project-less variants in prose. Other routes handle unknown paths.
    const isDocumented = url.startsWith("/v3/:project/") || url === "/v3";
    if (config?.dialect !== "cinder" || !isDocumented) return;
    routes.push(`${[method].flat()[0]} ${url}`);
  });
  await api.app.ready();
  const rows = [...PAGE.matchAll(/^\| `((?:GET|PUT) \/[^`?]*)/gm)].map(([, row = ""]) =>
    row.replace("{project}", ":project").replace("{name}", ":name").replace("{action}", ":action"),
  );
  // Exclude `/`, which is routed to `/volume`, and the route that rejects unknown actions.
  expect(rows.filter((row) => row !== "GET /").toSorted()).toEqual(
    routes.filter((route) => route !== "PUT /v3/:project/clusters/:name").toSorted(),
  );
});
