import { spawnSync } from "node:child_process";

import { read } from "#test/tidy/files.ts";

/** From .ci/setup. */
const PROMTOOL = "/opt/muster-tests/promtool";

export const ALERTS = "packaging/monitoring/alerts.yml";

/** What Prometheus's checker has against something; empty when it is content. */
export function promtool(args: readonly string[], input = ""): string {
  const { status, stdout, stderr, error } = spawnSync(PROMTOOL, args, { input, encoding: "utf8" });
  return status === 0 ? "" : (error?.message ?? `${status}: ${stdout}${stderr}`);
}

interface Dashboard {
  readonly panels: readonly { readonly targets?: readonly { readonly expr: string }[] }[];
}

/** The queries of the dashboard's panels, as Grafana fills them in. */
export function dashboardQueries(): string[] {
  const { panels } = JSON.parse(read("packaging/monitoring/dashboard.json")) as Dashboard;
  return panels.flatMap(({ targets = [] }) =>
    targets.map(({ expr }) => expr.replaceAll("$__rate_interval", "5m")),
  );
}

/** The query of each alert, by its name. */
export function alertQueries(): Map<string, string> {
  const found = read(ALERTS).matchAll(/- alert: (\w+)\n\s+expr: (.+)/g);
  return new Map(found.map(([, name = "", query = ""]) => [name, query]));
}
