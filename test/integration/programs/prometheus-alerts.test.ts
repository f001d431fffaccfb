import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";

import { afterAll, expect, test } from "vitest";

import { alertQueries, ALERTS, dashboardQueries, promtool } from "#test/support/monitoring.ts";
import { ROOT } from "#test/tidy/repository-files.ts";

// Checks the packaged alert rules and dashboard with promtool. test/e2e/cluster/metrics.test.ts checks that the agent exports
// the metrics that they use.

const directory = mkdtempSync(join(tmpdir(), "muster-alerts-"));
afterAll(() => rmSync(directory, { recursive: true }));

/** Writes a file as JSON, which is valid YAML, and returns its path. */
function writeYaml(name: string, content: unknown): string {
  writeFileSync(join(directory, name), JSON.stringify(content));
  return join(directory, name);
}

/** Samples by series, one per minute for 30 minutes: `5+2x30` starts at 5 and increases by 2. */
type Series = Readonly<Record<string, string>>;
const [NO, YES, GROWS] = ["0x30", "1x30", "0+60x30"];
const DAY_S = 86_400;

const HEALTHY: Series = {
  "up{}": YES,
  'muster_build_info{version="1"}': YES,
  'muster_bootstrap_state{state="completed"}': YES,
  "muster_registry_writable{}": YES,
  "muster_registry_disk_full{}": NO,
  "muster_registry_halted{}": NO,
  "muster_registry_quarantined{}": NO,
  "muster_registry_age_seconds{}": "0.2x30",
  "muster_registry_term{}": "2x20 3x10",
  "muster_cluster_split{}": NO,
  "muster_members_failed{}": NO,
  'muster_store_fsync_duration_seconds_bucket{le="0.5"}': GROWS,
  'muster_store_fsync_duration_seconds_bucket{le="5"}': GROWS,
  'muster_store_fsync_duration_seconds_bucket{le="+Inf"}': GROWS,
  'muster_registry_commit_duration_seconds_bucket{outcome="done",le="1"}': GROWS,
  'muster_registry_commit_duration_seconds_bucket{outcome="done",le="5"}': GROWS,
  'muster_registry_commit_duration_seconds_bucket{outcome="done",le="+Inf"}': GROWS,
  "muster_event_loop_delay_seconds{}": "0.01x30",
  'muster_http_requests_total{status="404"}': GROWS,
  'muster_http_requests_total{status="500"}': "3x30",
  'muster_peer_clock_alarm{host="b"}': NO,
  "muster_api_certificate_expiry_timestamp_seconds{}": `${8 * DAY_S}x30`,
  "muster_backup_last_success_timestamp_seconds{}": GROWS,
  'muster_database_up{database="shop",node="1"}': YES,
  'muster_database_takes_writes{database="shop",node="1"}': YES,
  'muster_database_up{database="shop",node="2"}': YES,
  'muster_database_takes_writes{database="shop",node="2"}': NO,
  'muster_database_backup_late{replicaset="r"}': NO,
  'muster_instances{state="stopped"}': YES,
  'muster_instances{state="failed"}': NO,
  'muster_volumes{state="single"}': YES,
  'muster_volumes{state="syncing"}': "0x20 1x10",
  'muster_service_up{name="web"}': YES,
  'muster_issues{kind="a",severity="critical"}': NO,
  'muster_issues{kind="b",severity="warning"}': NO,
};

/** Each case lists the one alert that must fire and the series that differ from a healthy host's. */
const CASES: readonly (readonly [name: string, alert: string | null, Series])[] = [
  ["all is well", null, {}],
  ["an election", null, { "muster_registry_writable{}": "1x29 0" }],
  [
    "a host outside a cluster",
    null,
    { "muster_registry_writable{}": NO, 'muster_bootstrap_state{state="completed"}': NO },
  ],
  ["something else is down", null, { 'up{instance="b"}': NO }],
  ["a database in no replica set", null, { 'muster_database_up{node="3"}': YES }],
  [
    "a dead agent",
    "AgentDown",
    { 'up{instance="b"}': "1 0x29", 'muster_build_info{instance="b"}': "1 stale" },
  ],
  ["a critical issue", "CriticalIssue", { 'muster_issues{kind="a",severity="critical"}': YES }],
  ["another issue", "Issue", { 'muster_issues{kind="b",severity="warning"}': YES }],
  ["no majority", "WritesRefused", { "muster_registry_writable{}": NO }],
  ["a full disk", "DiskFull", { "muster_registry_disk_full{}": YES }],
  ["a halt", "Halted", { "muster_registry_halted{}": YES }],
  ["damage", "Quarantined", { "muster_registry_quarantined{}": YES }],
  ["an old copy", "StaleReads", { "muster_registry_age_seconds{}": GROWS }],
  ["a split", "ClusterSplit", { "muster_cluster_split{}": YES }],
  ["a failed host", "HostFailed", { "muster_members_failed{}": YES }],
  ["many elections", "LeaderFlapping", { "muster_registry_term{}": "1+1x30" }],
  ["a slow disk", "SlowDisk", { 'muster_store_fsync_duration_seconds_bucket{le="0.5"}': NO }],
  [
    "slow writes",
    "SlowCommits",
    { 'muster_registry_commit_duration_seconds_bucket{outcome="done",le="1"}': NO },
  ],
  ["a busy host", "Overloaded", { "muster_event_loop_delay_seconds{}": YES }],
  ["a defect", "InternalErrors", { 'muster_http_requests_total{status="500"}': GROWS }],
  ["a wrong clock", "ClockOff", { 'muster_peer_clock_alarm{host="b"}': YES }],
  [
    "an old certificate",
    "CertificateExpires",
    { "muster_api_certificate_expiry_timestamp_seconds{}": `${6 * DAY_S}x30` },
  ],
  ["no backup", "BackupOld", { "muster_backup_last_success_timestamp_seconds{}": `-${DAY_S}x30` }],
  ["a dead replica", "DatabaseDown", { 'muster_database_up{database="shop",node="2"}': NO }],
  ["no master", "DatabaseWithoutMaster", { 'muster_database_takes_writes{database="shop",node="1"}': NO }],
  ["no backup of data", "DatabaseBackupLate", { 'muster_database_backup_late{replicaset="r"}': YES }],
  ["a failed instance", "InstancesFailed", { 'muster_instances{state="failed"}': YES }],
  ["a resync without end", "VolumeResyncSlow", { 'muster_volumes{state="syncing"}': YES }],
  ["a failed service", "ServiceDown", { 'muster_service_up{name="web"}': NO }],
];

