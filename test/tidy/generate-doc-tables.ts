import { writeFileSync } from "node:fs";
import { join } from "node:path";

import { describeAllowedValues, defaultOf } from "#agent/config/help-text.ts";
import { SETTINGS, type SettingKey } from "#agent/config/schema.ts";
import {
  EVENT_STREAMS_MAX,
  HTTP_BODY_BYTES_MAX,
  HTTP_CONNECTIONS_MAX,
  INDEX_WAITERS_MAX,
  SNAPSHOT_BYTES_MAX,
} from "#shared/lib/limits.ts";
import { SERVICES_PER_HOST_MAX } from "#shared/model/service-reports.ts";
import {
  ELASTIC_CLUSTER_NODES_MAX,
  ELASTIC_CLUSTERS_MAX,
  ELASTIC_NODES_MAX,
  ENGINES_PER_HOST_MAX,
  GROUPS_MAX,
  JOBS_LIVE_MAX,
  MEMBERS_MAX,
  NODES_MAX,
  REPLICA_SET_NODES_MAX,
  SERVICE_CLUSTERS_MAX,
  TOKENS_MAX,
  USERS_MAX,
  ZONES_MAX,
} from "#shared/registry/limits.ts";
import { read, ROOT } from "#test/tidy/repository-files.ts";
import { measuredRows, writeRows } from "#test/tidy/benchmark-table.ts";

// `node test/tidy/generate-doc-tables.ts` regenerates the documentation tables derived from code and benchmark results.

const MIB = 1024 * 1024;

const LIMITS: readonly (readonly [string, number, string?])[] = [
  ["Members", MEMBERS_MAX],
  ["Registered database nodes", NODES_MAX],
  ["Replicas per replica set (Tarantool's limit)", REPLICA_SET_NODES_MAX],
  ["Databases declared per host", ENGINES_PER_HOST_MAX],
  ["Services declared per host", SERVICES_PER_HOST_MAX],
  ["Service groups", SERVICE_CLUSTERS_MAX],
  ["Scaling groups", ELASTIC_CLUSTERS_MAX],
  ["Instances per scaling group", ELASTIC_CLUSTER_NODES_MAX],
  ["Instances in all scaling groups", ELASTIC_NODES_MAX],
  ["Zones", ZONES_MAX],
  ["Host groups", GROUPS_MAX],
  ["Users", USERS_MAX],
  ["Join tokens, including used ones", TOKENS_MAX],
  ["Active jobs", JOBS_LIVE_MAX],
  ["Registry size", SNAPSHOT_BYTES_MAX / MIB, "MiB"],
  ["Request body size", HTTP_BODY_BYTES_MAX / MIB, "MiB"],
  ["Connections per API listen address", HTTP_CONNECTIONS_MAX],
  ["Blocking reads per agent", INDEX_WAITERS_MAX],
  ["Event streams per agent", EVENT_STREAMS_MAX],
];

/** The settings that matter to most operators. `muster agent --help` lists all. */
const NAMED_SETTINGS: readonly SettingKey[] = [
  "name",
  "data_dir",
  "api_listen",
  "api_advertise",
  "mesh_listen",
  "mesh_advertise",
  "mesh_seeds",
  "database.backup_path",
  "disk.reserve_mb",
  "log.level",
];

type Rows = readonly (readonly string[])[];

/** The generated tables, each identified by its page and a header that occurs there exactly once. */
export const TABLES: readonly (readonly [page: string, head: string, rowsOf: () => Rows])[] = [
  [
    "docs/OPERATIONS.md",
    "| Setting | Default | Meaning |\n|---|---|---|\n",
    () => NAMED_SETTINGS.map(settingRow),
  ],
  [
    "docs/OPERATIONS.md",
    "| Resource | Maximum |\n|---|---|\n",
    () => LIMITS.map(([what, most, unit = ""]) => [what, `${most.toLocaleString("en")} ${unit}`.trim()]),
  ],
  [
    "docs/MEASURED.md",
    "| Measurement | Result | Comparison | Benchmark |\n|---|---|---|---|\n",
    measuredRows,
  ],
  [
    "docs/MEASURED.md",
    "| Three voters | One client, ms | 64 clients, writes/s | Leader CPU, cold, µs | Warm, µs |\n|---|---|---|---|---|\n",
    writeRows,
  ],
];

/** Returns the page's text with the table's rows replaced. */
export function withTable(page: string, head: string, rows: Rows): string {
  const [before, after, ...more] = read(page).split(head);
  if (before === undefined || after === undefined || more.length > 0)
    throw new Error(`${page} must have once: ${head}`);
  const lines = rows.map((cells) => `| ${cells.join(" | ")} |\n`);
  return before + head + lines.join("") + after.replace(/^(\|.*\n)*/, "");
}

function settingRow(key: SettingKey): readonly string[] {
  const { description, fallback } = SETTINGS[key];
  const defaultText = defaultOf(key);
  const isValue = fallback !== undefined && String(fallback) !== "";
  return [
    `\`${key}\``,
    isValue ? `\`${defaultText}\`` : defaultText,
    [description, describeAllowedValues(key)].filter(Boolean).join("; "),
  ];
}

if (import.meta.main)
  for (const [page, head, rowsOf] of TABLES) writeFileSync(join(ROOT, page), withTable(page, head, rowsOf()));
