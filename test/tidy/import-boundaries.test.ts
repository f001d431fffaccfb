import { spawnSync } from "node:child_process";
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { dirname, join } from "node:path";

import { afterAll, beforeAll, describe, expect, test } from "vitest";

// Verifies that the linter enforces the import boundaries in docs/ARCHITECTURE.md. Writes violations into a temporary
// project, runs the real linter and configuration once, and expects each to be reported. Allowed imports are included
// to show that the rules do not reject everything.

const ROOT = new URL("../..", import.meta.url).pathname;

const FORBIDDEN_IMPORTS: readonly (readonly [file: string, imported: string])[] = [
  ["shared/lib/a.ts", "#shared/model/host-facts.ts"],
  ["shared/lib/b.ts", "node:crypto"],
  ["shared/lib/c.ts", "typebox"],
  ["shared/lib/lazy-validator.ts", "ajv"],
  ["shared/lib/ip-address.ts", "node:net"],
  ["shared/lib/rate-limit-key.ts", "node:net"],
  ["shared/lib/decode-text.ts", "node:buffer"],
  ["shared/lib/ganeti-query-filter.ts", "typebox"],
  ["shared/databases/engines/postgres/transfer/dump-format.ts", "node:buffer"],
  ["agent/instances/transfer/tls-identity.ts", "#agent/ports/clock.ts"],
  ["shared/lib/lenient-json.ts", "node:fs"],
  ["shared/errors/a.ts", "#shared/model/host-facts.ts"],
  ["shared/cluster/consensus/a.ts", "#shared/model/host-facts.ts"],
  ["shared/cluster/consensus/b.ts", "#shared/registry/command.ts"],
  ["shared/cluster/membership/a.ts", "#shared/errors/kinds.ts"],
  ["shared/model/a.ts", "#shared/registry/state.ts"],
  ["shared/registry/a.ts", "#shared/cluster/bootstrap/state-machine.ts"],
  ["shared/registry/b.ts", "#shared/cluster/consensus/raft-messages.ts"],
  ["shared/services/a.ts", "#shared/jobs/plan.ts"],
  ["shared/jobs/a.ts", "#shared/instances/plan.ts"],
  ["shared/instances/a.ts", "#shared/cluster/voters/score.ts"],
  ["shared/cluster/voters/a.ts", "#shared/scaling-groups/scaling.ts"],
  ["shared/scaling-groups/a.ts", "#shared/databases/plan.ts"],
  ["shared/databases/a.ts", "#shared/planner/job-planner.ts"],
  ["shared/planner/a.ts", "#shared/cluster/bootstrap/state-machine.ts"],
  ["shared/databases/discovery/a.ts", "#shared/cluster/bootstrap/state-machine.ts"],
  ["shared/databases/proxy/a.ts", "#shared/cluster/bootstrap/state-machine.ts"],
  ["shared/cluster/bootstrap/a.ts", "#agent/ports/clock.ts"],
  ["shared/issues/a.ts", "#shared/contract/native-api.ts"],
  ["shared/manifest/a.ts", "typebox"],
  ["shared/events/a.ts", "#agent/ports/registry.ts"],
  ["shared/notifications/a.ts", "#agent/ports/registry.ts"],
  ["shared/tasks/a.ts", "typebox"],
  ["shared/lib/cron-schedule.ts", "typebox"],
  ["agent/instances/images/a.ts", "#agent/instances/definitions/os-installer.ts"],
  ["shared/contract/a.ts", "node:net"],
  ["web/a.ts", "#shared/registry/state.ts"],
  ["agent/ports/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/wiring/a.ts", "level"],
  ["agent/ports/b.ts", "node:fs"],
  ["agent/lib/files/a.ts", "#agent/ports/cluster-stores.ts"],
  ["agent/host/programs/a.ts", "#agent/ports/clock.ts"],
  ["agent/cluster/store/a.ts", "#agent/cluster/mesh/wire-protocol.ts"],
  ["agent/cluster/store/b.ts", "libp2p"],
  ["agent/cluster/mesh/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/cluster/mesh/b.ts", "level"],
  ["agent/host/inventory/a.ts", "#agent/cluster/membership/swim-driver.ts"],
  ["agent/telemetry/log/a.ts", "#agent/config/read-config-sources.ts"],
  ["agent/telemetry/metrics/a.ts", "#agent/cluster/registry/registry-node.ts"],
  ["agent/host/systemd/a.ts", "#agent/telemetry/log/logger.ts"],
  ["agent/credentials/a.ts", "#agent/api/http/caller-context.ts"],
  ["agent/cluster/backup/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/lib/clock/a.ts", "#agent/config/read-config-sources.ts"],
  ["agent/cluster/bootstrap/a.ts", "#agent/cluster/mesh/libp2p-node.ts"],
  ["agent/cluster/bootstrap/b.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/cluster/membership/a.ts", "#agent/cluster/mesh/libp2p-node.ts"],
  ["agent/cluster/registry/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/cluster/registry/b.ts", "level"],
  ["agent/cluster/registry/log/a.ts", "#agent/cluster/registry/health/consistency-checker.ts"],
  ["agent/cluster/bootstrap/protocol/a.ts", "#agent/cluster/bootstrap/joining/client-auth.ts"],
  ["agent/controllers/a.ts", "#agent/cluster/registry/registry-node.ts"],
  ["agent/acme/a.ts", "acme-client"],
  ["agent/acme/ca-session.ts", "#agent/controllers/job-planner.ts"],
  ["agent/acme/renewal-info.ts", "acme-client"],
  ["shared/acme/a.ts", "#shared/issues/rule-types.ts"],
  ["agent/jobs/a.ts", "#agent/cluster/registry/submit.ts"],
  ["agent/databases/a.ts", "#agent/jobs/runner.ts"],
  ["agent/databases/backups/a.ts", "redis"],
  ["agent/databases/files.ts", "node:fs"],
  ["agent/instances/storage/disks/files.ts", "node:fs/promises"],
  ["agent/databases/engines/redis/files.ts", "node:fs/promises"],
  ["agent/host/supervision/output-log.ts", "#agent/wiring/agent.ts"],
  ["agent/telemetry/issues/workload-output.ts", "#agent/wiring/agent.ts"],
  ["agent/instances/balancers/haproxy.ts", "#agent/wiring/agent.ts"],
  ["agent/host/supervision/a.ts", "#agent/databases/host-databases.ts"],
  ["agent/lib/fair-scheduling/a.ts", "#agent/api/http/access-control.ts"],
  ["agent/telemetry/audit/a.ts", "#agent/api/http/access-control.ts"],
  ["agent/telemetry/notifications/a.ts", "#agent/telemetry/issues/issue-list.ts"],
  ["agent/lib/backup-store/a.ts", "#agent/host/programs/find-program.ts"],
  ["agent/lib/outbound/a.ts", "#agent/jobs/deletion-webhook.ts"],
  ["agent/databases/discovery/a.ts", "#agent/databases/host-databases.ts"],
  ["agent/telemetry/issues/a.ts", "#agent/databases/host-databases.ts"],
  ["agent/instances/balancers/a.ts", "#agent/instances/instance-manager.ts"],
  ["agent/databases/proxy/a.ts", "#agent/databases/discovery/tcp-listener.ts"],
  ["agent/privileged/a.ts", "#agent/host/supervision/run-as-user.ts"],
  ["agent/instances/a.ts", "#agent/databases/host-databases.ts"],
  ["agent/instances/drivers/a.ts", "#agent/instances/instance-reconciler.ts"],
  ["agent/instances/drivers/qemu/a.ts", "#agent/instances/instance-reconciler.ts"],
  ["agent/instances/drivers/container/a.ts", "#agent/instances/drivers/qemu/driver.ts"],
  ["agent/host/programs/container-runtimes.ts", "#agent/privileged/request-validation.ts"],
  ["agent/host/programs/os-definition-checks.ts", "#agent/privileged/request-validation.ts"],
  ["agent/host/programs/lvm-requests.ts", "#agent/privileged/request-validation.ts"],
  ["agent/instances/definitions/a.ts", "#agent/privileged/request-validation.ts"],
  ["agent/instances/drivers/guest/a.ts", "#agent/privileged/request-validation.ts"],
  ["agent/services/a.ts", "#agent/databases/host-databases.ts"],
  ["agent/services/commands/a.ts", "#agent/services/checks/check-interface.ts"],
  ["agent/config/a.ts", "#agent/telemetry/log/logger.ts"],
  ["agent/api/a.ts", "#agent/cluster/registry/registry-node.ts"],
  ["agent/api/auth/a.ts", "#agent/credentials/scrypt.ts"],
  ["agent/api/native/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/api/dialects/redis-enterprise/a.ts", "#agent/api/dialects/tarantool-orchestrator/index.ts"],
  ["agent/api/dialects/redis-enterprise/b.ts", "#agent/cluster/registry/registry-node.ts"],
  ["agent/api/dialects/redis-enterprise/c.ts", "node:fs"],
  ["agent/api/dialects/tarantool-orchestrator/a.ts", "#agent/api/dialects/redis-enterprise/index.ts"],
  ["agent/api/dialects/ganeti/a.ts", "#agent/api/http/server.ts"],
  ["agent/api/dialects/cinder/a.ts", "#agent/api/dialects/senlin/index.ts"],
  ["agent/api/dialects/openstack-identity/a.ts", "#agent/api/auth/password-verifier.ts"],
  ["agent/api/dialects/senlin/a.ts", "#agent/ports/registry.ts"],
  ["agent/api/dialects/ganeti/b.ts", "#agent/api/openstack/base-url.ts"],
  ["agent/api/openstack/a.ts", "#agent/api/dialects/cinder/index.ts"],
  ["agent/part-without-a-row/a.ts", "#agent/cluster/store/open-stores.ts"],
  ["agent/api/ports.ts", "node:fs"],
  ["agent/cli/a.ts", "#agent/config/read-config-sources.ts"],
  ["agent/cli/b.ts", "#shared/registry/state.ts"],
  // Only main.ts may import the composition root, and no import may use `..`.
  ["agent/cluster/registry/c.ts", "#agent/wiring/agent.ts"],
  ["agent/cluster/store/c.ts", "../mesh/wire.ts"],
  ["agent/wiring/explain-failure.ts", "../config/schema.ts"],
];

