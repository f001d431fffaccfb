import { readFileSync } from "node:fs";

import { describe, expect, test } from "vitest";

import { REDIS_ERROR_CODES } from "#agent/api/dialects/redis-enterprise/errors.ts";
import { ActionView } from "#agent/api/dialects/redis-enterprise/database-action-view.ts";
import { BdbStats } from "#agent/api/dialects/redis-enterprise/database-stats.ts";
import { BdbView } from "#agent/api/dialects/redis-enterprise/database-response-schemas.ts";
import { BdbBody } from "#agent/api/dialects/redis-enterprise/database-spec.ts";
import { ClusterView } from "#agent/api/dialects/redis-enterprise/cluster.ts";
import { LicenseView } from "#agent/api/dialects/redis-enterprise/license.ts";
import { NodeStatusView } from "#agent/api/dialects/redis-enterprise/node-status.ts";
import { NodeView } from "#agent/api/dialects/redis-enterprise/nodes.ts";
import { PolicyView } from "#agent/api/dialects/redis-enterprise/cluster-policy.ts";
import { BootstrapBody } from "#agent/api/dialects/redis-enterprise/bootstrap-schemas.ts";
import { UserView } from "#agent/api/dialects/redis-enterprise/users.ts";
import { BOOTSTRAP_ERROR_CODES } from "#shared/cluster/bootstrap/state-machine.ts";
import { STABLE_ERROR_CODES } from "#test/contract/stable-error-codes.ts";
import { FakeApi } from "#test/support/fakes/fake-api.ts";

// Checks that docs/reference/api/redis.md lists every route, request field, and error code not in api/COMMON.md.

const PAGE = readFileSync(new URL("../../../docs/reference/api/redis.md", import.meta.url), "utf8");
const COMMON = readFileSync(new URL("../../../docs/reference/api/COMMON.md", import.meta.url), "utf8");

/** The text between a heading and the next one. */
function section(heading: string): string {
  const [, rest = ""] = PAGE.split(`\n## ${heading}\n`);
  return rest.split("\n## ")[0] ?? "";
}

/** Returns the inline code spans of a Markdown text, ignoring fenced blocks. */
function codeSpans(text: string): string[] {
  return [...text.replaceAll(/^```.*?^```/gms, "").matchAll(/`([^`]+)`/g)].map(([, name = ""]) => name);
}

/** Returns the first cell of each table row in a section, excluding headers. */
function rowsOf(heading: string): string[] {
  const lines = section(heading).split("\n");
  return lines.filter((line) => line.startsWith("| `")).map((line) => line.split(" | ")[0] ?? "");
}

interface Node {
  readonly properties?: Readonly<Record<string, Node>>;
}

/** Returns the dotted paths of a schema's fields, without descending into arrays. */
function fieldsOf(schema: Node, prefix = ""): string[] {
  return Object.entries(schema.properties ?? {}).flatMap(([name, field]) =>
    field.properties === undefined ? [`${prefix}${name}`] : fieldsOf(field, `${prefix}${name}.`),
  );
}

/** Errors that the Redis Enterprise API never returns: agent-to-agent errors and those of other APIs. */
const UNREACHABLE_ERRORS = [
  "request_expired",
  "unknown_command",
  "peer_unreachable",
  "peer_timeout",
  "peer_refused",
  "cluster_exists",
  "member_exists",
  "member_removed",
  "member_name_exists",
  "token_not_found",
  "zone_exists",
  "zone_not_found",
  "zone_in_use",
  "zones_weights_error",
  "node_already_registered",
  "node_not_discovered",
  "node_not_registered",
  "node_in_use",
];

describe("docs/reference/api/redis.md", () => {
  test("lists exactly the dialect's routes", async () => {
    const api = new FakeApi();
    await using _ = api;
    const routes: string[] = [];
    api.app.addHook("onRoute", ({ method, url, config }) => {
      const aliased = url.startsWith("/bootstrap") || url.startsWith("/v1/boostrap");
      if (config?.dialect !== "redis" || config.isErrorStub === true || aliased) return;
      routes.push(`${[method].flat()[0]} ${url.replaceAll(/:(\w+)/g, "{$1}")}`);
    });
    await api.app.ready();
    const rows = [...section("Coverage").matchAll(/^\| (`.+`) \| ([A-Z ]+) \|$/gm)];
    const documented = rows.flatMap(([, paths = "", methods = ""]) =>
      codeSpans(paths).flatMap((path) => methods.split(" ").map((method) => `${method} /v1/${path}`)),
    );
    expect(documented.toSorted()).toEqual(routes.toSorted());
  });

  test("lists exactly the bootstrap request's fields", () => {
    const documented = rowsOf("The request").flatMap(codeSpans);
    expect(documented.toSorted()).toEqual(fieldsOf(BootstrapBody as Node).toSorted());
  });

  test("response fields are all in the served OpenAPI document", async () => {
    const api = new FakeApi();
    await using _ = api;
    const { body } = await api.app.inject("/muster/v1/openapi/redis.json");
    const views = [
      NodeView,
      NodeStatusView,
      ClusterView,
      PolicyView,
      LicenseView,
      UserView,
      BdbView,
      BdbBody,
      ActionView,
      BdbStats,
    ];
    for (const view of views)
      for (const field of fieldsOf(view as Node)) expect(body, field).toContain(`"${field}":{`);
  });

  test("lists every bootstrap error code with a remedy", () => {
    expect(rowsOf("Bootstrap errors").flatMap(codeSpans)).toEqual([...BOOTSTRAP_ERROR_CODES]);
    const rows = section("Bootstrap errors").match(/^\| `\w+` \|[^|]*\|$/gm) ?? [];
    expect(rows).toHaveLength(BOOTSTRAP_ERROR_CODES.length);
    for (const row of rows) expect(row.split("|").at(-2)?.trim(), row).not.toBe("");
  });

  test("lists every error code with its status", () => {
    const rows = [...section("Errors").matchAll(/^\| ((?:`\w+`(?:, )?)+) \| (\d+) \|/gm)];
    const listed = rows.flatMap(([, codes = "", status]) =>
      codeSpans(codes).map((code) => `${code} ${String(status)}`),
    );
    // The Redis Enterprise API reports `bad_request` as `config_error`.
    const common = [...COMMON.matchAll(/^\| \d+ \| `(\w+)` \| (\d+) \|/gm)]
      .filter(
        ([, kind = ""]) =>
          kind in STABLE_ERROR_CODES && ![...UNREACHABLE_ERRORS, "bad_request"].includes(kind),
      )
      .map(([, kind, status]) => `${kind} ${status}`);
    const dryRunCodes = rowsOf("Bootstrap errors")
      .flatMap(codeSpans)
      .filter((code) => !["config_error", "internal_error"].includes(code))
      .map((code) => `${code} 406`);
    const documented = [...listed, ...common, ...dryRunCodes];
    const given = Object.entries(STABLE_ERROR_CODES)
      .filter(([kind]) => !UNREACHABLE_ERRORS.includes(kind))
      .map(([, [, , , status, code]]) => `${code} ${status}`);
    const own = REDIS_ERROR_CODES.map(([code, status]) => `${code} ${status}`);
    expect(documented.toSorted()).toEqual([...new Set([...given, ...own])].toSorted());
  });
});