test("each alert fires for its fault and for no other", () => {
  const tests = CASES.map(([name, alert, series]) => ({
    name,
    interval: "1m",
    input_series: Object.entries({ ...HEALTHY, ...series }).map(([text, values]) => ({
      series: text.replace(
        "{",
        text.includes("instance=") ? '{job="muster",' : '{job="muster",instance="a",',
      ),
      values,
    })),
    promql_expr_test: [
      {
        expr: 'count by (alertname) (ALERTS{alertstate="firing", job="muster", severity=~"critical|warning"})',
        eval_time: "30m",
        exp_samples: alert === null ? [] : [{ labels: `{alertname="Muster${alert}"}`, value: 1 }],
      },
    ],
  }));
  expect(
    promtool(["test", "rules", writeYaml("tests.yml", { rule_files: [join(ROOT, ALERTS)], tests })]),
  ).toBe("");
  const tested = new Set(CASES.flatMap(([, alert]) => (alert === null ? [] : `Muster${alert}`)));
  expect(tested.add("MusterClusterDown")).toEqual(new Set(alertQueries().keys()));
});

/** The series of a scrape target, one sample per hour for ten days. All but `up` and `other` change after two hours. */
const TARGETS = {
  up: { up: "1x240", muster_build_info: "1x240" },
  dies: { up: "1x2 0x238", muster_build_info: "1x2 stale" },
  unlisted: { up: "1x2 stale", muster_build_info: "1x2 stale" },
  left: { up: "1x240", muster_build_info: "1x240", muster_bootstrap_state: "1x2 0x238" },
  other: { up: "0x240" },
};
type Jobs = Readonly<Record<string, readonly (keyof typeof TARGETS)[]>>;

test.each<readonly [name: string, Jobs, down: readonly string[]]>([
  ["all hosts", { shop: ["dies", "dies", "dies"] }, ["shop"]],
  ["one or two hosts of three", { muster: ["dies", "up", "up"], shop: ["dies", "dies", "up"] }, []],
  ["one of two clusters", { muster: ["up", "up"], shop: ["dies", "dies"] }, ["shop"]],
  ["removed hosts", { muster: ["unlisted", "left", "dies", "up"] }, []],
  ["a removed cluster", { muster: ["unlisted", "unlisted"], shop: ["left"] }, []],
  ["all hosts but one that has left", { shop: ["dies", "dies", "left"] }, ["shop"]],
  ["the guide's job, which never responded", { muster: ["other", "other"] }, ["muster"]],
  ["another exporter", { muster: ["up"], node: ["other"] }, []],
])("the alert for a dead cluster, at once and after ten days: %s", (_name, jobs, down) => {
  const series = Object.entries(jobs).flatMap(([job, targets]) =>
    targets.flatMap((target, host) =>
      Object.entries(TARGETS[target]).map(([metric, values]) => ({
        series: `${metric}{job="${job}",instance="${host}"${metric.endsWith("state") ? ',state="completed"' : ""}}`,
        values,
      })),
    ),
  );
  const checks = ["4h", "26h", "240h"].map((time) => ({
    expr: 'count by (job, alertname) (ALERTS{alertstate="firing", severity="critical"})',
    eval_time: time,
    exp_samples: down.map((job) => ({ labels: `{job="${job}",alertname="MusterClusterDown"}`, value: 1 })),
  }));
  const tests = [{ interval: "1h", input_series: series, promql_expr_test: checks }];
  const file = writeYaml("down.yml", { rule_files: [join(ROOT, ALERTS)], evaluation_interval: "1h", tests });
  expect(promtool(["test", "rules", file])).toBe("");
});

test("promtool accepts the alert rules and dashboard queries", () => {
  const rules = dashboardQueries().map((expr, place) => ({ record: `panel:${place}`, expr }));
  expect(rules.length).toBeGreaterThan(20);
  const panels = writeYaml("panels.yml", { groups: [{ name: "panels", rules }] });
  expect(promtool(["check", "rules", "--lint-fatal", join(ROOT, ALERTS), panels])).toBe("");
});