const ALLOWED_IMPORTS: readonly (readonly [file: string, imported: string])[] = [
  ["shared/lib/lawful.ts", "./order.ts"],
  ["shared/cluster/consensus/lawful.ts", "#shared/lib/ids.ts"],
  ["shared/registry/lawful.ts", "#shared/model/host-facts.ts"],
  ["shared/contract/lawful.ts", "typebox/value"],
  ["agent/cluster/store/lawful.ts", "level"],
  ["agent/cluster/store/lawful-too.ts", "#agent/ports/cluster-stores.ts"],
  ["agent/cluster/mesh/lawful.ts", "@libp2p/tcp"],
  ["agent/cluster/registry/lawful.ts", "#shared/registry/state.ts"],
  ["agent/api/dialects/redis-enterprise/lawful.ts", "#agent/api/http/caller-context.ts"],
  ["agent/api/dialects/senlin/lawful.ts", "#agent/api/openstack/base-url.ts"],
  ["agent/cli/lawful.ts", "#shared/contract/native-api.ts"],
  ["agent/main.ts", "#agent/wiring/agent.ts"],
];

/** Imports between the layered directories `upper`, `middle` and `lower`, passed to `inOrder` in that order. */
const ORDERED: readonly (readonly [file: string, imported: string, may: boolean])[] = [
  ["agent/ordered/top.ts", "#agent/ordered/upper/a.ts", true],
  ["agent/ordered/upper/a.ts", "#agent/ordered/middle/a.ts", true],
  ["agent/ordered/upper/b.ts", "#agent/ordered/lower/a.ts", true],
  ["agent/ordered/middle/a.ts", "#agent/ordered/middle/deeper/a.ts", true],
  ["agent/ordered/middle/b.ts", "node:fs", true],
  ["agent/ordered/middle/c.ts", "#agent/ordered/upper/a.ts", false],
  ["agent/ordered/lower/a.ts", "#agent/ordered/middle/a.ts", false],
  ["agent/ordered/lower/b.ts", "#agent/ordered/top.ts", false],
  ["agent/ordered/lower/c.ts", "level", false],
];

