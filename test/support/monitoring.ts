import { spawnSync } from "node:child_process";

import { read } from "#test/tidy/repository-files.ts";

/** Installed by .ci/setup. */
const PROMTOOL = "/opt/muster-tests/promtool";

export const ALERTS = "packaging/monitoring/alerts.yml";

/** Runs `promtool` and returns its error output, or an empty string on success. */
export function promtool(args: readonly string[], input = ""): string {
  const { status, stdout, stderr, error } = spawnSync(PROMTOOL, args, { input, encoding: "utf8" });
  return status === 0 ? "" : (error?.message ?? `${status}: ${stdout}${stderr}`);
}

interface Dashboard {
  readonly panels: readonly { readonly targets?: readonly { readonly expr: string }[] }[];
}

/** Returns the queries of the Grafana dashboard's panels, with variables substituted. */
export function dashboardQueries(): string[] {
  const { panels } = JSON.parse(read("packaging/monitoring/dashboard.json")) as Dashboard;
  return panels.flatMap(({ targets = [] }) =>
    targets.map(({ expr }) => expr.replaceAll("$__rate_interval", "5m")),
  );
}

/** Returns each Prometheus alert's query, keyed by alert name. */
export function alertQueries(): Map<string, string> {
  const found = read(ALERTS).matchAll(/- alert: (\w+)\n\s+expr: (.+)/g);
  return new Map(found.map(([, name = "", query = ""]) => [name, query]));
}
