import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, expect, test } from "vitest";

import { isRefusedByHaproxy } from "#agent/instances/balancers/haproxy-trial.ts";
import { issueTestCertificate } from "#test/support/certificates.ts";
import { haproxyConfig, REPLACED_FILE, type Pool } from "#shared/scaling-groups/haproxy/config.ts";
import { HOLD_SCRIPT, HOLD_SCRIPT_FILE } from "#shared/scaling-groups/haproxy/holding.ts";
import { poolSection } from "#shared/scaling-groups/haproxy/pool-settings.ts";
import { portFrontend } from "#shared/scaling-groups/haproxy/port-frontends.ts";
import { sessionPersistence, parseBalancingPolicy } from "#test/support/instances/load-balancing-policy.ts";

// Checks that real HAProxy accepts the configuration generated from load-balancing policies.

const directory = mkdtempSync(join(tmpdir(), "muster-haproxy-"));
afterAll(() => rmSync(directory, { recursive: true }));

const tcp = { protocol: "TCP" };
test.each([
  ["nothing but defaults", {}, "balance roundrobin"],
  ["by source IP", { pool: { lb_method: "SOURCE_IP" } }, "balance source"],
  ["by connections", { pool: { ...tcp, lb_method: "LEAST_CONNECTIONS" }, vip: tcp }, "mode tcp"],
  ["the balancer's cookie", sessionPersistence("HTTP_COOKIE"), "cookie SRV insert indirect nocache dynamic"],
  [
    "the nodes' cookie",
    sessionPersistence("APP_COOKIE", "JSESSIONID"),
    "cookie JSESSIONID prefix nocache dynamic",
  ],
  ["a port and a limit", { vip: { protocol_port: 8080, connection_limit: 7 } }, "maxconn 7"],
  ["a member timeout", { vip: { timeout_member_data: 7_200_000 } }, "timeout server 7200000ms"],
  ["a client timeout", { vip: { timeout_client_data: 300_000 } }, "timeout client 300000ms"],
  [
    "HTTP health checks",
    { health_monitor: { type: "HTTP", url_path: '/up?a="#$x', expected_codes: "200-204,301" } },
    "http-check expect status 200-204,301",
  ],
  [
    "HTTPS health checks",
    { pool: tcp, vip: tcp, health_monitor: { type: "HTTPS", delay: 3 } },
    "check inter 3s fastinter 1s downinter 1s fall 3 rise 1 check-ssl",
  ],
])("generates a valid HAProxy configuration: %s", (_name, properties, line) => {
  const { fault, balancing } = parseBalancingPolicy(properties);
  expect(fault).toBeNull();
  if (balancing === null) throw new Error("nothing to balance");
  const frontend = portFrontend("farm", balancing, { binds: [{ address: "::", port: 80 }], trusted: [] });
  const pool = { name: "farm", ...poolSection(balancing, "key"), routes: {} } as Pool;
  const config = haproxyConfig(
    { threads: 1, frontends: [frontend], pools: [pool], fingerprints: [] },
    new Map([["farm", [null, { address: "::1", port: 15_000 }]]]),
  );
  writeFileSync(join(directory, REPLACED_FILE), "");
  writeFileSync(join(directory, HOLD_SCRIPT_FILE), HOLD_SCRIPT);
  expect(config).toContain(line);
  // HAProxy refuses equal names only from 3.3 on.
  const names = config.match(/(?<=^(?:front|back)end ).+/gm) ?? [];
  expect(new Set(names).size).toBe(names.length);
  writeFileSync(join(directory, "haproxy.cfg"), config);
  execFileSync("haproxy", ["-c", "-q", "-f", "haproxy.cfg"], { cwd: directory });
});

test("a trial finds the certificate that HAProxy would not start with", async () => {
  const [own, other] = [await issueTestCertificate({ name: "a" }), await issueTestCertificate({ name: "b" })];
  expect(await isRefusedByHaproxy(directory, own.certificate + own.key)).toBe(false);
  expect(await isRefusedByHaproxy(directory, own.certificate + other.key)).toBe(true);
});