/** Other deliberate lint violations, such as impure code in shared/ and floating promises. */
const MISTAKES: readonly (readonly [file: string, rule: string, code: string])[] = [
  ["shared/lib/clock.ts", "no-restricted-globals", "export const now = (): number => Date.now();"],
  ["shared/lib/dice.ts", "no-restricted-properties", "export const dice = (): number => Math.random();"],
  [
    "shared/cluster/consensus/dice.ts",
    "no-restricted-properties",
    "export const dice = (): number => Math.random();",
  ],
  [
    "shared/cluster/consensus/timer.ts",
    "no-restricted-globals",
    "export const later = (f: () => void) => setTimeout(f, 1);",
  ],
  ["shared/registry/env.ts", "no-restricted-globals", "export const home = process.env;"],
  [
    "shared/cluster/bootstrap/call.ts",
    "no-restricted-globals",
    "export const call = () => fetch('http://localhost');",
  ],
  [
    "agent/cluster/store/floating.ts",
    "no-floating-promises",
    "export function f(): void { Promise.resolve(1); }",
  ],
  ["agent/cluster/store/print.ts", "no-console", "export function f(): void { console.log(1); }"],
  [
    "agent/cluster/store/loop-a.ts",
    "no-cycle",
    "import { b } from './loop-b.ts'; export const a = (): number => b();",
  ],
  [
    "agent/cluster/store/loop-b.ts",
    "no-cycle",
    "import { a } from './loop-a.ts'; export const b = (): number => a();",
  ],
  ...["agent/wiring", "shared/model", "web", "packaging"].flatMap((directory) => {
    const from = directory === "packaging" ? "." : `#${directory}`;
    return [
      [
        `${directory}/type-a.ts`,
        "no-cycle",
        `import type { B } from "${from}/type-b.ts"; export type A = B[];`,
      ],
      [
        `${directory}/type-b.ts`,
        "no-cycle",
        `import type { A } from "${from}/type-a.ts"; export type B = A[];`,
      ],
    ] as const;
  }),
];

