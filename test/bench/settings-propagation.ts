import { formLargeCluster } from "#test/bench/fleet-setup.ts";
import type { Report } from "#test/bench/report.ts";
import { median } from "#test/bench/statistics.ts";
import type { SettingsOutcome } from "#shared/contract/settings.ts";
import { AUTH, type AgentProcess, type TestFleet } from "#test/support/fleet/agent-processes.ts";

const AGENTS = 30;
const CHANGES = 10;

/** Measures one request, which validates a setting on every agent, commits it, and waits until all have applied it. */
export async function benchSettings(report: Report, fleet: TestFleet): Promise<void> {
  report.chapter(`a setting reaches ${AGENTS} agents, ${CHANGES} changes`);
  const [, agent] = (await formLargeCluster(fleet, AGENTS)) as [AgentProcess, AgentProcess];
  const samples: number[] = [];
  for (let days = 10; samples.length < CHANGES; days += 1) {
    const body = { settings: { "database.backup_keep_days": days } };
    const start = performance.now();
    const response = await agent.call("/muster/v1/settings", { method: "PATCH", body, auth: AUTH });
    samples.push(performance.now() - start);
    const { hosts = [] } = response.json as Partial<SettingsOutcome>;
    if (hosts.filter(({ settings }) => settings[0]?.value === days).length !== AGENTS)
      throw new Error(response.text);
  }
  report.row("first change", samples[0] ?? NaN, "ms");
  report.row("median", median(samples), "ms");
}