interface Diagnostic {
  readonly filename: string;
  readonly code: string;
  readonly help: string;
}

const { WALLS } = (await import(join(ROOT, "oxlint.config.ts"))) as { WALLS: Record<string, unknown> };
const projectDir = mkdtempSync(join(tmpdir(), "muster-walls-"));
afterAll(() => rmSync(projectDir, { recursive: true }));

let diagnostics: readonly Diagnostic[] = [];

function writeSource(file: string, code: string): void {
  mkdirSync(dirname(join(projectDir, file)), { recursive: true });
  writeFileSync(join(projectDir, file), `${code}\n`);
}

function lint(...options: string[]): readonly Diagnostic[] {
  const oxlint = join(ROOT, "node_modules/.bin/oxlint");
  const { stdout } = spawnSync(oxlint, [...options, "-f", "json"], { cwd: projectDir, encoding: "utf8" });
  return (JSON.parse(stdout) as { diagnostics: Diagnostic[] }).diagnostics;
}

function rulesBrokenIn(file: string, found = diagnostics): string[] {
  return found.filter(({ filename }) => filename === file).map(({ code }) => code);
}

const REFUSED = expect.stringContaining("no-restricted-imports") as string;

/** Generous linter timeout, to allow for a loaded machine. */
const LINT_TIMEOUT_MS = 120_000;

beforeAll(() => {
  for (const file of ["oxlint.config.ts", "tsconfig.json", "package.json"])
    copyFileSync(join(ROOT, file), join(projectDir, file));
  symlinkSync(join(ROOT, "node_modules"), join(projectDir, "node_modules"));
  for (const [file, imported] of [...FORBIDDEN_IMPORTS, ...ALLOWED_IMPORTS])
    writeSource(file, `import "${imported}";`);
  for (const [file, , code] of MISTAKES) writeSource(file, code);
  // Each layered subdirectory has its own rule, and importing the composition root violates every one.
  for (const row of Object.keys(WALLS)) {
    if (row.split("/").length >= 3 && !row.endsWith(".ts"))
      writeSource(`${row}/breach.ts`, 'import "#agent/wiring/agent.ts";');
  }
  writeSource("shared/lib/canonical-json.ts", "export {};");
  diagnostics = lint("--type-aware", ".");
}, LINT_TIMEOUT_MS);

describe("forbidden imports", () => {
  test.each(FORBIDDEN_IMPORTS)("%s may not import %s", (file) => {
    expect(rulesBrokenIn(file)).toContainEqual(REFUSED);
  });

  test("the cases cover every boundary rule", () => {
    const helpTexts = diagnostics.map(({ help }) => help);
    for (const row of Object.keys(WALLS)) {
      expect(helpTexts, row).toContainEqual(expect.stringContaining(`${row} may import`));
    }
  });
});

describe("allowed imports", () => {
  test.each(ALLOWED_IMPORTS)("%s may import %s", (file) => {
    expect(rulesBrokenIn(file)).not.toContainEqual(REFUSED);
  });
});

test("a layered directory may import only lower layers", () => {
  writeSource(
    "order.config.ts",
    `import { inOrder, overridesOf, WALLS } from "./oxlint.config.ts";
     const walls = inOrder("agent/ordered", ["upper", "middle", "lower"], WALLS["agent/cluster/registry"]);
     export default { overrides: overridesOf(walls) };`,
  );
  for (const [file, imported] of ORDERED) writeSource(file, `import "${imported}";`);
  const found = lint("-c", "order.config.ts", "agent/ordered");
  for (const [file, imported, may] of ORDERED) {
    expect(rulesBrokenIn(file, found).length === 0, `${file} imports ${imported}`).toBe(may);
  }
});

describe("other lint violations", () => {
  test.each(MISTAKES)("%s: %s", (file, rule) => {
    expect(rulesBrokenIn(file)).toContainEqual(expect.stringContaining(rule));
  });
});
